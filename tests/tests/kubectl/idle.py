"""Runs a command while connections to a server are open and silent. usage: idle.py COUNT URL COMMAND..."""

import resource
import socket
import subprocess
import sys
import urllib.parse

_, most = resource.getrlimit(resource.RLIMIT_NOFILE)
resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
url = urllib.parse.urlparse(sys.argv[2])
connections = [socket.create_connection((url.hostname, url.port)) for _ in range(int(sys.argv[1]))]
sys.exit(subprocess.call(sys.argv[3:]))
