"""Talks in HTTP/1.1."""


def http(line, rest="\r\n"):
    return f"{line} HTTP/1.1\r\nHost: shop\r\n{rest}".encode()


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
}
HUGE = [[(http("PUT /", "Content-Length: 999999999\r\n\r\n"), b"")], [(b"GET /", b"")], [(b"other", b"")]]
