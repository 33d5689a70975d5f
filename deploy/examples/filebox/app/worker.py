"""The worker: counts the words of each new document. The rows without a count are its queue."""

import logging
import signal
import time

import psycopg2

import storage

POLL_INTERVAL_S = 0.2


def is_stopping():
    return signal.SIGTERM in signal.sigpending()


def count_pending():
    for name, sha256 in storage.query("SELECT name, sha256 FROM documents WHERE words IS NULL"):
        if is_stopping():
            return
        try:
            words = len((storage.UPLOADS / sha256).read_bytes().split())
        except OSError as error:
            logging.error("read %s: %s", name, error)
            continue
        storage.query("UPDATE documents SET words = %s WHERE name = %s AND sha256 = %s", words, name, sha256)


def main():
    # A blocked signal stays pending, so the worker stops between two documents.
    signal.pthread_sigmask(signal.SIG_BLOCK, {signal.SIGTERM})
    while not is_stopping():
        try:
            count_pending()
        except psycopg2.Error as error:
            logging.error("query the database: %s", error)
        time.sleep(POLL_INTERVAL_S)


if __name__ == "__main__":
    main()
