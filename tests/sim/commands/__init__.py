"""The commands behind `scripts/sim` and `scripts/explore`."""
