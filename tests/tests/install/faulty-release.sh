#!/bin/bash
# Changes the release in the working directory so that a test can make it fail: if a machine has the file
# /etc/fault-DAEMON, the daemon runs that as a script first. It still passes its preflight check. $1 is the signing key.
set -euo pipefail

archive=$(ls minipod_*.tar.gz)
tree=${archive%.tar.gz}
tar -xzf "$archive"

for daemon in apiserver nodeagent; do
    rm "$tree/bin/minipod-$daemon"
    cat >"$tree/bin/minipod-$daemon" <<END
#!/bin/bash
[[ " \$* " == *" --check "* ]] || [ ! -e /etc/fault-$daemon ] || . /etc/fault-$daemon
exec -a minipod-$daemon "\$(dirname "\$(readlink -f "\$0")")/minipod" "\$@"
END
    chmod 755 "$tree/bin/minipod-$daemon"
done

tar -cf - "$tree" | gzip -1 >"$archive"
sed -i "/  $archive\$/d" SHA256SUMS
sha256sum "$archive" >>SHA256SUMS
openssl pkeyutl -sign -rawin -inkey "$1" -in SHA256SUMS -out SHA256SUMS.sig
rm -r "$tree"
