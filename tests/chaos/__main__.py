"""`scripts/chaos`: a chaos run as a command."""

import argparse
import asyncio
import json
import logging
import secrets
import shutil
import signal
import sys
import tempfile
from pathlib import Path

from tests.chaos.report import gaps, show, summary
from tests.chaos.round_trip import RoundTrip
from tests.chaos.run import Run
from tests.chaos.sentinel_run import SentinelRun
from tests.chaos.two_programs import TwoPrograms

_PROGRESS_EVERY_S = 10.0


def parse(arguments):
    parser = argparse.ArgumentParser(prog="scripts/chaos", description="Real nodes, real faults.")
    parser.add_argument("--minutes", type=float, default=5.0, help="how long [default: 5]")
    parser.add_argument("--seed", default="", help="the plan is drawn from it [default: any]")
    parser.add_argument("--keep", type=Path, help="keep journals and logs in this new directory")
    parser.add_argument("--json", action="store_true", help="print the result for programs")
    store = parser.add_mutually_exclusive_group()
    store.add_argument("--anonymous", action="store_true", help="deny nodes INFO, CONFIG and WAIT")
    store.add_argument(
        "--sentinels", action="store_true", help="the guide's Sentinels, in a network that splits"
    )
    store.add_argument(
        "--round-trip",
        type=int,
        nargs="?",
        const=200_000,
        metavar="RECORDS",
        help="instead, convert records forward, back and forward again [default: 200000]",
    )
    store.add_argument(
        "--programs", action="store_true", help="instead, two programs with jobs and hooks"
    )
    return parser.parse_args(arguments)


async def progress(run):
    """One line every now and then, on stderr."""
    while True:
        await asyncio.sleep(_PROGRESS_EVERY_S)
        print(run.progress(), file=sys.stderr, flush=True)


async def run_for(run, minutes):
    """Until the time is over, or until Ctrl-C; then it is judged all the same."""
    asyncio.get_running_loop().add_signal_handler(signal.SIGINT, run.interrupted.set)
    telling = asyncio.create_task(progress(run))
    try:
        return await run.go(minutes * 60)
    finally:
        telling.cancel()


def own_run(run, directory, seed, options):
    """Play a run that judges itself."""
    asyncio.run(run.go())
    found = {"problems": len(run.problems), "examples": run.problems[:10]}
    print(json.dumps({"seed": seed, **run.counts, **found}, indent=2))
    if not run.problems and options.keep is None:
        shutil.rmtree(directory)
    return 1 if run.problems else 0


def main(arguments=None):
    options = parse(arguments)
    logging.getLogger("peerupgrade").setLevel(logging.ERROR)  # the operator meets every fault, too
    seed = options.seed or secrets.token_hex(4)
    if options.keep is None:
        directory = Path(tempfile.mkdtemp(prefix="chaos-"))
    else:
        directory = options.keep.absolute()
        directory.mkdir(parents=True)
    print(f"seed {seed}, in {directory}", file=sys.stderr, flush=True)
    if options.round_trip:
        return own_run(RoundTrip(directory, seed, options.round_trip), directory, seed, options)
    if options.programs:
        return own_run(TwoPrograms(directory, seed, options.minutes), directory, seed, options)
    if options.sentinels:
        run = SentinelRun(directory, seed)
    else:
        run = Run(directory, seed, anonymous=options.anonymous)
    verdict = asyncio.run(run_for(run, options.minutes))
    missing = [] if run.interrupted.is_set() else gaps(verdict, run, options.minutes * 60)
    if options.json:
        print(json.dumps({"seed": seed, **summary(verdict, run), "missing": missing}, indent=2))
    else:
        show(verdict, run)
    for what in missing:
        print(f"missing: {what}", file=sys.stderr)
    if verdict.violations:
        print(f"the journals are in {directory}", file=sys.stderr)
    elif options.keep is None:
        shutil.rmtree(directory)
    return 1 if verdict.violations or verdict.values_lost or missing else 0


if __name__ == "__main__":
    sys.exit(main())
