"""The scenarios count on each legal design of a Raft, and show their bugs there too."""

from collections import Counter
from itertools import combinations, product
from pathlib import Path

import pytest

from benchmarks.designs.build import build
from benchmarks.designs.switches import SWITCHES, draw_designs
from benchmarks.scenarios.bugs import Edit
from crosswind.checkers.verdict import Validity
from crosswind.harness.planning.plan import Plan
from crosswind.harness.run import run_plan
from crosswind.reports.stored.record import skim
from tests.systems.test_raft_scenarios import SEEDS

UNSAVED_VOTE = Edit("election.go", "request.CandidateID\n\tn.save()\n", "request.CandidateID\n")
UNSAVED_OWN_VOTE = Edit(
    "disk.go",
    "s.votedFor = change.VotedFor\n",
    'if change.VotedFor != os.Args[1][len("-name="):] {\n'
    's.votedFor = change.VotedFor\n} else {\n s.votedFor = ""\n}\n',
)
COUNTS_OLD_ENTRIES = Edit("leader.go", " && n.termAt(index) == n.term", "")
REFUSES_AFTER_TIMEOUT = Edit(
    "clients.go", 'Answer{"unknown", "no result in time"}', 'Answer{"refused", "too late"}'
)
EARLY_READ_INDEX = Edit("clients.go", "isDeposed() || n.termAt(n.commitIndex) == term", "true")
ANY_LOG_AFTER_PRE_VOTE = Edit("election.go", "!mayVote || !n.isUpToDate(request)", "!mayVote")
LEASE_BEFORE_COMMIT = Edit("clients.go", "ok && n.termAt(n.commitIndex) == n.term", "ok")

# These edits are correct, and add further habits to a design.
SAVES_BEFORE_PRE_VOTE = [Edit("election.go", '\tn.leader = ""\n', '\tn.leader = ""\n\tn.save()\n')]
KEEPS_LEASES = [
    Edit(
        "election.go",
        "\tn.observe(request.Term)\n",
        "if time.Since(n.heardLeader) < electionTimeout { return VoteReply{n.term, false} }\nn.observe(request.Term)\n",
    ),
    Edit("node.go", "\tn.restore()\n", "\tn.restore()\n\tn.heardLeader = time.Now()\n"),
    Edit(
        "clients.go",
        '\tcase command.Op != "read" ||',
        """case command.Op == "read":
            n.Lock()
            defer n.Unlock()
            ok := n.leads() && n.hasMajority(func(p *Peer) bool { return time.Since(p.confirmed) < 3*heartbeat })
            if ok && n.termAt(n.commitIndex) == n.term { return Answer{"ok", n.values[command.Key]} }
            return notLeader
        case command.Op != "read" ||""",
    ),
]
# The leader syncs its role at once, and its entries only when it counts itself for them.
SYNCS_ROLE_BUT_NO_ENTRY = [
    Edit("leader.go", "\tn.leader = n.name\n", "\tn.leader = n.name\n\tn.save()\n"),
    Edit("leader.go", "command})\n\tn.save()\n", "command})\n"),
    Edit("leader.go", "\t\tn.commit(index)\n", "\t\tn.save()\n\t\tn.commit(index)\n"),
]
STARTS_IN_NEW_TERM = Edit("node.go", "\tn.restore()\n", "\tn.restore()\n\tn.observe(n.term + 1)\n")
WITHOUT_POWER_LOSS = Edit(
    "store.py", "    failover_s = 1.0\n", '    failover_s = 1.0\n    not_promised = ("power-off",)\n'
)


def case(scenario, bug, anomaly, *twin, marks=pytest.mark.long, **design):
    design = {switch.replace("_", "-"): value for switch, value in design.items()}
    name = "-".join([scenario, *design.values(), *(edit.file for edit in twin[:1])])
    return pytest.param(scenario, design, twin, bug, anomaly, id=name, marks=marks)


def play(system, scenario):
    """Return the first run that has reached the scenario's case, or has said why it cannot."""
    for seed in SEEDS:
        result = run_plan(Plan("append", (f"raft-{scenario}",), seed, system=str(system)), Path("runs"))
        if result.validity is not Validity.VACUOUS or "not_reached" not in evidence_of(result):
            break
    return result


