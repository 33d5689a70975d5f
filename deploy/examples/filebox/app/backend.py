"""The back end: serves filebox.proto over gRPC. It is the only part that writes files."""

import signal
from concurrent.futures import ThreadPoolExecutor

import grpc

import storage
from filebox_pb2 import Document, Empty, Listing, Name

# Less than the 10 s that Docker waits before it kills a container.
GRACE_S = 8

# Returns the hash that the name has afterwards, whether or not the row is new.
INSERT = """INSERT INTO documents (name, sha256) VALUES (%s, %s)
            ON CONFLICT (name) DO UPDATE SET name = excluded.name RETURNING sha256"""


def put(document, context):
    # The file is durable before its row exists, and never changes. So a crash, or a backup of both volumes from one
    # instant, can leave a file without a row, but never a row without its file.
    sha256 = storage.save_file(document.content)
    [(stored,)] = storage.query(INSERT, document.name, sha256)
    if stored != sha256:
        context.abort(grpc.StatusCode.ALREADY_EXISTS, f"{document.name} exists with other content")
    return Empty()


def get(request, context):
    rows = storage.query("SELECT sha256 FROM documents WHERE name = %s", request.name)
    if not rows:
        context.abort(grpc.StatusCode.NOT_FOUND, f"{request.name} does not exist")
    [(sha256,)] = rows
    return Document(name=request.name, content=(storage.UPLOADS / sha256).read_bytes())


def list_newest(_request, _context):
    rows = storage.query("SELECT name, words FROM documents ORDER BY created DESC LIMIT 20")
    return Listing(entries=[Listing.Entry(name=name, words=words) for name, words in rows])


def main():
    # The server's threads inherit this mask, so the signal stays pending until sigwait takes it.
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})

    methods = {
        "Put": grpc.unary_unary_rpc_method_handler(put, Document.FromString, Empty.SerializeToString),
        "Get": grpc.unary_unary_rpc_method_handler(get, Name.FromString, Document.SerializeToString),
        "List": grpc.unary_unary_rpc_method_handler(list_newest, Empty.FromString, Listing.SerializeToString),
    }
    service = grpc.method_handlers_generic_handler("filebox.Documents", methods)
    server = grpc.server(ThreadPoolExecutor(max_workers=8), [service])
    server.add_insecure_port("0.0.0.0:50051")
    server.start()

    signal.sigwait({signal.SIGTERM})
    server.stop(GRACE_S).wait()


if __name__ == "__main__":
    main()
