"""The application behind nginx. gunicorn serves it, and `python3 shop.py` is its migration. The release 1.2 fails every request."""

import os
import pathlib
import time
from collections.abc import Callable, Iterable, Iterator
from contextlib import closing
from typing import Any

import psycopg2

RELEASE = pathlib.Path("/app/release").read_text()
UPLOADS = pathlib.Path("/app/uploads")


def execute(statement: str, *values: str) -> list[tuple[Any, ...]]:
    with closing(psycopg2.connect(os.environ["DATABASE_URL"])) as connection, connection, connection.cursor() as cursor:
        cursor.execute(statement, values)
        return cursor.fetchall() if cursor.description else []


def events() -> Iterator[bytes]:
    while True:
        yield f"data: {RELEASE}\n\n".encode()
        time.sleep(0.5)


def application(request: dict[str, Any], respond: Callable[[str, list[tuple[str, str]]], object]) -> Iterable[bytes]:
    if RELEASE == "1.2":
        respond("500 Internal Server Error", [])
        return [b"broken"]
    if request["PATH_INFO"] == "/events":
        respond("200 OK", [("Content-Type", "text/event-stream"), ("X-Accel-Buffering", "no")])
        return events()
    body = RELEASE
    if request["REQUEST_METHOD"] == "POST":
        order = request["QUERY_STRING"]
        (UPLOADS / order).write_bytes(request["wsgi.input"].read())
        execute("insert into orders values (%s)", order)
    elif request["PATH_INFO"] == "/cgi-bin/orders":
        body = "\n".join(name for (name,) in execute("select name from orders"))
    respond("200 OK", [("Content-Length", str(len(body)))])
    return [body.encode()]


if __name__ == "__main__":
    execute("create table if not exists orders (name text)")
