"""Dumps of other servers, loaded into real ones."""

import gzip
import subprocess
from contextlib import contextmanager

import psycopg
import pymysql
import pytest

import crosswind
from crosswind.applications.appfile.dump_files import BadDump, Script, database_of
from crosswind.applications.appfile.dumps import store
from crosswind.applications.appfile.file import StoreRole
from crosswind.clusters.errors import ClusterError
from tests.systems.protocols.test_bugs_by_name import installed

POSTGRES = r"""-- PostgreSQL database dump
SET transaction_timeout = 0;
DROP DATABASE live;
CREATE DATABASE live WITH TEMPLATE = template0 ENCODING = 'UTF8' LOCALE = 'xx_XX.utf8';
\connect live
CREATE TABLE public.notes (text text);
ALTER TABLE public.notes OWNER TO "The App";
COPY public.notes (text) FROM stdin;
GRANT Ä,MAINTAIN
\.
CREATE POLICY readers ON public.notes TO ann, bob USING (true);
GRANT SELECT,MAINTAIN ON TABLE public.notes TO ann;
-- PostgreSQL database dump complete
"""
MYSQL = r"""/*M!999999\- enable the sandbox mode */
-- MySQL dump 10.13
SET @@GLOBAL.GTID_PURGED=/*!80000 '+'*/ 'a:1-5,
b:1-2';
CREATE DATABASE /*!32312 IF NOT EXISTS*/ `live` /*!40100 DEFAULT CHARACTER SET utf8mb4 COLLATE utf8mb4_0900_ai_ci */;
USE `live`;
CREATE TABLE `notes` (`text` text) COLLATE=utf8mb4_uca1400_ai_ci;
INSERT INTO `notes` VALUES ('Ä DEFINER=`a`@`b`');
/*!50001 CREATE */ /*!50013 DEFINER=`gone`@`%` SQL SECURITY DEFINER */ /*!50001 VIEW `seen` AS select * from notes */;
-- Dump completed
"""


@contextmanager
def loaded(kind, dump, content):
    dump.write_bytes(content)
    role = store("db", StoreRole(kind, dump, "shop", "app", "it's"), dump.parent)
    with crosswind.start(db=installed(role, "postgresql" if kind == "postgres" else "mariadb")) as app:
        yield role, app.address("db", direct=True)


@pytest.mark.parametrize("text", [POSTGRES, MYSQL])
def test_a_dump_names_its_database_and_is_refused_wherever_it_is_cut(text, tmp_path):
    (tmp_path / "dump").write_text(text)
    assert database_of(tmp_path / "dump") == "live"
    lines = text.encode().splitlines(keepends=True)
    for end in (0, *range(2, len(lines))):
        with pytest.raises(BadDump, match=r"cut off|empty"):
            list(Script().postgres(lines[:end]))


def test_a_second_database_is_not_the_dump_s_own_and_comments_are_not_needed(tmp_path):
    (tmp_path / "dump").write_text("CREATE DATABASE other;\nCREATE TABLE t (n int);\n")
    assert database_of(tmp_path / "dump") == ""
    with pytest.raises(BadDump, match="cut off"):
        list(Script().mysql([b"LOCK TABLES `t` WRITE;\n", b"INSERT INTO `t` VALUES (1)"], (), ("", "")))


def test_a_text_of_several_lines_is_not_taken_for_sql():
    lines = [b"INSERT INTO public.t VALUES ('it''s\n", b"CREATE DATABASE a;\n", b"');\n"]
    assert list(Script().postgres(lines)) == lines


@pytest.mark.slow
@pytest.mark.systems
def test_a_dump_of_postgres_loads_as_text_and_as_an_archive(tmp_path, capsys):
    content = POSTGRES.encode()
    for _ in range(2):
        with loaded("postgres", tmp_path / "dump", content) as (role, at):
            url = f"postgresql://app@{at}/shop"
            with psycopg.connect(url, user="ann") as db:
                found = db.execute("select lower(text), roles from notes, pg_policies").fetchall()
            assert found == [("grant ä,maintain", ["ann", "bob"])]
            content = gzip.compress(subprocess.check_output([role._initdb.with_name("pg_dump"), "-Fc", url]))
    notes = capsys.readouterr().err
    assert "default locale" in notes
    assert "The App (superuser)" in notes


@pytest.mark.slow
@pytest.mark.systems
def test_a_dump_of_mysql_or_mariadb_loads_on_either(tmp_path, capsys):
    with loaded("mysql", tmp_path / "dump", MYSQL.encode()) as (_, at):
        with (
            pymysql.connect(host=at.host, port=at.port, user="app", password="it's", database="shop") as db,
            db.cursor() as cursor,
        ):
            cursor.execute("select * from seen")
            assert cursor.fetchall() == (("Ä DEFINER=`a`@`b`",),)
        assert "DEFINER" in capsys.readouterr().err


@pytest.mark.slow
@pytest.mark.systems
@pytest.mark.parametrize(
    ("content", "reason"),
    [
        (gzip.compress(POSTGRES.encode(), mtime=0)[:-20], "ended before"),
        (b"PGDMP\1", "if it is whole"),
        (b"CREATE TABLE t (a nothing);", 'type "nothing" does not exist'),
    ],
    ids=["gzip", "archive", "statement"],
)
def test_a_bad_dump_is_refused(content, reason, tmp_path):
    with pytest.raises(ClusterError, match=reason), loaded("postgres", tmp_path / "dump", content):
        pass
