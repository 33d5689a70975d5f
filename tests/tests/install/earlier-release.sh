#!/bin/bash
# Packs the binaries in the directory $2 as the release of commit $1 did, into the working directory. That commit's
# install.sh, package scripts and units come from the checkout $3.
set -euo pipefail

name=minipod_0.1.2_$(dpkg --print-architecture)
mkdir -p source package/DEBIAN "$name"/{bin,lib/systemd/system,share/minipod}
git -C "$3" archive "$1" deploy/package deploy/systemd | tar -x -C source

for program in minipod minipod-podshim minipod-pause; do objcopy --strip-all "$2/$program" "$name/bin/$program"; done
for link in minictl minipod-{apiserver,scheduler,nodeagent,store}; do ln -s minipod "$name/bin/$link"; done
cp source/deploy/systemd/* "$name/lib/systemd/system"

cp -al "$name" package/usr
sed -i s,/usr/local/bin,/usr/bin, package/usr/lib/systemd/system/*
cp source/deploy/package/{postinst,prerm,postrm} package/DEBIAN
sed "s/@VERSION@/0.1.2/; s/@ARCHITECTURE@/${name##*_}/; s/@KIB@/1/" source/deploy/package/control >package/DEBIAN/control
chmod -R go-w package
dpkg-deb --root-owner-group -Znone --build package "$name.deb"

cp source/deploy/package/postinst "$name/share/minipod/restart-services"
: >"$name/share/minipod/files"
(cd "$name" && find . -depth -mindepth 2 -printf '%P\n' >share/minipod/files)
tar -cf - "$name" | gzip -1 >"$name.tar.gz"

cp source/deploy/package/install.sh .
rm -r source package "$name"
sha256sum minipod_* install.sh >SHA256SUMS
