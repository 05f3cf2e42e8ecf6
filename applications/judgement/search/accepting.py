"""Reads the baseline before a search, and brings it up to date afterwards."""

from __future__ import annotations

from pathlib import Path

from crosswind.applications.judgement.actions import Rules
from crosswind.applications.results.baseline import USUAL_FILE, Baseline
from crosswind.applications.results.judgement import Judgement
from crosswind.applications.results.rank import Rank
from crosswind.harness.errors import PlanError


def open_baseline(result: Judgement, rules: Rules) -> None:
    """Give the result its baseline, if the rules name one, and the rank from which findings fail. Raises PlanError."""
    if rules.fail_on is not None:
        if rules.fail_on not in list(Rank):
            raise PlanError(f'fail_on={rules.fail_on!r:.40}: expected "high", "medium" or "low"')
        result.fail_on = Rank(rules.fail_on)
    if rules.baseline is None:
        if rules.accept:
            raise PlanError(f"accept needs a baseline to write to; name one, as in --baseline {USUAL_FILE}")
        return
    if not rules.baseline or not isinstance(rules.baseline, (str, Path)):
        raise PlanError(f'baseline={rules.baseline!r}: expected the path of a file, such as "{USUAL_FILE}"')
    path = Path(rules.baseline)
    if rules.accept and not path.parent.is_dir():
        raise PlanError(f"{path}: its folder does not exist; create it, or choose another baseline")
    result.accepted, result.accepts_all = _read(path), rules.accept


def close_baseline(result: Judgement, rules: Rules) -> None:
    """Write what was accepted, and note the names and entries that were not met. Raises PlanError."""
    found = [*result.findings, *result.to_review]
    names = {name for it in found for name in (it.name, *it.names, *it.aliases)}
    if gone := [it for it in rules.known if it not in names]:
        result.note(f"listed as known, but not found in this exploration: {', '.join(gone)}")
    if not result.accepted:
        return
    if rules.accept:
        # Another exploration may have written the file in the meantime.
        result.accepted = _read(Path(result.accepted.path))
        result.added = result.accepted.add(found)
        try:
            if result.added or not Path(result.accepted.path).exists():
                result.accepted.write()
        except OSError as error:
            raise PlanError(f"{rules.baseline}: cannot write the baseline: {error.strerror}") from None
    if result.complete and not result.shard and not result.problems:
        result.unmet = result.accepted.unmet([part for it in found for part in it.parts])


def _read(path: Path) -> Baseline:
    try:
        return Baseline.read(path)
    except OSError as error:
        raise PlanError(f"{path}: cannot read the baseline: {error.strerror}; name another file") from None
    except ValueError as error:
        raise PlanError(f"{path}: cannot read the baseline: {error}") from None
