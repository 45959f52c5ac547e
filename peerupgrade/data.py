"""Keeps the module path `peerupgrade.data.collection` working.

Older releases offered `WriteBatch` only there, and a `Record` that they have pickled names it.
"""

import sys

from peerupgrade.runtime.collections import collection

sys.modules[f"{__name__}.collection"] = collection
