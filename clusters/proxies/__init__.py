"""TCP proxies on the links between local processes, which can be cut, delayed and watched.

exchanges/     parsers that split a connection's traffic into named requests and replies
socket_watch/  finds the connections that do not go through a proxy
stacks/        takes the stack of the code that has sent a request
tls/           decrypts TLS connections, so that their exchanges can be named
"""
