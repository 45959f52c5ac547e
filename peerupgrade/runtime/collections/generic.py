"""Lets type checkers follow the type of a collection's values, as in `Collection[Note]`.

A bare `Collection` must go on meaning `Collection[Any]`, also in a strict check. That takes a type
variable with a default, which Python has only from 3.13 on. Type checkers bring their own copy of
`typing_extensions`, so only they import it.

At run time, the classes merely accept a subscript. With `typing.Generic` as their base, a program's
`class Notes(Generic[T], Collection)` would fail, because its bases could no longer be ordered.
"""

from types import GenericAlias
from typing import TYPE_CHECKING, Any

if TYPE_CHECKING:
    from typing import Generic

    from typing_extensions import TypeVar

    Value = TypeVar("Value", default=Any)
else:
    Value = Any

    class Generic:
        """A base class that allows a subscript, and checks nothing."""

        __slots__ = ()
        __class_getitem__ = classmethod(GenericAlias)


__all__ = ["Generic", "Value"]
