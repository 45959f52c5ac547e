"""Removes one rule after the other from the core, and shows which checks notice.

Exit status 1: a mutant survives. All mutants take hours; a few of them, such as R13 and S25, take a
minute or two.
"""

import argparse
import sys

from tests.simulated.mutants import MUTANTS
from tests.simulated.mutation import known_tests, noticing_seed, noticing_test, processes


def main():
    parser = argparse.ArgumentParser(prog="scripts/mutants", description=__doc__)
    parser.add_argument("rules", nargs="*", help="rules to remove; by default all")
    parser.add_argument("--seeds", type=int, default=2000, help="seeds to simulate at most")
    given = parser.parse_args()
    chosen = [mutant for mutant in MUTANTS if mutant.rule in given.rules or not given.rules]
    if unknown := set(given.rules) - {mutant.rule for mutant in chosen}:
        parser.error(f"no mutant has the rule {', '.join(sorted(unknown))}")
    survivors, known = [], known_tests()
    print(f"{'rule':<11}{'noticed by':<14}{'seeds':>6}  {'mutant':<58}directed test")
    with processes() as pool:
        verdicts = [
            (
                mutant,
                pool.submit(noticing_seed, mutant.rule, given.seeds),
                pool.submit(noticing_test, mutant.rule, known.get(mutant.rule, "")),
            )
            for mutant in chosen
        ]
        for mutant, by_seed, by_test in verdicts:
            seed, check = by_seed.result() or (None, "-")
            test = by_test.result().rpartition("::")[2]
            if seed is None and not test:
                survivors.append(mutant.rule)
            count = "-" if seed is None else seed + 1
            print(
                f"{mutant.rule:<11}{check:<14}{count:>6}  {mutant.what:<58}{test or '-'}",
                flush=True,
            )
    print(f"{len(chosen)} mutants, {len(survivors)} survive {' '.join(survivors)}".rstrip())
    return 1 if survivors else 0


if __name__ == "__main__":
    sys.exit(main())
