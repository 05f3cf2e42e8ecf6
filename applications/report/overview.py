"""Describes a cause in one sentence: each of its differences, and the requests that show it."""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from dataclasses import replace

from crosswind.applications.results.causes import Cause
from crosswind.applications.results.finding import Finding, Part, Rule
from crosswind.applications.results.judgement import Judgement
from crosswind.applications.results.remedies import failed_statement
from crosswind.applications.results.result import Trial

_MAX_COLUMNS = 4
_REPLIES = {
    "replies:both-won": "both succeed where only one should",
    "replies:refused": "a request is refused, but its work is done",
    "replies:different": "no serial order gives the replies",
}


def label(cause: Cause, result: Judgement) -> str:
    """Return the rank of a cause, or "review" if it may be harmless and no baseline makes it count."""
    counts = result.accepted and not cause.first.is_unasked
    return "review" if cause.first.guess and not counts else cause.rank.value


def overview(cause: Cause, result: Judgement) -> str:
    """Return a text such as "`orders` has the row twice, when POST /orders runs twice at once"."""
    return f"{'; '.join(differences(cause.findings, result))}, {_occasions(cause.findings, result)}"


def main_points(cause: Cause, result: Judgement) -> tuple[str, str]:
    """Return the worst difference of a cause, and the occasion of its first trial."""
    first = replace(cause.first, trials=cause.first.trials[:1])
    return differences([cause.first], result)[0], _occasions([first], result)


def differences(findings: Sequence[Finding], result: Judgement) -> list[str]:
    """Describe each difference in any trial of these findings, beginning with the worst."""
    texts = []
    for finding in findings:
        worst_part = result.ranking(finding).part
        trial = result.first_trial(finding)
        texts += [_describe(part, finding, trial) for part in (worst_part, *finding.parts)]
    return list(dict.fromkeys(texts))


def _describe(part: Part, finding: Finding, trial: Trial) -> str:
    if part.is_error_reply:
        if part.kind.endswith(":deadlock"):
            return "a deadlock"
        failed = failed_statement(trial)
        return f"an error reply after {failed.outcome} at {failed.name}" if failed else "an error reply"
    if part.rule is Rule.ALIVE:
        return finding.sentence if finding.rule is Rule.ALIVE else "the application stops working"

    sentence = _REPLIES.get(part.kind, part.sentence)
    # These tell apart two differences of one table, such as calls to two routes of a stub.
    columns = [column for column in part.columns if f"`{column}`" not in sentence]
    if not columns:
        return sentence
    more = f" and {len(columns) - _MAX_COLUMNS} more" if len(columns) > _MAX_COLUMNS else ""
    return f"{sentence} ({', '.join(columns[:_MAX_COLUMNS])}{more})"


def _occasions(findings: Sequence[Finding], result: Judgement) -> str:
    """Say in which races, and after faults in which requests, the findings occur."""
    actions_of_case = {case.name: case.actions for case in result.cases}
    races: list[list[str]] = []
    faulted: list[str] = []
    variations: list[str] = []
    undisturbed: list[str] = []
    trials = {f"{trial.case}: {trial.name}": trial for trial in result.trials if trial.finding}
    for finding in findings:
        for trial in (trials[name] for name in finding.trials):
            actions = actions_of_case.get(trial.case, [finding.subject])
            if trial.variation:
                variations.append(trial.variation)
            elif finding.subject != "+".join(actions) and finding.rule is Rule.REFUSED:
                # A refusal that writes is found in passing, in the runs that precede a race.
                undisturbed.append(finding.subject)
            elif len(actions) > 1 and actions not in races:
                races.append(actions)
            elif len(actions) == 1:
                faulted += actions

    occasions = [f"when {variation}" for variation in variations[:1]]
    if len(races) > 1:
        occasions.append(f"in races of {_listed(action for race in races for action in race)}")
    elif races:
        first, second = races[0]
        occasions.append(
            f"when {first} runs twice at once" if first == second else f"when {first} races {second}"
        )
    if faulted:
        occasions.append(f"after a fault in {_listed(faulted)}")
    if undisturbed:
        occasions.append(f"in {_listed(undisturbed)}")
    return " and ".join(occasions)


def _listed(names: Iterable[str]) -> str:
    return ", ".join(dict.fromkeys(names))
