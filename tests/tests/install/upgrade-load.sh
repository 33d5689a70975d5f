#!/bin/bash
# Writes objects and sends requests to the Service `web`, for as long as it runs. Each acknowledged write is noted in
# the file `acknowledged`, and each request in `requests`. With --once, it only prints the outcome of one request.
address=$(minictl get service web -o 'jsonpath={.spec.clusterIP}')

request() {
    if timeout 10 bash -c "exec 3<>/dev/tcp/$address/80; printf 'GET / HTTP/1.0\r\n\r\n' >&3; grep -q welcome <&3"; then
        echo served
    else
        echo "failed at $(date +%T)"
    fi
}

if [ "${1:-}" = --once ]; then
    request
    exit
fi

while true; do
    request >>requests
    sleep 0.2
done &

for ((number = 0; ; number++)); do
    minictl create configmap "write-$number" >/dev/null && echo "write-$number" >>acknowledged
    sleep 0.5
done
