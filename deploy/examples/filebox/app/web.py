"""The web front end: a WSGI application that translates HTTP requests into calls to the back end. It keeps no data."""

import os
import re

import grpc

from filebox_pb2 import Document, Empty, Listing, Name

TIMEOUT_S = 30
DOCUMENT_PATH = re.compile(r"/documents/([\w.-]{1,200})", re.ASCII)
STATUSES = {grpc.StatusCode.NOT_FOUND: "404 Not Found", grpc.StatusCode.ALREADY_EXISTS: "409 Conflict"}

# By default, gRPC waits up to two minutes before it reconnects, and 30 s before it resolves the name again. It then
# needs up to 5 s to notice the new connection.
os.environ["GRPC_CLIENT_CHANNEL_BACKUP_POLL_INTERVAL_MS"] = "100"
channel = grpc.insecure_channel(
    os.environ.get("BACKEND", "backend:50051"),
    options=[
        ("grpc.initial_reconnect_backoff_ms", 100),
        ("grpc.max_reconnect_backoff_ms", 250),
        ("grpc.dns_min_time_between_resolutions_ms", 1000),
    ],
)
put = channel.unary_unary("/filebox.Documents/Put", Document.SerializeToString, Empty.FromString)
get = channel.unary_unary("/filebox.Documents/Get", Name.SerializeToString, Document.FromString)
list_newest = channel.unary_unary("/filebox.Documents/List", Empty.SerializeToString, Listing.FromString)


def application(request, start_response):
    try:
        status, body = respond(request)
    except grpc.RpcError as error:
        # After a 503, an upload may or may not be stored. The client can safely repeat it.
        status = STATUSES.get(error.code(), "503 Service Unavailable")
        body = f"{error.details()}\n".encode()

    start_response(status, [("Content-Type", "text/plain; charset=utf-8"), ("Content-Length", str(len(body)))])
    return [body]


def respond(request):
    method = request["REQUEST_METHOD"]
    path = request["PATH_INFO"]
    document = DOCUMENT_PATH.fullmatch(path)

    if method == "PUT" and document:
        content = request["wsgi.input"].read()
        if len(content) != int(request.get("CONTENT_LENGTH", 0)):
            return "400 Bad Request", b"the upload is incomplete\n"
        put(Document(name=document[1], content=content), timeout=TIMEOUT_S)
        return "201 Created", b"stored\n"
    if method == "GET" and document:
        return "200 OK", get(Name(name=document[1]), timeout=TIMEOUT_S).content
    if method == "GET" and path == "/":
        return "200 OK", "".join(map(describe, list_newest(Empty(), timeout=TIMEOUT_S).entries)).encode()
    if method == "GET" and path == "/healthz":
        return "200 OK", b"ok\n"
    return "404 Not Found", b"use GET /, GET /documents/NAME or PUT /documents/NAME\n"


def describe(entry):
    words = f"{entry.words} words" if entry.HasField("words") else "not counted yet"
    return f"{entry.name}: {words}\n"