def evidence_of(result):
    (fault,) = skim(result.directory).history.faults()
    return fault.evidence


@pytest.mark.parametrize("seed", range(3))
def test_the_drawn_designs_cover_each_pair_of_switches(seed):
    designs = draw_designs(seed)
    for switch, other in combinations(SWITCHES, 2):
        drawn = Counter((design[switch], design[other]) for design in designs)
        assert set(drawn) == set(product(SWITCHES[switch], SWITCHES[other]))


@pytest.mark.usefixtures("go")
@pytest.mark.parametrize(
    ("scenario", "design", "twin", "bug", "anomaly"),
    [
        case("voter-restarts", UNSAVED_VOTE, "two-votes", pre_vote="next-term"),
        case("voter-restarts", UNSAVED_VOTE, "two-votes", pre_vote="voters-term", marks=pytest.mark.slow),
        case("voter-restarts", UNSAVED_VOTE, "two-votes", pre_vote="current-term"),
        case("voter-restarts", UNSAVED_VOTE, "two-votes", WITHOUT_POWER_LOSS, pre_vote="next-term"),
        case("winner-restarts", UNSAVED_OWN_VOTE, "two-votes", first_entry="after-heartbeat"),
        case("winner-restarts", UNSAVED_OWN_VOTE, "two-votes", first_entry="none", pre_vote="next-term"),
        case("winner-restarts", UNSAVED_OWN_VOTE, "two-votes", *SYNCS_ROLE_BUT_NO_ENTRY),
        case("voter-restarts", UNSAVED_VOTE, "two-votes", *SAVES_BEFORE_PRE_VOTE, pre_vote="current-term"),
        case("voter-restarts", UNSAVED_VOTE, "two-votes", *KEEPS_LEASES, pre_vote="next-term"),
        case("voter-loses-power", UNSAVED_VOTE, "two-votes", *SYNCS_ROLE_BUT_NO_ENTRY),
        case("new-leader-read", LEASE_BEFORE_COMMIT, "stale-read", *KEEPS_LEASES, pre_vote="next-term"),
        case(
            "shorter-log",
            ANY_LOG_AFTER_PRE_VOTE,
            "vote-for-less",
            pre_vote="current-term",
            marks=pytest.mark.slow,
        ),
        case("older-log", ANY_LOG_AFTER_PRE_VOTE, "vote-for-less", pre_vote="voters-term"),
        case("figure-eight", COUNTS_OLD_ENTRIES, "committed-old-term", batch="4", marks=pytest.mark.slow),
        case("figure-eight", COUNTS_OLD_ENTRIES, "committed-old-term", batch="1", sending="concurrent"),
        case("unknown-outcome", REFUSES_AFTER_TIMEOUT, "never-appended", reads="redirected"),
        case("new-leader-read", EARLY_READ_INDEX, "stale-read", reads="redirected"),
    ],
)
def test_the_bug_is_found_and_its_twin_passes(scenario, design, twin, bug, anomaly, tmp_path):
    assert play(build(tmp_path / "twin", design, twin), scenario).validity is Validity.YES
    result = play(build(tmp_path / "broken", design, [*twin, bug]), scenario)
    assert anomaly in {found.kind for verdict in result.verdicts for found in verdict.anomalies}


@pytest.mark.long
@pytest.mark.usefixtures("go")
@pytest.mark.parametrize(
    ("scenario", "edits", "key"),
    [
        ("winner-restarts", [], "ruled_out"),
        # Without a stalled disk, only the timing says that the winner saves its entry before it leads.
        ("winner-restarts", [WITHOUT_POWER_LOSS], "not_tested"),
        # No number of entries in one message shows that there is no limit.
        ("figure-eight", [], "not_tested"),
        ("voter-restarts", [STARTS_IN_NEW_TERM], "not_tested"),
    ],
)
def test_only_the_design_rules_a_case_out(scenario, edits, key, tmp_path):
    result = play(build(tmp_path / "store", {}, edits), scenario)
    assert result.validity is Validity.VACUOUS
    assert evidence_of(result).keys() & {"ruled_out", "not_tested", "not_reached"} == {key}
