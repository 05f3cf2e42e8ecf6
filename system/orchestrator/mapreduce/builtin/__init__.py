"""The programs that every worker has. Each file is an ordinary job, and its name is the job's name."""
