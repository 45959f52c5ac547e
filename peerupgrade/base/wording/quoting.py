"""Writes keys and names into the commands that messages offer, so that they can be pasted."""

import shlex

# In a message, a command ends at punctuation, or where its sentence goes on with such a word.
PROSE = "and|begins|checks|if|lists|names|on|or|says|shows|then|there|to|with"


def shell_word(text: str) -> str:
    """Quote a text for a shell, without a control character and unlike the end of a sentence."""
    if not text.isprintable():
        return f"$'{''.join(map(_escaped, text))}'"
    word = shlex.quote(text)
    return f"'{word}'" if word in PROSE.split("|") or word.endswith((".", ",", ":")) else word


def shell_arguments(*texts: str) -> str:
    """Join the positional arguments of a command, so that none is taken for an option."""
    words = " ".join(map(shell_word, texts))
    return f"-- {words}" if any(text.startswith("-") for text in texts) else words


def _escaped(char: str) -> str:
    if char.isprintable() and char not in "\\'":
        return char
    return "".join(f"\\{byte:03o}" for byte in char.encode(errors="surrogateescape"))
