#!/bin/sh
# The start page. It reaches the database by the name of its service.
count=$(printf 'INCR visits\r\nQUIT\r\n' | nc -w 2 db 6379 | head -n 1 | tr -cd 0-9)
[ -n "$count" ] || printf 'Status: 503 No database\r\n'
printf 'Content-Type: text/plain\r\n\r\n'
echo "Hello, visitor $count"
