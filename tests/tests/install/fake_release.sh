#!/bin/bash
# usage: fake_release.sh VERSION [KEY]
#
# Writes a tiny release to /www/VERSION in the sandbox, signed with KEY.key. Its minictl appends its version and
# arguments to the file `calls`, and exits with the code in the file `exit-SUBCOMMAND`, if there is one.
set -euo pipefail
version=$1 key=${2:-}
name=minipod_${version}_$(dpkg --print-architecture)
tree=$(mktemp -d)/$name
mkdir -p "$tree"/{bin,lib/systemd,share/minipod} "/www/$version"

{ echo '#!/bin/sh' && echo "version=$version" && cat <<'END'; } >"$tree/bin/minictl"
[ "$1" = version ] || echo "$version: $*" | sed 's,/opt/minipod/install\.[^ ]*,TREE,' >>/run/test/calls
[ ! -e "/run/test/exit-$1" ] || exit "$(cat "/run/test/exit-$1")"
if [ "$1 $2" = "switch-release install" ]; then
    mkdir -p /opt/minipod/releases
    cp -aT "$3" "/opt/minipod/releases/$version"
    ln -sfn "releases/$version" /opt/minipod/current
    ln -sf /opt/minipod/current/bin/minictl /usr/local/bin/minictl
fi
END
chmod +x "$tree/bin/minictl"
touch "$tree/share/minipod/files"

cd "/www/$version"
tar -czf "$name.tar.gz" -C "$tree/.." "$name"
{
    printf '# version %s\n# levels 1 1\n' "$version"
    sha256sum "$name.tar.gz"
} >SHA256SUMS

cp /run/test/install.sh .
if [ -n "$key" ]; then
    openssl pkeyutl -sign -rawin -inkey "/run/test/$key.key" -in SHA256SUMS -out SHA256SUMS.sig
    sed -i "s,^embedded_url='',embedded_url='https://localhost/$version',
            s,^embedded_key='',embedded_key='$(sed -n 2p "/run/test/$key.pem")'," install.sh
fi
