"""The files that Python, Node and Ruby load when a role is restarted to give its stacks."""
