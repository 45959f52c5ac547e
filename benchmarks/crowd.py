"""Clusters whose nodes can also cause faults."""

from functools import partial

from peerupgrade.loadtest import crowd

gathered = partial(crowd.gathered, module="benchmarks.nodes")
