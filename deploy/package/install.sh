#!/bin/sh
# Installs or upgrades minipod from release files, and optionally starts it.
set -eu

usage() {
    cat <<'END'
usage: install.sh [--from SOURCE] [--archive] [--init [--no-encryption] | TOKEN] [--address IP] [--publish all|requested]

  --from SOURCE  a folder or a URL with the files of a release, or one of its .deb and .tar.gz files
                 [default: the folder of this script]
  --archive      unpack the .tar.gz into /usr/local, also on a machine with apt-get
  --init         begin a cluster on this machine, as `minictl init` does
  TOKEN          join a cluster, as `minictl join TOKEN` does

`minictl init --help` explains --no-encryption, --address and --publish.
END
}

fail() {
    echo "install.sh: $*" >&2
    exit 1
}

# Fetches a release file into the working directory.
fetch() {
    case $from in
    http://* | https://*)
        if command -v curl >/dev/null; then
            curl --fail --silent --show-error --location --output "$work/$1" "$from/$1"
        elif command -v wget >/dev/null; then
            wget -q -O "$work/$1" "$from/$1"
        elif [ -x /usr/lib/apt/apt-helper ]; then
            /usr/lib/apt/apt-helper -qq -o APT::Sandbox::User=root download-file "$from/$1" "$work/$1"
        else
            fail "a URL needs curl or wget"
        fi
        ;;
    *) cp -- "$from/$1" "$work/$1" ;;
    esac || fail "cannot get $from/$1; --from must name the files that \`cargo xtask dist\` makes"
}

# Chooses the file for this machine from the list of checksums.
choose_file() {
    case $(uname -m) in
    x86_64) architecture=amd64 ;;
    aarch64) architecture=arm64 ;;
    *) architecture=$(uname -m) ;;
    esac
    # A machine installed from the archive is also upgraded from the archive.
    # So is a 32-bit system on a 64-bit kernel, such as Raspberry Pi OS: apt would reject the package.
    if [ -z "$kind" ] && command -v apt-get >/dev/null && [ ! -e /usr/local/share/minipod/files ] &&
        [ "$(dpkg --print-architecture)" = "$architecture" ]; then
        kind=deb
    fi
    pattern="^[0-9a-f]*  \(minipod_[0-9A-Za-z.+~-]*_$architecture\.${kind:-tar.gz}\)$"
    file=$(sed -n "s/$pattern/\1/p" "$work/SHA256SUMS" | head -n 1)
    [ -n "$file" ] || fail "$from has no .${kind:-tar.gz} for $architecture"
}

install_package() {
    # apt reads the file as another user.
    chmod -R a+rX "$work"
    export DEBIAN_FRONTEND=noninteractive
    set -- install --yes --quiet --quiet --no-install-recommends "$work/$file"
    # A new machine's package lists may be missing or outdated.
    apt-get "$@" || { apt-get update && apt-get "$@"; }
    minictl=/usr/bin/minictl
}

install_archive() {
    [ ! -e /usr/share/minipod ] || fail "the Debian package is installed; upgrade that, or remove it: minictl uninstall"
    for program in nft ip; do
        PATH=$PATH:/usr/sbin:/sbin command -v $program >/dev/null ||
            fail "the program $program is missing; install the packages nftables and iproute2 (nftables 1.0.6 or newer)"
    done
    tar --extract --gzip --no-same-owner --no-overwrite-dir --strip-components=1 --directory=/usr/local --file="$work/$file"
    sh /usr/local/share/minipod/restart-services configure
    minictl=/usr/local/bin/minictl
}

main() {
    from=$(dirname -- "$0") kind='' file='' action='' token='' address='' plain='' publish=''
    while [ $# -gt 0 ]; do
        case $1 in
        --from=*) from=${1#--from=} ;;
        --from)
            [ $# -gt 1 ] || fail "--from needs a folder, a URL or a file"
            from=$2
            shift
            ;;
        --address=?*) address=$1 ;;
        --address)
            [ $# -gt 1 ] || fail "--address needs an IP address or a DNS name"
            address=--address=$2
            shift
            ;;
        --publish=all | --publish=requested) publish=$1 ;;
        --publish)
            case ${2:-} in
            all | requested) publish=--publish=$2 ;;
            *) fail "--publish needs all or requested" ;;
            esac
            shift
            ;;
        --no-encryption) plain=$1 ;;
        --archive) kind=tar.gz ;;
        -h | --help) usage && exit ;;
        --init | ??????.*:*@*)
            [ -z "$action" ] || fail "give either --init or one token"
            if [ "$1" = --init ]; then action=init; else action=join token=$1; fi
            ;;
        *) usage >&2 && fail "$1 is neither an option nor a token of \`minictl token create\`" ;;
        esac
        shift
    done
    [ -z "$address" ] || [ -n "$action" ] || fail "--address needs --init or a token"
    [ -z "$publish" ] || [ -n "$action" ] || fail "--publish needs --init or a token"
    [ -z "$plain" ] || [ "$action" = init ] || fail "--no-encryption needs --init"
    [ "$(id -u)" = 0 ] || fail "this needs root; run it with sudo"
    case $from in
    *.deb | *.tar.gz) file=$(basename -- "$from") from=$(dirname -- "$from") ;;
    *) from=${from%/} ;;
    esac

    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    fetch SHA256SUMS
    [ -n "$file" ] || choose_file
    fetch "$file"
    sum=$(cd "$work" && sha256sum -- "$file")
    grep -qxF "$sum" "$work/SHA256SUMS" || fail "$file does not have the checksum of SHA256SUMS; nothing was installed"
    had_minipod=''
    [ ! -x /usr/bin/minipod ] && [ ! -x /usr/local/bin/minictl ] || had_minipod=yes
    case $file in
    *.deb) install_package ;;
    *) install_archive ;;
    esac

    "$minictl" version --client
    case $action in
    init) "$minictl" init ${address:+"$address"} ${plain:+"$plain"} ${publish:+"$publish"} ;;
    join) "$minictl" join "$token" ${address:+"$address"} ${publish:+"$publish"} ;;
    *)
        if [ -n "$had_minipod" ]; then
            echo "minipod is upgraded, and its running services are restarted; next: \`minictl check\`"
        else
            echo "next: \`minictl up\` tries it, \`minictl init\` begins a cluster, \`minictl join TOKEN\` joins one"
        fi
        ;;
    esac
}

# This call comes last so that a truncated download runs nothing.
main "$@"
