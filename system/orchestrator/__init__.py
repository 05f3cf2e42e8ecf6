"""A data-pipeline orchestrator: a Raft control plane, workers, and their clients.

raft/ is the Raft algorithm without any I/O, and control_plane/ is the node that runs it. jobs/ schedules
MapReduce jobs, and worker/ has the workers. mutants/ has nodes with deliberate bugs, and pb/ has the code that is
generated from proto/.
"""
