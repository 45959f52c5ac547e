"""Which members are alive, judged by what the store and gossip have heard of them."""
