"""Measures what the tests notice: changes one operator or constant of a file at a time, and runs tests on it.

    python scripts/mutate.py checkers/raft/election.py tests/checkers/raft/test_raft.py --count 40 --seed 1

Each mutant is made from the syntax tree, in a copy of the working tree. A mutant that survives points at code
that no test checks, or at a change without effect.
"""

from __future__ import annotations

import argparse
import ast
import copy
import os
import shutil
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path
from random import Random

ROOT = Path(__file__).resolve().parents[1]
TIMEOUT_S = 120
COMPARISONS: dict[type[ast.cmpop], type[ast.cmpop]] = {
    ast.Lt: ast.LtE,
    ast.LtE: ast.Lt,
    ast.Gt: ast.GtE,
    ast.GtE: ast.Gt,
    ast.Eq: ast.NotEq,
    ast.NotEq: ast.Eq,
    ast.In: ast.NotIn,
    ast.NotIn: ast.In,
    ast.Is: ast.IsNot,
    ast.IsNot: ast.Is,
}


def changed(node: ast.AST) -> ast.AST | None:
    """Return the node with one thing changed, or None if there is nothing to change."""
    new = copy.deepcopy(node)
    match new:
        case ast.Compare(ops=[first, *rest]) if type(first) in COMPARISONS:
            new.ops = [COMPARISONS[type(first)](), *rest]
        case ast.BoolOp():
            new.op = ast.Or() if isinstance(new.op, ast.And) else ast.And()
        case ast.UnaryOp(op=ast.Not()):
            return new.operand
        case ast.BinOp(op=ast.Add()):
            new.op = ast.Sub()
        case ast.BinOp(op=ast.Sub()):
            new.op = ast.Add()
        case ast.Constant(value=bool(value)):
            new.value = not value
        case ast.Constant(value=int(value)):
            new.value = value + 1
        case ast.Continue():
            return ast.Break()
        case _:
            return None
    return new


def mutants(tree: ast.Module) -> Iterator[tuple[int, str, str]]:
    """Yield (line, what changed, source of the mutant) for every place that can be changed."""
    for parent in ast.walk(tree):
        for field, value in ast.iter_fields(parent):
            for index, node in enumerate(value if isinstance(value, list) else [value]):
                mutated = changed(node) if isinstance(node, ast.AST) else None
                if mutated is None:
                    continue
                # The tree is changed in place, and restored after the yield.
                _put(parent, field, index, mutated)
                source = ast.unparse(ast.fix_missing_locations(tree))
                yield getattr(node, "lineno", 0), f"{ast.unparse(node)}  ->  {ast.unparse(mutated)}", source
                _put(parent, field, index, node)


def _put(parent: ast.AST, field: str, index: int, node: ast.AST) -> None:
    value = getattr(parent, field)
    if isinstance(value, list):
        value[index] = node
    else:
        setattr(parent, field, node)


def passes(tree: Path, tests: list[str]) -> bool:
    command = [sys.executable, "-m", "pytest", "-x", "-q", "-n", "0", "-p", "no:cacheprovider", *tests]
    try:
        result = subprocess.run(
            command,
            cwd=tree,
            env=os.environ | {"PYTHONPATH": str(tree)},
            capture_output=True,
            timeout=TIMEOUT_S,
            check=False,
        )
    except subprocess.TimeoutExpired:
        return False
    return result.returncode == 0


def main() -> int:
    parser = argparse.ArgumentParser(description=(__doc__ or "").splitlines()[0])
    parser.add_argument("file", type=Path, help="the file to change, such as checkers/raft/election.py")
    parser.add_argument("tests", nargs="+", help="the tests that should notice")
    parser.add_argument(
        "--count", type=int, default=20, help="mutants, drawn from all there are (default 20)"
    )
    parser.add_argument("--seed", type=int, default=1, help="decides which (default 1)")
    options = parser.parse_args()

    source = (ROOT / options.file).read_text(encoding="utf-8")
    all_mutants = list(mutants(ast.parse(source)))
    sample = Random(options.seed).sample(all_mutants, min(options.count, len(all_mutants)))
    with tempfile.TemporaryDirectory(prefix="crosswind-mutants-") as folder:
        tree = Path(folder) / "tree"
        shutil.copytree(ROOT, tree, symlinks=True, ignore=shutil.ignore_patterns(".git", ".venv", "runs"))
        if not passes(tree, options.tests):
            sys.exit("mutate: the tests fail without any change; mend them first")
        survivor_count = 0
        for line, change, mutant_source in sorted(sample):
            (tree / options.file).write_text(mutant_source, encoding="utf-8")
            if passes(tree, options.tests):
                survivor_count += 1
                print(f"SURVIVED  {options.file}:{line}  {change}", flush=True)

    summary = f"{len(sample) - survivor_count} of {len(sample)} mutants noticed"
    print(f"{summary} (seed {options.seed}, {len(all_mutants)} possible)")
    return 0


if __name__ == "__main__":
    sys.exit(main())
