"""What importing the package costs its users."""

import subprocess
import sys

import pytest

OTHERS = (
    "alembic arq django fastapi faststream litestar opentelemetry redis sqlalchemy starlette taskiq"
    " uvicorn"
)


@pytest.mark.parametrize(
    ("statement", "absent"),
    [
        ("import peerupgrade", f"{OTHERS} aiohttp asyncio"),
        ("import peerupgrade.testing.plugin", f"{OTHERS} aiohttp asyncio"),
        ("import peerupgrade; peerupgrade.Node", OTHERS.replace("redis ", "")),
    ],
)
def test_imports_are_light(statement, absent):
    loaded = "import sys; print(*sys.modules)"
    done = subprocess.run(
        [sys.executable, "-c", f"{statement}; {loaded}"], capture_output=True, text=True, check=True
    )
    assert set(absent.split()) & set(done.stdout.split()) == set()


# Imports the frameworks, then the public parts of peerupgrade, and prints what has changed.
SHARED_STATE = """
import asyncio, importlib, logging, os, pkgutil, signal, sys, warnings
import aiohttp.web, alembic.command, arq, faststream.redis, redis.asyncio, taskiq

def state():
    found = {
        "environment": dict(os.environ),
        "signals": [signal.getsignal(number) for number in signal.Signals],
        "policy": asyncio.get_event_loop_policy(),
        "logging": (logging.root.level, logging.root.handlers[:], logging.getLoggerClass()),
        "hooks": (sys.excepthook, sys.path[:]),
    }
    for name, logger in logging.root.manager.loggerDict.items():
        if isinstance(logger, logging.Logger) and not name.startswith("peerupgrade"):
            found["logger", name] = (logger.level, logger.handlers[:], logger.filters[:])
    for name, module in list(sys.modules.items()):
        for key, value in list(vars(module).items()) if not name.startswith("peerupgrade") else ():
            if callable(value):
                found[name, key] = id(value)
            if issubclass(type(value), type):
                for method, function in vars(value).items():
                    if callable(function):
                        found[name, key, method] = id(function)
    return found

before = state()
import peerupgrade.integrations, peerupgrade.testing
for package in (peerupgrade, peerupgrade.testing):
    for name in package.__all__:
        getattr(package, name)
for module in pkgutil.iter_modules(peerupgrade.integrations.__path__, "peerupgrade.integrations."):
    importlib.import_module(module.name)
after = state()
print([key for key in before if after.get(key) != before[key]])
"""


def test_imports_change_nothing_that_belongs_to_others():
    run = [sys.executable, "-c", SHARED_STATE]
    assert subprocess.run(run, stdout=subprocess.PIPE, text=True, check=True).stdout == "[]\n"
