"""A program that ends at its first signal, as many servers do whose work is done by other threads."""

import signal

signal.signal(signal.SIGUSR1, lambda *_: None)
print("ready", flush=True)
signal.pause()
print("woken", flush=True)
