"""Writes the files of a run, and reads them back, so that the run can be judged and viewed again."""
