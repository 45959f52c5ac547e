"""Types of the requests and responses of the HTTP API.

Field names are frozen, because programs rely on them. New fields must have a default.

- Versions are text.
- Times appear twice: `..._at` in ISO 8601, and `..._at_ms` in unix milliseconds. They come from the
  clock of the store, like `now`, so their difference is an age.
- States and codes are text, not enumerations, because newer nodes may add some.
"""
