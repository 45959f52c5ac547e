"""Measures which `is_active` calls of a program returned both true and false during its tests."""

from __future__ import annotations

import sys
from collections import defaultdict
from collections.abc import Iterable
from functools import cached_property, wraps
from pathlib import Path
from typing import Any

from peerupgrade.core.model.schemes import PEP440
from peerupgrade.runtime.node import Node
from peerupgrade.testing import reach
from peerupgrade.testing.gates import Gate, Releases, find_gates


class GateCoverage:
    """Records what `Node.is_active` returns at each place that calls it, until `stop` is called.

    A test run uses this to report the gates that it has not seen both open and closed.

    Args:
        directory: The directory to which the paths are relative.
        paths: The files and directories of the program.
    """

    def __init__(self, directory: Path, paths: Iterable[str]) -> None:
        self._directory = directory
        self._paths = [directory / path for path in paths]
        self._answers = defaultdict[tuple[str, int], set[bool]](set)
        self._original = original = Node.is_active

        @wraps(original)
        def is_active(node: Node, version: str, **options: Any) -> bool:
            caller = sys._getframe(1)  # noqa: SLF001 - a stack walk for each gate would be slow
            if caller.f_globals is vars(reach):
                caller = caller.f_back or caller
            answer = original(node, version, **options)
            self._answers[caller.f_code.co_filename, caller.f_lineno].add(answer)
            return answer

        Node.is_active = is_active  # type: ignore[assignment, method-assign]

    def stop(self) -> None:
        """Stop recording the answers of gates, and restore the original `Node.is_active`."""
        Node.is_active = self._original  # type: ignore[method-assign]

    @cached_property
    def _gates(self) -> list[Gate]:
        gates = find_gates(self._paths, Releases(PEP440))
        return [gate for gate in gates if gate.call == "is_active"]

    @property
    def count(self) -> int:
        """The number of `is_active` calls in the program's source, whether they have run or not."""
        return len(self._gates)

    def missing(self) -> list[str]:
        """Return one line for each gate that the tests have not seen both open and closed."""
        lines = []
        for gate in self._gates:
            answers = self._answers[str(gate.path.resolve()), gate.line]
            if len(answers) < 2:
                states = f"always {str(*answers).lower()}" if answers else "never asked"
                place = gate.path.relative_to(self._directory)
                lines.append(f"{place}:{gate.line} is_active({gate.version!r}): {states}")
        return lines
