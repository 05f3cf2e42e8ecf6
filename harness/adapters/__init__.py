"""Adapts user-defined systems and the orchestrator to the interface that a run needs."""
