"""A plugin of pytest that divides the selected tests among several stages of `scripts/nightly`."""

import pytest


def pytest_addoption(parser):
    parser.addoption("--part", default="1/1", help="2/3 runs the second of every three tests")


@pytest.hookimpl(trylast=True)
def pytest_collection_modifyitems(config, items):
    number, parts = map(int, config.getoption("part").split("/"))
    items[:] = items[number - 1 :: parts]
