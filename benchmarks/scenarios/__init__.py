"""Measures how often Raft's scenarios show the bugs that they are written for."""
