"""The app's data: a row for each document in PostgreSQL, and its content in a file that is named after its SHA-256."""

import hashlib
import os
import tempfile
import threading
from pathlib import Path

import psycopg2

UPLOADS = Path("/uploads")

_thread = threading.local()


def save_file(content):
    """Stores a file and returns its name. After a crash, the file is either complete or absent."""
    sha256 = hashlib.sha256(content).hexdigest()
    descriptor, draft = tempfile.mkstemp(dir=UPLOADS, prefix=".draft-")
    try:
        with open(descriptor, "wb") as file:
            file.write(content)
            file.flush()
            os.fsync(file.fileno())
        os.rename(draft, UPLOADS / sha256)
    except OSError:
        os.unlink(draft)
        raise

    # The new name is durable only once its directory is.
    directory = os.open(UPLOADS, os.O_RDONLY)
    try:
        os.fsync(directory)
    finally:
        os.close(directory)
    return sha256


def connect():
    """Connects to the server in PGHOST. The timeouts detect a server that vanished without closing the connection."""
    connection = psycopg2.connect(user="postgres", connect_timeout=10, tcp_user_timeout=10_000, keepalives_idle=5)
    connection.autocommit = True
    return connection


def query(statement, *parameters):
    """Commits one statement and returns its rows. It may run twice, so it must be idempotent."""
    try:
        return _execute(statement, parameters)
    except psycopg2.Error:
        # After a restart of the server, only the next statement reveals that the connection is broken.
        return _execute(statement, parameters)


def _execute(statement, parameters):
    if not hasattr(_thread, "connection") or _thread.connection.closed:
        _thread.connection = connect()
    with _thread.connection.cursor() as cursor:
        cursor.execute(statement, parameters)
        return cursor.fetchall() if cursor.description else []
