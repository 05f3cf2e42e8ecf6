"""The text of a statement never has its values."""

import pytest

from crosswind.clusters.proxies.exchanges.sql import MYSQL, POSTGRES
from crosswind.clusters.proxies.exchanges.sql_text import without_values


@pytest.mark.parametrize(
    ("dialect", "query", "shown"),
    [
        (
            POSTGRES,
            "SELECT 1\n FROM t2 WHERE a = $1 AND b = 'it''s' LIMIT 1;",
            "SELECT 1 FROM t2 WHERE a = $1 AND b = ? LIMIT ?",
        ),
        (
            POSTGRES,
            r"""UPDATE "t" SET a = E'\'x', b = $q$'$q$, c = 1.5 -- x""",
            'UPDATE "t" SET a = ?, b = ?, c = ?',
        ),
        (
            POSTGRES,
            "DELETE /* a /* b */ c */ FROM t WHERE id IN (1, 2) /* cut",
            "DELETE FROM t WHERE id IN (…)",
        ),
        (POSTGRES, "INSERT INTO t VALUES (1, 'a'), (2, 'b'), (3, 'cut", "INSERT INTO t VALUES (?, ?), (?, ?"),
        (POSTGRES, f"SELECT {'t.column, ' * 9} id FROM t", "SELECT … FROM t"),
        (MYSQL, r"""UPDATE `t` SET a = "x", b = '\'y', c = 0xAB # z""", "UPDATE `t` SET a = ?, b = ?, c = ?"),
    ],
)
def test_values_and_comments_are_left_out(dialect, query, shown):
    assert without_values(query.encode(), dialect) == shown
