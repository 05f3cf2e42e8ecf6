"""The parts of the `crash-point` nemesis, which choose a crash point, crash nodes there, and restart them."""
