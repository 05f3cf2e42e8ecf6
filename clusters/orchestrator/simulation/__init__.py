"""The parts of the simulated cluster (simulator.py): its nodes, disks and network, and the checks of each step."""
