"""`python -m crosswind.checkers FILE… --model NAME` judges histories without the rest of the project."""

import sys

from crosswind._bugs import guarded
from crosswind.checkers.cli import main

if __name__ == "__main__":
    sys.exit(guarded(main))
