"""The recorded trials: each is a habit of an application, with a bug or as its correct twin."""

import http.client
from dataclasses import dataclass
from functools import partial

import crosswind
from crosswind.applications.explore.search.options import Options
from crosswind.applications.judgement.actions import Action, Answer, Case, Reply, Rules
from crosswind.applications.judgement.experiments import Pause
from crosswind.applications.judgement.learning.preparing import prepare
from crosswind.applications.judgement.settings import Settings
from crosswind.applications.judgement.trials.confirmation import confirm, first_result
from crosswind.applications.judgement.trials.loop import settle
from crosswind.applications.judgement.trials.task import Task
from crosswind.applications.results.result import Point

SETTINGS = Settings.of(Rules(late_watch_s=0), Options(seed=1, trial=""))


@dataclass(frozen=True)
class Scene:
    """One trial of ticking.py, which has the `habit`.

    trial: an order, or a fault
    finding: the name that the trial's finding must have. None for a twin
    """

    habit: str
    trial: str
    finding: str | None

    def roles(self):
        env = {
            "DB_URL": "postgresql://postgres@{db}/postgres?sslmode=disable",
            "HOST": "{listen.host}",
            "PORT": "{listen.port}",
            "HABIT": self.habit,
            "BROKEN": "yes" if self.finding else "",
        }
        return {
            "db": crosswind.Postgres(),
            "api": crosswind.Program("{python} {here}/../ticking.py", port=8000, env=env),
        }

    def steps(self, model):
        """Make the trial, confirm its failure if it has one, and return the conclusion."""
        session = _Session()
        vote = Action("vote", partial(session.post, "/vote"))
        point = Point.parse(self.trial)
        case = Case(
            (vote,) if point else (vote, vote), credentials=session if self.habit == "login" else None
        )
        task = Task(case, point, "" if point else self.trial)
        yield from prepare(model, case)
        if self.habit == "login":
            yield Pause(8)  # the session ends
        conclusion = yield from settle(model, task, first_result)
        if conclusion.first.run.finding:
            conclusion = yield from settle(
                model, task, partial(confirm, confirmed=()), [conclusion.first.run]
            )
        return conclusion


class _Session:
    """A client with a cookie, and the credentials of its case."""

    def __init__(self):
        self._cookie = ""
        self._with_session = None

    def post(self, path, app):
        api = app.address("api")
        connection = http.client.HTTPConnection(api.host, api.port, timeout=20)
        try:
            connection.request("POST", path, headers={"Cookie": self._cookie})
            self._cookie = connection.getresponse().getheader("Set-Cookie") or self._cookie
        finally:
            connection.close()
        return Reply(Answer.SUCCESS)

    def expire(self, were_refused):
        self._with_session = None
        return True

    def refresh(self, site, start):
        if not self._with_session:
            site.stores.reset(start)
            self.post("/login", site.app)
            self._with_session = site.stores.snapshot()
        return self._with_session


# A bug reads before it writes, so its order has one more step. A token adds another.
_LOST_VOTE = "serial:vote+vote:polls"
_LOST_UPDATE = "lose-request api -> db: UPDATE polls"
SCENES = {
    "timer-bug": Scene("other-column", "A:2 B:3 A:1", _LOST_VOTE),
    "timer-twin": Scene("other-column", "A:1 B:2 A:1", None),
    "buffer-bug": Scene("buffer", "A:2 B:3 A:1", _LOST_VOTE),
    "buffer-twin": Scene("buffer", "A:1 B:2 A:1", None),
    "token-bug": Scene("login", "A:3 B:4 A:1", _LOST_VOTE),
    "token-twin": Scene("login", "A:2 B:3 A:1", None),
    "chance-bug": Scene("chance", "A:2 B:3 A:1", "serial:vote+vote:jobs"),
    "chance-twin": Scene("chance", "A:1 B:2 A:1", None),
    "cache-bug": Scene("cache", _LOST_UPDATE, "acknowledged:vote:polls:missing"),
    "cache-twin": Scene("cache", _LOST_UPDATE, None),
}
