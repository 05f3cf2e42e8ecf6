"""Many runs: sweeps over seeds, shrinking and replays."""
