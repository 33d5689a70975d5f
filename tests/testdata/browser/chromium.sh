# Runs Chromium in a new network namespace. Its only route leads to one address of the node whose namespace is $1.
set -eu
PATH=$PATH:/usr/sbin
ip link add eth0 type veth peer name browser netns "$1"
ip -n "$1" address add 192.0.2.0/31 dev browser
ip -n "$1" link set browser up
ip address add 192.0.2.1/31 dev eth0
# Chromium aborts its requests when a new address appears, as an IPv6 address does after a second.
ip link set eth0 addrgenmode none
ip link set eth0 up
ip link set lo up

# The browser trusts the cluster's CA as that of a user would.
mkdir -p .pki/nssdb
certutil -d sql:.pki/nssdb -N --empty-password
certutil -d sql:.pki/nssdb -A -t C,, -n minipod -i ca.crt

# Root cannot use the sandbox. The port for debuggers keeps the browser running after the page has loaded.
TMPDIR=$PWD exec chromium-headless-shell --no-sandbox --disable-gpu --disable-background-networking --no-proxy-server \
  --remote-debugging-port=0 --enable-logging=stderr --user-data-dir="$PWD/profile" \
  --host-resolver-rules='MAP *.home.internal 192.0.2.0, MAP * ~NOTFOUND' 'https://app.home.internal/album?a=1&b=2'
