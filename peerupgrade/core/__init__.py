"""Every rule and decision, as pure code: it has no clock, no socket and no randomness.

`peerupgrade guide architecture` is the map of this package. Its section "Reading the code" explains
the words record, document, step and hook, and the `mutant` tags in comments.
"""
