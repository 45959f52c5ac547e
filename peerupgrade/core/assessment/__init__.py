"""The one verdict on a cluster, which every screen formats. Begin with `assess.py`."""
