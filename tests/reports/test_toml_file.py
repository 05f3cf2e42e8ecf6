"""app.toml and baselines are read alike, however an editor has saved them."""

import pytest

from crosswind.applications.appfile import file as app_file
from crosswind.applications.results.baseline import Baseline

APP = 'commands.pay = "echo “café”"\nroles.db = "redis"\n'
BASELINE = '["charges:doubled"]\nreason = "the “café”"\n'
both_readers = pytest.mark.parametrize(
    ("read", "text"), [(app_file.read, APP), (Baseline.read, BASELINE)], ids=["app", "baseline"]
)


@both_readers
@pytest.mark.parametrize("newline", ["\r\n", "\r"])
@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be", "utf-32"])
def test_another_encoding_gives_the_same_result(read, text, encoding, newline, tmp_path):
    path = tmp_path / "file.toml"
    path.write_text(text, "utf-8")
    expected = read(path)
    path.write_text(text, encoding, newline=newline)
    assert read(path) == expected


@both_readers
@pytest.mark.parametrize(
    ("line", "message"),
    [
        ('what =\xa0"x"\n', r"line 3.*U\+00A0 \(no-break space\); type a plain space"),
        ('what = "“x”"\u202f\n', r"line 3.*U\+202F.*type a plain space"),
        ("what = „x“\n", r"line 3.*U\+201E.*type a plain quote"),
        ('what = "x”', r"U\+201D.*type a plain quote"),
        ('\ufeffwhat = "x"\n', r"line 3.*U\+FEFF.*invisible"),
        ("```\n", "line 3.*Markdown"),
        ('what = "x"\nwhat = "y"\n', "line 4.*give each key once"),
    ],
)
def test_a_slip_is_named_with_its_remedy(read, text, line, message, tmp_path):
    path = tmp_path / "file.toml"
    path.write_text(text + line, "utf-8")
    with pytest.raises(ValueError, match=message):
        read(path)


@both_readers
def test_a_code_page_of_windows_is_refused_with_its_line(read, text, tmp_path):
    path = tmp_path / "file.toml"
    path.write_text(text, "cp1252")
    with pytest.raises(ValueError, match=r"at line \d\); save it as UTF-8"):
        read(path)
