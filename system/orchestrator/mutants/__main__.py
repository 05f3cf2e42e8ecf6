"""Run a control-plane node with the bug that the first argument names."""

from __future__ import annotations

import sys

from crosswind.system.orchestrator.mutants import ALL_MUTANTS, plant, resolve


def main() -> int:
    mutant = resolve(sys.argv[1]) if len(sys.argv) > 1 else None
    if mutant is None or mutant.only_simulated:
        real_node_mutants = ", ".join(name for name, other in ALL_MUTANTS.items() if not other.only_simulated)
        print(
            f"mutants: {' '.join(sys.argv[1:2])!r} is no mutant for real nodes; expected one of: {real_node_mutants}",
            file=sys.stderr,
        )
        return 2
    plant(mutant.name)
    # Import the node only after planting the bug, so that it uses the replaced method.
    from crosswind.system.orchestrator.control_plane import node_process

    return node_process.main()


if __name__ == "__main__":
    sys.exit(main())
