"""`tests/integrations` runs the tests of these examples, each in a directory of its own."""

collect_ignore = ["bank", "club", "frameworks"]
