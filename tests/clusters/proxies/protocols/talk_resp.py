"""Talks with Redis."""


def command(text):
    words = text.encode().split()
    return b"*%d\r\n" % len(words) + b"".join(b"$%d\r\n%s\r\n" % (len(word), word) for word in words)


TALKS = {
    "resp2": [
        (command("AUTH swordfish"), b"+OK\r\n", "AUTH -> ok"),
        (command("brpop jobs 1"), b"*-1\r\n", "BRPOP -> empty"),
        (command("BRPOP message 1"), command("message x"), "BRPOP -> ok"),
        (command("GET a") + command("INCR b"), b"$-1\r\n-ERR no\r\n", "GET -> empty", "INCR -> error"),
        (command("MULTI"), b"+OK\r\n", "MULTI -> ok"),
        (command("INCR visits"), b"+QUEUED\r\n", "queued command -> ok"),
        (command("EXEC"), b"*1\r\n:1\r\n", "EXEC of INCR -> ok"),
        (command(f"EVALSHA {'a' * 40} 1 q fetch"), b"*0\r\n", "EVALSHA fetch -> empty"),
        (command(f"EVALSHA {'a' * 40} 1 q swordfish"), b":0\r\n", "EVALSHA aaaaaa -> 0"),
        (
            command(f"EVALSHA {'b' * 40} 3 bull:swordfish:wait bull:a:swordfish bull:a:active x"),
            b":1\r\n",
            "EVALSHA bbbbbb (bull: wait, active) -> ok",
        ),
        (command("EVAL swordfish 2 stock:swordfish swordfish"), b":1\r\n", "EVAL (stock:*) -> ok"),
        (command("EVAL redis.call('incr','swordfish') 0"), b":1\r\n", "EVAL (INCR) -> ok"),
        (command("EVAL --[[Refill]] 0"), b":1\r\n", "EVAL (Refill) -> ok"),
        (command("SUBSCRIBE a b"), command("subscribe a 1"), "SUBSCRIBE -> ok"),
        (command("PING"), command("subscribe b 2"), "notice -> pushed"),
        (b"", command("message a x") + command("pong x"), "message -> pushed", "PING -> ok"),
        (command("SUNSUBSCRIBE s"), command("sunsubscribe s 0"), "SUNSUBSCRIBE -> ok"),
        (b"", command("message a x"), "message -> pushed"),
        (command("SSUBSCRIBE s"), command("ssubscribe s 1"), "SSUBSCRIBE -> ok"),
        (command("UNSUBSCRIBE a"), command("unsubscribe a 0"), "UNSUBSCRIBE -> ok"),
        (b"", command("smessage s x"), "smessage -> pushed"),
    ],
    "resp3": [
        (command("HELLO 3 AUTH a swordfish"), b"%1\r\n+proto\r\n:3\r\n", "HELLO -> ok"),
        (command("GET a"), b">2\r\n+invalidate\r\n_\r\n_\r\n", "invalidate -> pushed", "GET -> empty"),
        (command("SMEMBERS a"), b"|1\r\n+ttl\r\n,1.5\r\n~0\r\n", "SMEMBERS -> empty"),
        (command("SUBSCRIBE a"), b">3\r\n+subscribe\r\n+a\r\n:1\r\n", "SUBSCRIBE -> ok"),
        (command("LRANGE a 0 1"), command("message x"), "LRANGE -> ok"),
    ],
}
HUGE = [[(b"*2\r\n$3\r\nGET\r\n$999999999\r\n", b"")], [(b"*1\r\n+", b"")], [(b"*1\r\n" * 5000, b"")]]
