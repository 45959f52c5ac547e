"""A worker whose answers are as long as asked."""

from peerupgrade.loadtest.processes import run_worker


class Talker:
    async def talk(self, length):
        return "x" * length


if __name__ == "__main__":
    run_worker(Talker)
