"""A patch ends with its last block, and respects those of the program."""

import os
import signal
from contextvars import copy_context
from types import ModuleType

from peerupgrade.tricks.own_end import before_own_end
from peerupgrade.tricks.patching import Patch


def test_install_callbacks_that_overlap_leave_no_wrapper():
    before = vars(os) | vars(signal)
    blocks = [before_own_end(print, wraps_functions=True) for _ in range(2)]
    contexts = [copy_context() for _ in blocks]
    for context, block in zip(contexts, blocks, strict=True):
        context.run(block.__enter__)
    for context, block in zip(contexts, blocks, strict=True):
        assert os.kill is not before["kill"]
        context.run(block.__exit__, None, None, None)
    assert vars(os) | vars(signal) == before


def test_a_replacement_by_the_program_stays_and_can_call_the_wrapper():
    module = ModuleType("library")
    module.function = abs
    with Patch(module, "function", lambda original, number: original(number)):
        wrapper, module.function = module.function, print
    assert module.function is print
    assert wrapper(-1) == 1
