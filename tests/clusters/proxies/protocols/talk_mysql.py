"""Talks with MySQL and MariaDB."""

DEPRECATE_EOF = 1 << 24
ATTRIBUTES = 1 << 27
IN_TRANSACTION = 1
MORE = 8
CURSOR = 0x40
COLUMN = b"\3def\0\0\0\1a\0"
ERROR = b"\xff\x26\x04#23000swordfish"


def packets(*payloads, first=1):
    return b"".join(
        len(it).to_bytes(3, "little") + bytes([at % 256]) + it for at, it in enumerate(payloads, first)
    )


def command(payload):
    return packets(payload, first=0)


def query(text):
    return command(b"\3" + text.encode())


def ok(rows=0, status=IN_TRANSACTION, mark=0):
    return bytes([mark, rows, 0]) + status.to_bytes(2, "little") + b"\0\0"


def eof(status=IN_TRANSACTION):
    return b"\xfe\0\0" + status.to_bytes(2, "little")


def prepared(number, columns, parameters):
    return bytes([0, number, 0, 0, 0, columns, 0, parameters, 0, 0, 0, 0])


def execute(number=1, bound=b"\1\xfd\0"):
    return command(b"\x17" + number.to_bytes(4, "little") + b"\0\1\0\0\0\0" + bound + b"\x09swordfish")


def login(capabilities=0, collation=0):
    greeting = b"\x0a8.4.0\0" + b"\1" * 12 + b"\0\xff\xff\x21\2\0\xff\xff\x15" + b"\0" * 10
    answer = (0x200 | capabilities).to_bytes(8, "little") + collation.to_bytes(24, "little")
    answer += b"root\0\x09swordfish"
    return [
        (b"", command(greeting), "greeting -> pushed"),
        (packets(answer), packets(b"\xfemysql_native_password\0salt", first=2)),
        (packets(b"swordfish", first=3), packets(ok(status=2), first=4), "login -> ok"),
    ]


TALKS = {
    "mysql": [
        *login(),
        (query("SET NAMES utf8mb4"), packets(ok(status=0)), "SET -> ok"),
        (
            query("INSERT IGNORE `shop`.`orders` VALUES ('\\'; swordfish')"),
            packets(ok(1)),
            "INSERT shop.orders -> ok",
        ),
        (query('# swordfish\nUPDATE jobs SET a = "; swordfish"'), packets(ok()), "UPDATE jobs -> empty"),
        (query("COMMIT"), packets(ok(status=0)), "COMMIT of INSERT shop.orders -> ok"),
        (query("SELECT a FROM jobs"), packets(b"\1", COLUMN, eof(), eof()), "SELECT jobs -> empty"),
        (query("COMMIT"), packets(ok(status=0)), "COMMIT of nothing -> ok"),
        (
            query("SELECT a FROM jobs"),
            packets(b"\1", COLUMN, eof(), b"\0", b"\xfb", eof()),
            "SELECT jobs -> ok",
        ),
        (query("SELECT a FROM jobs"), packets(b"\1", COLUMN, eof(), b"\1a", ERROR), "SELECT jobs -> error"),
        (
            query("DELETE FROM a; REPLACE INTO b VALUES (1)") + command(b"\x0e"),
            packets(ok(status=MORE), b"\xff\xff\xffprogress", ok(1)) + packets(ok()),
            "DELETE a, REPLACE b -> ok",
            "ping -> ok",
        ),
        (command(b"\x16SELECT a FROM jobs WHERE b = ?"), b""),
        (
            execute(2**32 - 1),  # the statement before, with cached columns
            packets(prepared(1, 1, 1), COLUMN, eof(), COLUMN, eof())
            + packets(b"\1\0", eof(), b"\0\0", eof()),
            "prepare -> ok",
            "SELECT jobs -> ok",
        ),
        (command(b"\x18\1\0\0\0\0\0swordfish"), b"", "long data"),
        (execute(), packets(b"\1", COLUMN, eof(CURSOR)), "SELECT jobs -> ok"),
        (command(b"\x1c\1\0\0\0\1\0\0\0"), packets(eof()), "fetch of SELECT jobs -> empty"),
        (command(b"\x19\1\0\0\0"), b"", "close statement"),
        (execute(), packets(ERROR), "prepared statement -> error"),
        (query("LOAD DATA LOCAL INFILE 'swordfish' INTO TABLE t"), packets(b"\xfbswordfish")),
        (packets(b"\3a", b"\3b", b"", first=255), packets(ok(2)), "LOAD t -> ok"),
        (query("SET autocommit = 1"), packets(ok(status=2)), "COMMIT of LOAD t -> ok"),
        (command(b"\1"), b"", "quit"),
    ],
    "mysql-8": [
        *login(DEPRECATE_EOF | ATTRIBUTES),
        (query("\0\1SELECT a FROM jobs"), packets(b"\1", COLUMN, ok(mark=0xFE)), "SELECT jobs -> empty"),
        (
            command(b"\3\3\1\4\1\xfd\0\1a\3\0\1b\xfd\0\1c\x09swordfish1234CALL pay('swordfish')"),
            packets(b"\1", COLUMN, b"\1a", ok(status=MORE, mark=0xFE), ok()),
            "CALL pay -> ok",
        ),
        (command(b"\x16UPDATE t SET a = ?"), packets(prepared(1, 0, 1), COLUMN), "prepare -> ok"),
        (execute(), packets(ok(1)), "UPDATE t -> ok"),
        (command(b"\x1f"), packets(ok(status=2)), "reset connection -> ok"),
        (b"", packets(ERROR), "notice -> pushed"),
    ],
}
HUGE = [
    [*login(), (b"\xff\xff\xff\0\3INSERT INTO t VALUES ('", b"")],
    [*login(), (query("SELECT a FROM t"), packets(b"\1", COLUMN, eof()) + b"\xff\xff\xff\4\xfe")],
]
