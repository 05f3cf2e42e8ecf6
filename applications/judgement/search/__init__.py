"""Connects cases to the search: plans their trials, runs them on one application, and collects the findings."""
