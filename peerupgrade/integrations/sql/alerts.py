"""Shows the warnings that an operator must not miss, even if `env.py` sets up no logging."""

import logging

_LOGGERS = ("alembic.runtime.migration", "alembic.runtime", "alembic", "")


def alert(message: str, *values: object) -> None:
    """Warn in Alembic's log, or on stderr if only Alembic's `NullHandler` would get the warning."""
    handlers = (handler for name in _LOGGERS for handler in logging.getLogger(name).handlers)
    is_silent = all(isinstance(handler, logging.NullHandler) for handler in handlers)
    logging.getLogger("peerupgrade" if is_silent else _LOGGERS[0]).warning(message, *values)
