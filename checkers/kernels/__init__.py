"""Runs kernels, the loops over arrays in the files `*_kernels.py`, either as plain Python or as compiled code."""
