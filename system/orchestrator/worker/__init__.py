"""A worker: it registers with the control plane's leader, sends heartbeats, and runs tasks on request and for jobs."""
