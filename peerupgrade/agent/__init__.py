"""The agent: a node beside a program written in any language.

agent               composes everything, and handles signals
agent_node          the node, with the labels and the state of its program
settings            settings that only the agent has; `configuration` reads them, `reload` again
supervisor          decides when the program runs; `program_run` starts and ends it
succession          lets a new release of the program take over without a pause
handover            lets a new release of the agent take over, while the program goes on
launch              starts every command of the settings; `command_runs` waits for the short ones
descendants         finds all processes that a program has started
step_commands       run the commands for the steps of a node upgrade; `steps/` has built-in ones

The other modules are named after their one job.
"""
