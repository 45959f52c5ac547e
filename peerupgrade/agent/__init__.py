"""The agent: a node beside a program written in any language.

agent.py        composes everything, and handles signals
agent_node.py   the node, with the labels and the state of its program
presence.py     finds the agent that already runs a node, for `node --check`
activation.py   passes listening sockets to a program; a running agent runs it by this path
                even after peerupgrade has been upgraded on the disk, so it must not move
program/        runs the program, restarts it, and replaces it or the agent without a pause
upgrading/      runs the commands for the steps of a rollout, for tasks and for hooks
steps/          built-in steps, which need no commands: pip, systemd and Kubernetes
probes/         finds out whether the program is healthy, and which version is installed
notifying/      sends notifications, and reports to systemd
commands/       starts any command of the settings, and finds the processes that it has started
output/         the log, and the output of the program
config/         declares and reads the settings
"""
