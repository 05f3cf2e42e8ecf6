"""A stack trace in a file is no row, and the lines around it still are."""

import pytest

from crosswind.applications.stores.file_rows import of_file
from crosswind.applications.stores.tracebacks import without_new_traces

PYTHON = 'Traceback (most recent call last):\n  File "a.py", line 1, in pay\n    run()\nOSError: gone\n'
TRACES = {
    "python": f"ERROR:root:pay\n{PYTHON}\nThe above exception was the direct cause of this:\n\n{PYTHON}",
    "node": "Error: gone\n    at pay (/a.js:1:2)\n    at async /b.js:3:4 {\n  code: 'X'\n}\n",
    "jvm": "1 ERROR pay\n\njava.io.IOException: gone\n\tat a.B.pay(B.java:1)\nCaused by: x\n\t... 3 more\n",
    "ruby": "a.rb:1:in `pay': gone (IOError)\n\tfrom a.rb:2:in `<main>'\n",
    "php": "PHP Fatal error: gone\nStack trace:\n#0 /a.php(1): pay()\n#1 {main}\n  thrown in /a.php on line 1\n",
    "go": "http: panic serving\ngoroutine 7 [running]:\nmain.pay()\n\t/a.go:1 +0x1d\n",
    "json": '{"level": "error", "stack": "Error: gone\\n    at pay (/a.js:1:2)"}\n',
}


def added_lines(old_text, new_text):
    old = {"text": old_text} if old_text else None
    judged = without_new_traces(old, {"text": new_text})
    return [change.new["line"] for change in of_file("journal", "", old, judged)]


@pytest.mark.parametrize("trace", TRACES.values(), ids=TRACES)
def test_a_trace_is_no_row_but_a_doubled_line_beside_it_is(trace):
    assert added_lines("", trace) == []
    assert added_lines("start\n", f"start\npaid 7\n{trace}paid 7\n") == ["paid 7", "paid 7"]


def test_lines_without_frames_stay():
    assert added_lines("", "ERROR in order 7\n  at noon\n") == ["ERROR in order 7", "  at noon"]
