"""Runs Debian's aiosmtpd on loopback, with cert.pem and key.pem from the working directory. It cannot relay.

Prints its ports, and then each accepted message, as lines of JSON. Exits when its standard input closes.
"""

import asyncio
import email
import email.policy
import json
import logging
import ssl
import sys

from aiosmtpd.smtp import SMTP, AuthResult

logins_without_tls = 0


def authenticate(server, session, envelope, mechanism, credentials):
    global logins_without_tls
    if server.transport.get_extra_info("ssl_object") is None:
        logins_without_tls += 1
    is_known = (credentials.login, credentials.password) == (b"me@example.test", b"hidden p@ss")
    return AuthResult(success=is_known, handled=False)


class Handler:
    async def handle_RCPT(self, server, session, envelope, address, options):
        if not session.authenticated:
            return "530 Authentication required"
        if not address.endswith("@example.test"):
            return "550 Relaying denied"
        envelope.rcpt_tos.append(address)
        return "250 OK"

    async def handle_DATA(self, server, session, envelope):
        message = email.message_from_bytes(envelope.content, policy=email.policy.default)
        received = {
            "from": envelope.mail_from,
            "to": envelope.rcpt_tos,
            "subject": message["Subject"],
            "text": message.get_content(),
            "logins_without_tls": logins_without_tls,
        }
        print(json.dumps(received), flush=True)
        return "250 OK"


async def listen(starttls=None, implicit=None):
    # The server offers AUTH without TLS, so that a careless client would reveal its password.
    def session():
        return SMTP(
            Handler(), hostname="localhost", tls_context=starttls, authenticator=authenticate, auth_require_tls=False
        )

    server = await asyncio.get_running_loop().create_server(session, "127.0.0.1", 0, ssl=implicit)
    return server.sockets[0].getsockname()[1]


async def main():
    # The tests cause failed handshakes on purpose.
    logging.disable()
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain("cert.pem", "key.pem")
    ports = {"starttls": await listen(starttls=tls), "implicit": await listen(implicit=tls), "plain": await listen()}
    print(json.dumps(ports), flush=True)
    await asyncio.to_thread(sys.stdin.read)


asyncio.run(main())
