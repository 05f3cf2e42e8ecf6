"""Saves the results of runs and hunts, and presents them to people and to CI.

stored/       the files of a run, and how to read them back
terminal/     the texts that a run prints
page/         the HTML report of a run, and the style of all pages
hunt/         a hunt's journal, its findings and its summary

The modules at the top are shared by these folders. For example, they turn anomalies into findings, measure a run,
record the coverage of a search, and hide secrets.
"""
