"""Plans of upgrades and downgrades."""
