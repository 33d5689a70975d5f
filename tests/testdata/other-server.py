"""Plays an API server of Kubernetes at 127.0.0.3:6443: answers each request of HTTP/2 with a version, and prints
whether the request had credentials. The arguments are the certificate and the key of a CA."""
import socket, ssl, sys

HEADERS, SETTINGS, DATA = 1, 4, 0
END_STREAM, END_HEADERS, ACK = 1, 4, 1
# The headers are compressed. The token of the test is so long that their size shows it.
TOKEN_BYTES = 2000


def frame(kind, flags, stream, payload=b""):
    return len(payload).to_bytes(3, "big") + bytes([kind, flags]) + stream + payload


def serve(client):
    incoming = client.makefile("rb")
    incoming.read(24)
    client.sendall(frame(SETTINGS, 0, bytes(4)))
    while len(head := incoming.read(9)) == 9:
        payload, stream = incoming.read(int.from_bytes(head[:3], "big")), head[5:]
        if head[3] == SETTINGS and not head[4] & ACK:
            client.sendall(frame(SETTINGS, ACK, stream))
        if head[3] == HEADERS:
            has_login = client.getpeercert(True) or len(payload) > TOKEN_BYTES
            print("request", "with credentials" if has_login else "without certificate and token", flush=True)
            status_200 = frame(HEADERS, END_HEADERS, stream, b"\x88")
            client.sendall(status_200 + frame(DATA, END_STREAM, stream, b'{"gitVersion": "v1.33.4"}'))


context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
context.load_cert_chain(sys.argv[1], sys.argv[2])
context.load_verify_locations(sys.argv[1])
context.verify_mode = ssl.CERT_OPTIONAL
context.set_alpn_protocols(["h2"])
listener = socket.create_server(("127.0.0.3", 6443))
print("listening", flush=True)
while True:
    try:
        serve(context.wrap_socket(listener.accept()[0], server_side=True))
    except OSError as error:
        print(error, file=sys.stderr)
