"""Talks with PostgreSQL."""


def pg(kind, body=""):
    return kind.encode() + (len(body) + 4).to_bytes(4) + body.encode("latin-1")


def done(tag, state="T"):
    return pg("C", tag + "\0") + pg("Z", state)


def execute(statement):
    return pg("B", f"\0{statement}\0" + "\0" * 6) + pg("E", "\0" * 5)


SSL = b"\0\0\0\x08\x04\xd2\x16\x2f"
STARTUP = b"\0\0\0\x10\0\3\0\0user\0a\0\0"
TALKS = {
    "postgres": [
        (SSL, b"N", "encryption -> ok"),
        (STARTUP, pg("R", "\0\0\0\3")),
        (pg("p", "swordfish\0"), pg("R", "\0" * 4) + pg("Z", "I"), "startup -> ok"),
        (pg("P", "take\0UPDATE jobs SET taken = 1\0\0\0") + pg("S"), pg("1") + pg("Z", "I"), "prepare -> ok"),
        (pg("Q", "begin\0"), done("BEGIN"), "BEGIN -> ok"),
        (execute("take") + pg("S"), done("UPDATE 10"), "UPDATE jobs -> ok"),
        (pg("Q", "DELETE FROM locks\0"), done("DELETE 0"), "DELETE locks -> empty"),
        (pg("Q", "COMMIT\0"), done("COMMIT", "I"), "COMMIT of UPDATE jobs -> ok"),
        (execute("take") + pg("S"), done("UPDATE 0"), "UPDATE jobs -> empty"),
        (pg("Q", "COMMIT\0"), done("COMMIT", "I"), "COMMIT of nothing -> ok"),
        (b"", pg("A", "\0\0\0\1jobs\0\0"), "notification -> pushed"),
        (pg("Q", "SELECT job()\0"), pg("D", "\0\1" + "\xff" * 4) + done("SELECT 1"), "SELECT job -> empty"),
        (pg("P", "\0COPY t FROM STDIN\0\0\0") + execute("") + pg("S"), pg("G", "\0\0\0")),
        (pg("d", "1\n") + pg("c") + pg("S"), done("COPY 1"), "COPY t -> ok"),
        (execute("take") + pg("H"), pg("C", "UPDATE 1\0"), "UPDATE jobs -> ok"),
        (execute("take") + pg("H"), pg("C", "UPDATE 0\0"), "UPDATE jobs -> empty"),
        (pg("S"), pg("Z", "I"), "sync -> ok"),
        ((execute("take") + pg("H")) * 2 + pg("S"), pg("E", "\0") + pg("Z", "I"), "UPDATE jobs -> error"),
        (pg("Q", "ALTER ROLE a PASSWORD 'swordfish'\0"), pg("E", "\0") + pg("Z", "I"), "ALTER -> error"),
    ],
}
HUGE = [[(STARTUP + b"Q\x7f\0\0\0", b"")]]
