"""Shows the result of an exploration: on the terminal, as a page, and to CI."""
