"""All I/O of a judgement. `executor.Executor` performs experiments, and knows nothing of rules or findings."""
