"""Makes and checks the plan of a run."""
