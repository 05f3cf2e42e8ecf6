"""Takes the stack of the code that has sent a request, while the proxy holds that request.

The sender is identified by its socket, so other requests, timers and idle workers cannot be mistaken for it.
Python, Ruby and Node answer through a hook. The JVM prints its threads. The stacks of PHP and Go are read from memory,
since a signal would give PHP's next line, and would end a Go program.

dump.py takes the stacks of all threads of a node that is stuck.
"""
