"""Runs a version of a part of filebox: version.py web|backend VERSION. Each listens after 3 s, and passes its probe."""

import itertools
import sys
import time

START_S = 3
SLOW_S = 1

began = time.monotonic()
part, version = sys.argv[1:]
request_numbers = itertools.count()


def finish_start():
    time.sleep(max(0, began + START_S - time.monotonic()))


def application(request, start_response):
    # A gRPC channel does not survive a fork, so only gunicorn's worker may import this.
    import web

    if request["PATH_INFO"] != "/healthz":
        if version == "all_fail" or (version == "half_fail" and next(request_numbers) % 2):
            request["wsgi.input"].read()
            start_response("500 Internal Server Error", [])
            return []
        if version == "slow":
            time.sleep(SLOW_S)
    return web.application(request, start_response)


def run_web():
    from gunicorn.app.wsgiapp import run

    sys.argv = ["gunicorn", "--bind=127.0.0.1:8000", "--threads=8", "__main__"]
    finish_start()
    run()


def run_backend():
    import backend
    import grpc

    if version == "grpc_errors":
        backend.put = lambda _document, context: context.abort(grpc.StatusCode.INTERNAL, "a bad version")
    finish_start()
    backend.main()


{"web": run_web, "backend": run_backend}[part]()
