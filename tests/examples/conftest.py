"""`tests/integrations` runs the tests in `club` and `frameworks`, in a directory of their own."""

collect_ignore = ["club", "frameworks"]
