"""Runs the `crosswind` command."""

import sys

from crosswind.harness.cli import main

if __name__ == "__main__":
    sys.exit(main())
