"""Connections to the store of one cluster."""

from peerupgrade.adapters.redis.keys import Keys
from peerupgrade.adapters.redis.link import RedisLink
from peerupgrade.adapters.redis.url import parse_store_url


def link_to(url, name, timeout_s=1.0):
    """Return a link to the server that has the cluster's record."""
    return RedisLink(parse_store_url(url), timeout_s=timeout_s, slot_key=Keys(name).record)
