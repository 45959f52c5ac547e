"""Everything that patches other code, inspects frames, or uses private names of another library.

Each entry says what a module does, why, and what would let the trick go. No other module may use
one, which `tests/tricks/test_list.py` checks. `guide/embedding.md` says when each is in effect.

In this folder:

- `tricks/exit_status.py` wraps `sys.exit`, so that an exit with an error restarts a bake time.
  It can go when Python tells exit handlers the status.
- `tricks/termination.py` hooks SIGTERM through `faulthandler`, so that a graceful stop is no crash.
  It can go if programs must handle that signal and stop their node.
- `tricks/stop_signals.py` passes for a server's signal handler, to end a wait at the start and to
  warn the peers. It can go when servers tell their application of a stop at once.
- `tricks/own_end.py` wraps six functions of `os` and `signal`, and reads the variables of frames,
  to tell a restart by an install callback from a crash. It can go if callbacks must announce that.
  An audit hook would miss `os._exit`, and could never be removed.
- `tricks/patching.py` applies and undoes the wrappers of those functions, and goes with them.
- `tricks/peeking.py` reads the stacks of other threads, the error of a task and the target of a
  process, to explain a blocked loop and to judge a process. Each needs a public way in Python.
- `tricks/aiohttp_cleanup.py` changes the class of one application's `on_cleanup`, so that the node
  stops last. It can go when aiohttp has a signal after that one.
- `tricks/starlette_stack.py` wraps the middlewares of one application, so that the bake time sees
  their errors. It can go when a middleware can ask to be the outermost one.
- `tricks/taskiq_hooks.py` wraps methods of taskiq, so that upgrades wait for the right jobs. It can
  go when taskiq tells middlewares of schedules, of failed sends and of unknown jobs.
- `tricks/alembic_hooks.py` wraps two methods of Alembic's classes, so that `alembic upgrade` leaves
  contractions to the cluster. It can go when Alembic has a hook for its commands.

Below this layer:

- `base/boundary.py` looks for a signal handler in a traceback, because a handler may end the
  process and a callback may not. That can go if callbacks may do so, too.
- `adapters/redis/redis_py.py` takes over the socket and the parser of a connection, to share it
  among commands. That can go when redis-py shares connections.
- `adapters/stdout.py` replaces `sys.stdout` in our commands, until Python completes short writes.
  It also replaces `sys.stdout` and `sys.stderr` if they are pipes, whose readers may close them.

Inside of an integration or a step. Each can go when its library offers what is named last:

- `integrations/alembic_commands.py` replaces three private methods during a command, and makes its
  module iterable for Alembic 1.18 to 1.20: a hook that chooses the steps.
- `integrations/sql/transactions.py` asks Alembic whose transaction is open: a public attribute.
- `integrations/sql/models.py` finds the mapped columns: a public list of SQLAlchemy's registries.
- `integrations/sql/pooler.py` turns prepared statements off: an option for an open connection.
- `integrations/django/connections.py` changes one thread's settings: a connection without the pool.
- `integrations/django/defaults.py` lets the schema editor remake a table: a public method for it.
- `integrations/django/management/commands/migrate.py` swaps the executor: an attribute for it.
- `integrations/arq.py` wraps the jobs and hooks of the class that it decorates: middlewares.
- `integrations/celery/sending.py` wraps one application's function for sending: a hook around it.
- `integrations/celery/tasks.py` wraps `before_start` of each task: a signal that can stop a task.
- `integrations/celery/resending.py` reads the tags of a consumer: a message that names its queue.
- `integrations/celery/processes.py` wraps the handler of SIGHUP: a restart that runs exit handlers.
- `integrations/celery/put_back.py` wraps a consumer's handler: a signal that can keep a message.
- `integrations/faststream.py` checks the source of a private module, and replaces `key_for` on its
  copies of a batch: a documented subscriber, and headers for each message.
- `agent/steps/kubernetes.py` limits the size of answers: access to lightkube's HTTP client.

Only in tests:

- `testing/gate_coverage.py` and `testing/reach.py` wrap `is_active`, to see which gates a test
  reaches. A hook could replace that, but every gate in production would pay for it.
- `testing/standstill.py` reads where tasks wait, until we can require `asyncio.capture_call_graph`.
- `testing/virtual_time.py` sets the running loop, until asyncio has a public name for that.
- `testing/plugin.py` reads the arguments of a test, until pytest has a public name for them.
- `testing/upgradetest/proxy.py` turns off aiohttp's retry, until there is an option for that.
"""
