"""Finds the Alembic revisions whose label may have been forgotten."""

from __future__ import annotations

import ast
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path


def assigned(tree: ast.Module) -> dict[str, object]:
    """Return the literals that a module assigns at its top level, by name."""
    pairs: list[tuple[ast.expr, ast.expr]] = []
    for statement in tree.body:
        match statement:
            case ast.Assign(targets=[ast.Tuple(targets)], value=ast.Tuple(values)):
                pairs += zip(targets, values, strict=False)
            case ast.Assign([target], value) | ast.AnnAssign(target, value=ast.expr() as value):
                pairs.append((target, value))
            case _:
                pass
    literals = {}
    for name, expression in pairs:
        with suppress(ValueError, TypeError):
            literals[ast.unparse(name)] = ast.literal_eval(expression)
    return literals


def unlabelled(modules: Mapping[Path, ast.Module]) -> set[Path]:
    """Return the revisions without a phase that were written after the first labelled one.

    Those are all that do not precede it, unless they belong to a history without any label.
    """
    found = {path: assigned(tree) for path, tree in modules.items()}
    revisions = {path: one for path, one in found.items() if "down_revision" in one}
    parents = {str(one.get("revision")): one["down_revision"] for one in revisions.values()}
    lines = {path: _ancestry(str(one.get("revision")), parents) for path, one in revisions.items()}
    labelled = {
        path for path, one in revisions.items() if one.get("phase") in ("expand", "contract")
    }
    forgotten = set()
    for path in revisions.keys() - labelled:
        related = [lines[other] for other in labelled if not lines[other].isdisjoint(lines[path])]
        is_older = all(lines[path] <= line for line in related)
        if not is_older and revisions[path].get("phase", "") is not None:
            forgotten.add(path)
    return forgotten


def _ancestry(revision: str, parents: Mapping[str, object]) -> set[str]:
    reached, waiting = set(), [revision]
    while waiting:
        if (name := waiting.pop()) not in reached:
            reached.add(name)
            earlier = parents.get(name) or ()
            waiting += earlier if isinstance(earlier, tuple | list) else [str(earlier)]
    return reached
