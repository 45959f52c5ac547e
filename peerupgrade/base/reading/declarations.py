"""Declares settings and options once, in the types of a dataclass.

    lease_s: Annotated[Seconds, about("Membership", "Time that ...")] = 0.0

Command-line options, environment variables, TOML keys, checks, error messages, `--help` and the
reference are all derived from such a line.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import MISSING, dataclass, fields
from functools import cache
from math import isfinite
from typing import Annotated, Any, TypeAlias, get_args, get_origin, get_type_hints

import msgspec
from msgspec import Meta, Struct

from peerupgrade.base.wording.secrecy import masked, without_queries
from peerupgrade.errors import ConfigError

Seconds: TypeAlias = Annotated[float, Meta(ge=0, title="a number of seconds")]
Count: TypeAlias = Annotated[int, Meta(ge=1)]
PATH = Meta(extra={"path": True})  # marks paths, and lists of them


def about(
    group: str,
    description: str,
    *,
    default: str = "",
    empty: str = "",
    instead_of: str = "",
    secret: bool = False,
    level: int = 1,
) -> Meta:
    """Build the annotation that documents a setting, and says how it may be given.

    Args:
        group: The heading under which the setting is listed.
        description: A noun phrase that describes the setting.
        default: The text that the reference of settings shows as the default, such as "the address
            of gossip". Give it if the real default is only determined at run time.
        empty: The meaning of an empty value, which is appended to the description. Without this
            text, an empty value is treated as if the setting were not given.
        instead_of: The name of the setting to which this one is an alternative.
        secret: Whether the value is a secret. The setting then has no command-line option, because
            every user of the machine can see command lines.
        level: The first version of peerupgrade's own protocol in which nodes respect the setting;
            see `core/model/levels.py`.
    """
    if empty:
        description += f" Empty: {empty}."
    extra = {
        "group": group,
        "default": default,
        "empty": empty,
        "instead_of": instead_of,
        "secret": secret,
        "level": level,
    }
    return Meta(description=description, extra=extra)


@dataclass(frozen=True, slots=True)
class Declaration:
    """Everything that is declared about one setting, such as its type, default and description.

    Attributes:
        kind: The declared type including its constraints, such as a minimum, which msgspec checks.
        plain: The same type without those constraints.
        default: The default value; None if the setting is required, or has no value unless given.
        default_text: The default in words; "" if there is none.
        empty: The meaning of an empty value, in words. If this is "", an empty value is treated as
            if the setting were not given.
        hidden: Whether the value may contain a secret, and is therefore never shown.
        is_path: Whether the value is a path, or contains paths.
        is_optional: Whether the setting's field is None unless it is given, so that 0 or an empty
            list counts as given. Files and variables have no None, so `kind` and `plain` describe
            only the given values.
    """

    name: str
    kind: Any
    plain: Any
    default: Any
    default_text: str
    empty: str
    description: str
    group: str
    instead_of: str
    secret: bool
    hidden: bool
    is_path: bool
    is_optional: bool
    level: int

    @property
    def is_table(self) -> bool:
        """True if the setting is a TOML table, which no option or environment variable can give."""
        return any(
            isinstance(kind, type) and issubclass(kind, Struct) for kind in get_args(self.plain)
        )

    @property
    def is_command(self) -> bool:
        """True if the setting is a command, or a table of commands."""
        return _is_command(self.name)

    def is_given(self, value: object) -> bool:
        """Return whether a value counts as given for this setting.

        An empty value does not, unless the setting declares a meaning for it, because scripts often
        pass on variables that are unset.
        """
        if self.is_optional:
            return value != ""
        return bool(self.empty) or value not in ("", (), [], {})


@cache
def declarations(declared: type) -> Mapping[str, Declaration]:
    """Collect the declaration of each setting from the annotations of a dataclass, in order."""
    kinds = get_type_hints(declared, include_extras=True)
    plain = get_type_hints(declared)
    by_name = {}
    for field in fields(declared):
        description, extra = "", dict[str, Any]()
        for meta in kinds[field.name].__metadata__:
            description = meta.description or description
            extra |= meta.extra or {}
        default: Any = None if field.default is MISSING else field.default
        if field.default_factory is not MISSING:
            default = field.default_factory()
        if field.default is None:
            kinds[field.name], _ = get_args(kinds[field.name].__origin__)
            plain[field.name], _ = get_args(plain[field.name])
            default = () if get_origin(plain[field.name]) is tuple else None
        by_name[field.name] = Declaration(
            name=field.name,
            kind=kinds[field.name],
            plain=plain[field.name],
            default=default,
            default_text=extra["default"] or _default_text(default),
            empty=extra["empty"],
            description=description,
            group=extra["group"],
            instead_of=extra["instead_of"],
            secret=extra["secret"],
            hidden=not field.repr or _is_command(field.name),
            level=extra["level"],
            is_path=extra.get("path", False),
            is_optional=field.default is None,
        )
    return by_name


def _is_command(setting: str) -> bool:
    return setting == "run" or setting.endswith(("_command", "_commands"))


def _default_text(default: object) -> str:
    if default is None or default is False or default in ("", (), {}):
        return ""
    return f"{default:zg}" if isinstance(default, float) else str(default)


def check_all(settings: object, declared: Mapping[str, Declaration]) -> None:
    """Apply `check` to every setting of a dataclass."""
    for name, declaration in declared.items():
        value = getattr(settings, name)
        if value is None and declaration.is_optional:
            continue
        if value is declaration.default and value is not None:
            continue  # most fields of most nodes
        check(name, value, declaration.kind, hidden=declaration.hidden)


def check(what: str, value: object, kind: Any, *, hidden: bool = False, strict: bool = True) -> Any:
    """Return the value of the setting `what`, converted to its declared type `kind`.

    A `ConfigError` names the allowed values, and the given one unless it is `hidden`. With
    `strict`, numbers that are given as text are refused.
    """
    try:
        converted = msgspec.convert(value, kind, strict=strict)
        if not isinstance(converted, float) or isfinite(converted):
            return converted
    except msgspec.ValidationError as error:
        if isinstance(value, list) and any(isinstance(item, dict) for item in value):
            raise ConfigError(f"{what}: {error}", hint="correct this table") from None
    # Masked before it is cut, because half a URL could not be recognized.
    shown = masked(without_queries(repr(value)))[:100]
    given = f"of the type {type(value).__name__}" if hidden else shown
    wanted = expected(kind)
    if wanted.startswith("a table") and isinstance(value, Mapping) and not hidden:
        for name, item in value.items():
            if not (isinstance(name, str) and isinstance(item, str)):
                entry = masked(f"{name!r}: {item!r}")[:100]
                wanted = f"a table of texts: both sides of {entry} must be text, in quotes"
                break
    if wanted.startswith("text") and not isinstance(value, str | None):
        wanted += ', in quotes, such as "1.10"'
    raise ConfigError(f"{what} is {given}", hint=f"give {wanted}")


def check_ordered(what: str, names: object) -> None:
    """Raise `ConfigError` if names whose order matters are given as a set."""
    if isinstance(names, set | frozenset):
        raise ConfigError(
            f"{what} is a set, which has another order in each process",
            hint='give a list, oldest first, such as ["titles", "cents"]',
        )


def expected(kind: Any) -> str:
    """Describe the allowed values of a setting's type in words, such as "true or false".

    If the type's annotation has a title, that replaces the usual noun, such as "a number". If it
    has an example, as types with a regular expression do, the result is that example.
    """
    from msgspec import inspect

    info: Any = inspect.type_info(kind)
    schema: dict[str, Any] = {}
    if isinstance(info, inspect.Metadata):
        schema, info = info.extra_json_schema or {}, info.type
    if "examples" in schema:
        return str(schema["examples"][0])
    noun = schema.get("title")
    match info:
        case inspect.LiteralType(values):
            return _either([str(value) for value in values])
        case inspect.EnumType(cls):
            return _either([str(member.value) for member in cls])
        case inspect.IntType(gt, ge, _, le):
            return f"{noun or 'a whole number'}{_range(gt, ge, le)}"
        case inspect.FloatType(gt, ge, _, le):
            return f"{noun or 'a number'}{_range(gt, ge, le)}"
        case inspect.BoolType():
            return "true or false"
        case inspect.VarTupleType(_, _, most):
            return f"a list of {_at_most(most)}{noun or 'texts'}"
        case inspect.DictType(_, value, _, most):
            return f"a table of {_at_most(most)}{noun or 'texts'}{_length(value)}"
        case _:
            return f"text{_length(info)}"


def _either(words: Sequence[str]) -> str:
    return f"{', '.join(words[:-1])} or {words[-1]}"


def _range(above: float | None, least: float | None, most: float | None) -> str:
    if above is not None:
        return f" above {above:.10g}"
    if least is None:
        return ""
    return f", at least {least:.10g}" if most is None else f" from {least:.10g} to {most:.10g}"


def _at_most(count: int | None) -> str:
    return f"at most {count} " if count else ""


def _length(text: Any) -> str:
    most = getattr(text, "max_length", None)
    return f" of at most {most} characters" if most else ""
