"""A column with an unknown name never changes a verdict silently."""

import pytest

import crosswind

# The read returns the value of a write that has failed.
ROWS = "1,write,x,1,0,10,ok\n1,write,x,2,20,40,fail\n2,read,x,2,50,60,ok\n"


def judged(tmp_path, key="key", status="status", rows=ROWS):
    path = tmp_path / "history.csv"
    path.write_text(f"client,op,{key},value,start,end,{status}\n{rows}")
    return crosswind.judge(crosswind.read_history(path), "register")


def test_known_columns_give_the_violation_and_no_warning_about_fields(tmp_path):
    verdict = judged(tmp_path)
    assert verdict.valid is crosswind.Validity.NO
    assert "was not read" not in str(verdict.warnings)


@pytest.mark.parametrize("name", ["staus", "State"])
def test_outcomes_under_an_unknown_name_are_refused(tmp_path, name):
    with pytest.raises(crosswind.HistoryError, match=f"{name}.* rename it to `status`"):
        judged(tmp_path, status=name)


def test_a_pass_names_a_column_that_may_hold_other_words_for_outcomes(tmp_path):
    verdict = judged(tmp_path, status="code", rows=ROWS.replace("ok", "200").replace("fail", "409"))
    assert "`code` was not read: if it holds the status" in str(verdict.warnings)


def test_a_violation_names_a_column_that_may_hold_the_keys(tmp_path):
    assert "`kye` was not read: if it holds the key" in str(judged(tmp_path, key="kye").warnings)


def test_a_log_level_is_not_refused_as_an_outcome(tmp_path):
    verdict = judged(tmp_path, status="level", rows=ROWS.replace("ok", "info").replace("fail", "info"))
    assert verdict.valid is crosswind.Validity.YES
