from io import StringIO

from crosswind.harness.status_line import CLEAR, StatusLine


def test_a_text_is_cut_to_the_width_and_cleared_once(monkeypatch):
    monkeypatch.setenv("COLUMNS", "6")
    stream = StringIO()
    line = StatusLine(stream, is_on=True)
    line.show("0123456789")
    assert line.clear()
    assert not line.clear()
    assert stream.getvalue() == f"{CLEAR}01234{CLEAR}"


def test_nothing_is_written_while_it_is_off():
    stream = StringIO()
    line = StatusLine(stream, is_on=False)
    line.show("text")
    assert not line.clear()
    assert stream.getvalue() == ""


def test_after_the_cursor_the_line_s_beginning_stays():
    stream = StringIO()
    StatusLine(stream, is_on=True, after_cursor=True).show("text")
    assert "text" in stream.getvalue()
    assert "\r" not in stream.getvalue()
