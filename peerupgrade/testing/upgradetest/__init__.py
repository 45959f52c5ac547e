"""`peerupgrade test-upgrade`: runs an application's own check through the stages of a deploy.

plan         the commands, from the command line and from pyproject.toml
scratch      the temporary directory
releases     copies of the two releases
differences  the migrations and dependencies in which they differ
packages     a separate environment for each of them
environment  the variables and placeholders that the commands get
processes    one command with everything that it has started
proxy        the one address in front of both releases
clusters     holds and releases the acting version, if the application has a node
site         all of these together
rounds       one run of the check, and whether it has passed
database/    reads and compares schemas
answers      compares what the old release serves before and after a migration
inspection   applies these two comparisons to the site
stages       the order of the rounds and comparisons
verdict      whether the upgrade is to blame for a failure
result       what is reported
"""
