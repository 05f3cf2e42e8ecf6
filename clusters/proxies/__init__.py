"""Links between local processes: TCP proxies that can be cut and delayed."""
