"""Talks in HTTP/1.1."""


def http(line, rest="\r\n"):
    return f"{line} HTTP/1.1\r\nHost: shop\r\n{rest}".encode()


def post(path, body, kind="application/json"):
    return http(f"POST {path}", f"Content-Type: {kind}\r\nContent-Length: {len(body)}\r\n\r\n{body}")


NO_CONTENT = b"HTTP/1.1 204 No Content\r\n\r\n"
TOO_IDLE = b"HTTP/1.1 408 Request Timeout\r\nContent-Length: 0\r\n\r\n"
TALKS = {
    "http": [
        (http("GET /v1/orders/17?token=swordfish"), NO_CONTENT, "GET /v1/orders/* -> 204"),
        (
            http("HEAD /tokens/swordfish"),
            b"HTTP/1.1 200 OK\r\nContent-Length: 9\r\n\r\n",
            "HEAD /tokens/* -> 200",
        ),
        (http("POST /pay", "Expect: 100-continue\r\nContent-Length: 2\r\n\r\n"), b"HTTP/1.1 100 Go\r\n\r\n"),
        (
            b"{}",
            b"HTTP/1.1 201 OK\r\nTransfer-Encoding: chunked\r\n\r\n1\r\nx\r\n0\r\n\r\n",
            "POST /pay -> 201",
        ),
        (
            http("GET /a") + http("GET http://a:swordfish@shop/b"),
            NO_CONTENT * 2,
            "GET /a -> 204",
            "GET /b -> 204",
        ),
        (b"", TOO_IDLE, "notice -> 408"),
    ],
    "http-operations": [
        (request, NO_CONTENT, f"{name} -> 204")
        for request, name in {
            http("POST /", "X-Amz-Target: DynamoDB_20120810.PutItem\r\n\r\n"): "POST / (PutItem)",
            post(
                "/graphql", '{"query": "mutation Pay($a: ID) {pay(a: $a)}"}'
            ): "POST /graphql (mutation Pay)",
            post(
                "/q", r'{"query": "# swordfish\n{me: user(a: \"swordfish\") {id}}"}'
            ): "POST /q (query user)",
            post("/q", '{"query": "query A {a} query B {b}", "operationName": "B"}'): "POST /q (query B)",
            post("/q", '{"operationName": "Cart", "extensions": {}}'): "POST /q (Cart)",
            post("/q", "mutation {pay}", "application/graphql"): "POST /q (mutation pay)",
            http("GET /graphql?query=%7Bcart%7D"): "GET /graphql (query cart)",
            post(
                "/", '{"params": ["swordfish"], "method": "eth_call", "jsonrpc": "2.0"}'
            ): "POST / (eth_call)",
            post(
                "/", '[{"jsonrpc": "2.0", "method": "b"}, {"jsonrpc": "2.0", "method": "a"}]'
            ): "POST / (a, b)",
            post("/search", '{"query": "query swordfish", "method": "swordfish"}'): "POST /search",
            post("/broken", '{"query'): "POST /broken",
        }.items()
    ],
}
HUGE = [
    [(post("/", "").replace(b": 0", b": 999999999"), b"")],
    [(http("PUT /", "Content-Length: 999999999\r\n\r\n"), b"")],
    [(b"GET /", b"")],
    [(b"other", b"")],
]
