"""Runs nodes on other machines. Each machine is controlled through a pipe (machine/pipe.py) over one `ssh` process.

`connection.py` starts `guard.py` on the machine, and `guard.py` locks the machine and starts `agent.py`. The agent
handles the same requests as a local cluster, and uses the same shaper and disks. The remote code needs only Python 3.9
and the files that `bundle.py` sends.
"""
