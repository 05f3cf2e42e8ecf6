"""An error in a redirect, or in the body of a 200, is not the recorded success."""

from http.server import BaseHTTPRequestHandler, HTTPServer
from threading import Thread
from types import SimpleNamespace

import pytest

from crosswind.applications.appfile.replay import Request, replay
from crosswind.applications.judgement.actions import Answer

pytestmark = pytest.mark.slow

GRAPHQL_ERROR = '{"data": null, "errors": [{"message": "no"}]}'
RPC_ERROR = '{"jsonrpc": "2.0", "id": 1, "error": {"code": -32000}}'
RPC_RESULT = '{"jsonrpc": "2.0", "id": 1, "result": 7}'


class Echo(BaseHTTPRequestHandler):
    """Redirects to a body that is a path, and returns any other."""

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"]))
        self.send_response(302 if body.startswith(b"/") else 200)
        self.send_header("Location", body.decode())
        self.end_headers()
        self.wfile.write(body)


def reply_with(text, recorded_status):
    with HTTPServer(("127.0.0.1", 0), Echo) as server:
        Thread(target=server.handle_request, daemon=True).start()
        app = SimpleNamespace(address=lambda *_: SimpleNamespace(host="127.0.0.1", port=server.server_port))
        return replay(Request("api", "POST", "/", (), text.encode()), recorded_status, 60, app)


@pytest.mark.parametrize(
    ("recorded", "replayed", "answer"),
    [
        ("/back?code=1", "/back?state=1&error=server_error", Answer.ERROR),
        ("/back", "/back#error=denied", Answer.ERROR),
        ("/login", "/login?error", Answer.ERROR),
        ("/back?error=", "/back?error=busy", Answer.ERROR),
        ("/back?code=1", "/back?code=2&error=0&errand=error", Answer.SUCCESS),
        ("/back?error=a", "/back?error=a", Answer.SUCCESS),
        ("/back?error=a", "/back", Answer.SUCCESS),
        ('{"data": 1}', GRAPHQL_ERROR, Answer.ERROR),
        ('{"data": 1}', '{"data": 1, "errors": []}', Answer.SUCCESS),
        (GRAPHQL_ERROR, GRAPHQL_ERROR, Answer.SUCCESS),
        (RPC_RESULT, RPC_ERROR, Answer.ERROR),
        (f"[{RPC_RESULT}]", f"[{RPC_RESULT}, {RPC_ERROR}]", Answer.ERROR),
        (RPC_RESULT, '{"id": 1, "result": 7, "error": null}', Answer.SUCCESS),
        ('{"job": 1}', '{"job": 1, "error": "of its last run", "errors": [1]}', Answer.SUCCESS),
    ],
)
def test_only_an_error_that_the_recording_lacks_is_a_failure(recorded, replayed, answer):
    recorded_status = reply_with(recorded, "200").status
    assert reply_with(replayed, recorded_status).answer is answer
