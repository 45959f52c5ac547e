"""`tests/integrations` runs the tests in `frameworks`, in a directory of their own."""

collect_ignore = ["frameworks"]
