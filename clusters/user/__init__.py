"""Clusters that run a user's own system. The user describes that system in a class.

backends/ has one cluster for each place where nodes can run. clients/ calls the user's clients. The modules here hold
what the backends share: base.py calls the system's methods, and roles.py starts its processes.
"""
