"""Runs trials on a cluster, and collects their evidence."""
