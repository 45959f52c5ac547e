"""The commands of an agent beside a member of a MongoDB replica set: steps.py COMMAND.

It needs pymongo. MONGODB_URL names the member on this machine, with credentials if it needs them.
"""

import atexit
import os
import sys
import time
from contextlib import suppress

from pymongo import MongoClient
from pymongo.errors import ConnectionFailure, PyMongoError

URL = os.environ.get("MONGODB_URL", "mongodb://127.0.0.1:27017")
LAG_S_MAX = 5


def own_member():
    return MongoClient(URL, directConnection=True, serverSelectionTimeoutMS=2000)


def is_primary():
    try:
        with own_member() as client:
            return client.admin.command("hello")["isWritablePrimary"]
    except ConnectionFailure:  # a member that is down must still be able to get a release
        return False


def series(version):
    """Return the part of a version that counts for compatibility, such as (8, 0)."""
    major, minor = version.split(".")[:2]
    return int(major), int(minor)


def set_features(version):
    """Set the feature compatibility version, on whichever member is the primary."""
    wanted = "{}.{}".format(*series(version))
    with MongoClient(URL, directConnection=False) as client:
        client.admin.command("setFeatureCompatibilityVersion", wanted, confirm=True)
    print("the feature compatibility version is", wanted)


def turn():
    print("last" if is_primary() else "soon")


def step_down():
    """Hand over to a secondary that has all writes. Without one, this fails, and nothing stops."""
    if is_primary():
        with own_member() as client:
            client.admin.command("replSetStepDown", 15, secondaryCatchUpPeriodSecs=10)


def caught_up():
    """Wait until this member replicates again; step_timeout_s is the limit."""
    while True:
        with suppress(PyMongoError), own_member() as client:
            members = client.admin.command("replSetGetStatus")["members"]
            own = next(one for one in members if one.get("self"))
            primary = next((one for one in members if one["stateStr"] == "PRIMARY"), None)
            if primary is not None and own["stateStr"] in ("PRIMARY", "SECONDARY"):
                lag_s = (primary["optimeDate"] - own["optimeDate"]).total_seconds()
                if lag_s <= LAG_S_MAX:
                    return
        time.sleep(0.5)


def raise_features():
    """This also ends a lowering that MongoDB has refused, and that the operator has given up."""
    # `lower_features` undoes it. An attempt that fails must say so too, after its error.
    atexit.register(print, "peerupgrade: rollback is safe")
    set_features(os.environ["PEERUPGRADE_VERSION"])


def lower_features():
    """Act only if the version falls. At the start of the agent, no server runs yet."""
    acting, previous = os.environ["PEERUPGRADE_ACTING"], os.environ["PEERUPGRADE_PREVIOUS"]
    if previous and series(acting) < series(previous):
        set_features(acting)


COMMANDS = (turn, step_down, caught_up, raise_features, lower_features)

if __name__ == "__main__":
    try:
        {one.__name__.replace("_", "-"): one for one in COMMANDS}[sys.argv[1]]()
    except PyMongoError as error:
        sys.exit(str(error).partition(", full error")[0])  # operators see the end of the output
