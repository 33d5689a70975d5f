#!/bin/sh
# Downloads and verifies a minipod release, installs, upgrades or downgrades to it, and optionally starts it.
#
# Releases run from /opt/minipod, and `minictl switch-release` activates them. A "legacy" machine still has the layout
# from before 0.1.3, with the binaries directly in /usr or /usr/local.
set -eu

# `cargo xtask dist --url URL --sign KEY` fills in these two lines.
embedded_url=''
embedded_key=''

releases_root=/opt/minipod
keys_dir=/etc/minipod/release-keys
# An Ed25519 public key in base64: the fixed prefix of RFC 8410, and 32 bytes.
key_pattern='^MCowBQYDK2VwAyEA[A-Za-z0-9+/]\{43\}=$'

usage() {
    cat <<'END'
usage: install.sh [OPTIONS] [--init | TOKEN]

  --from SOURCE       a folder or a URL with the files of a release, or one of its .deb and .tar.gz files
                      [default: the folder of this script, or else the URL where it was published]
  --key FILE          also trust this public key, and save it in /etc/minipod/release-keys
  --archive           install the .tar.gz, also on a machine with apt-get
  --observe DURATION  how long the restarted services must stay healthy, such as 30s
  --downgrade         allow a release that is older than the installed one
  --force             downgrade even if features in use prevent it
  --skip-preflight    continue without the checks of `minictl preflight`
  --init              create a cluster on this machine, as `minictl init` does
  TOKEN               join a cluster, as `minictl join TOKEN` does

`minictl init --help` explains the options that are passed on:
  with --init or TOKEN:  --address IP, --name NAME, --publish all|requested, --kubelet-port
  with --init:           --no-encryption, --no-node
END
}

note() {
    printf 'install.sh: %s\n' "$*" >&2
}

fail() {
    note "$@"
    exit 1
}

has() {
    PATH=$PATH:/usr/sbin:/sbin command -v "$1" >/dev/null
}

# ---- The command line ----

# Sets the option $1 to the value $2.
set_option() {
    case $1 in
    --from) from=${2:-} && [ -n "$from" ] || fail "--from needs a folder, a URL or a file" ;;
    --key) key_file=${2:-} && [ -n "$key_file" ] || fail "--key needs a file with a public key" ;;
    --address) address=${2:-} && [ -n "$address" ] || fail "--address needs an IP address or a DNS name" ;;
    --name) name=${2:-} && [ -n "$name" ] || fail "--name needs a name for this machine" ;;
    --publish)
        publish=${2:-}
        [ "$publish" = all ] || [ "$publish" = requested ] || fail "--publish needs all or requested"
        ;;
    --observe)
        observe=${2:-}
        printf '%s\n' "$observe" | grep -Eqx '(0|[1-9][0-9]{0,5})[sm]' ||
            fail "--observe: found \"$observe\", want seconds or minutes, such as 30s or 2m"
        ;;
    esac
}

parse_arguments() {
    from='' key_file='' kind='' observe='' downgrade='' force='' action='' token=''
    address='' name='' publish='' kubelet_port='' no_encryption='' no_node='' skip_preflight=''
    while [ $# -gt 0 ]; do
        case $1 in
        --from=* | --key=* | --address=* | --name=* | --publish=* | --observe=*) set_option "${1%%=*}" "${1#*=}" ;;
        --from | --key | --address | --name | --publish | --observe)
            set_option "$1" "${2:-}"
            shift
            ;;
        --archive) kind=tar.gz ;;
        --downgrade) downgrade=$1 ;;
        --force) force=$1 ;;
        --kubelet-port) kubelet_port=$1 ;;
        --no-encryption) no_encryption=$1 ;;
        --no-node) no_node=$1 ;;
        --skip-preflight) skip_preflight=$1 ;;
        -h | --help) usage && exit ;;
        --init | ??????.*:*@*)
            [ -z "$action" ] || fail "give either --init or one token"
            if [ "$1" = --init ]; then action=init; else action=join token=$1; fi
            ;;
        *) usage >&2 && fail "$1 is neither an option nor a token of \`minictl token create\`" ;;
        esac
        shift
    done

    for option in ${address:+--address} ${name:+--name} ${publish:+--publish} $kubelet_port; do
        [ -n "$action" ] || fail "$option needs --init or a token"
    done
    for option in $no_encryption $no_node; do
        [ "$action" = init ] || fail "$option needs --init"
    done
    for option in ${publish:+--publish} $kubelet_port; do
        [ -z "$no_node" ] || fail "$option is for a node, so it cannot be combined with --no-node"
    done
    [ -z "$force" ] || [ -n "$downgrade" ] || fail "--force needs --downgrade"
}

# ---- Download and verification ----

# Whether the rest of this script's release is in its folder. In `curl | sh`, $0 is the shell.
is_beside_release() {
    folder=$(dirname -- "$0")
    [ -f "$0" ] && grep -qs '  minipod_' "$folder/SHA256SUMS" &&
        { [ -z "$embedded_key" ] || [ -e "$folder/SHA256SUMS.sig" ]; }
}

# Sets `from` to a folder or a URL, and `file` if the user has named one.
choose_source() {
    if [ -z "$from" ]; then
        if [ -z "$embedded_url" ] || is_beside_release; then from=$(dirname -- "$0"); else from=$embedded_url; fi
    fi

    file=''
    case $from in
    *.deb | *.tar.gz) file=$(basename -- "$from") from=$(dirname -- "$from") ;;
    *) from=${from%/} ;;
    esac
}

is_download() {
    case $from in
    http://* | https://*) return 0 ;;
    *) return 1 ;;
    esac
}

# Copies a release file into the working directory, so that it cannot change after its verification.
try_fetch() {
    if ! is_download; then
        cp -- "$from/$1" "$work/$1"
    elif has curl; then
        # Without a signature, a redirect must not leave TLS.
        [ -n "$has_keys" ] && redirects=http,https || redirects=https
        curl --fail --silent --show-error --location --proto-redir "=$redirects" --globoff \
            --connect-timeout 30 --speed-time 60 --output "$work/$1" "$from/$1"
    elif has wget; then
        wget -nv -T 60 -t 2 -O "$work/$1" "$from/$1" 2>"$work/wget.log" || { cat "$work/wget.log" >&2 && false; }
    elif [ -x /usr/lib/apt/apt-helper ]; then
        /usr/lib/apt/apt-helper -qq -o APT::Sandbox::User=root download-file "$from/$1" "$work/$1"
    else
        fail "a URL needs curl or wget"
    fi
}

fetch() {
    try_fetch "$1" || fail "cannot get $from/$1; --from must name the files that \`cargo xtask dist\` makes"
}

# Prints the first Ed25519 public key of a PEM file in base64, or nothing.
read_key() {
    tr -d ' \t\r' <"$1" | grep -a -m 1 "$key_pattern" || true
}

print_pem() {
    printf '%s\n' '-----BEGIN PUBLIC KEY-----' "$1" '-----END PUBLIC KEY-----'
}

# Sets `keys` to the trusted keys in base64, and `has_keys` if a signature can be required.
collect_keys() {
    given_key='' machine_keys='' has_keys=''
    if [ -n "$key_file" ]; then
        [ -r "$key_file" ] || fail "--key: cannot read $key_file"
        given_key=$(read_key "$key_file")
        [ -n "$given_key" ] ||
            fail "--key $key_file: want an Ed25519 public key in PEM format, as \`openssl pkey -pubout\` writes it"
        has_keys=yes
    fi

    for pem in "$keys_dir"/*.pem; do
        [ -e "$pem" ] || [ -L "$pem" ] || continue
        # A damaged key counts too, or the damage would turn verification off.
        has_keys=yes
        key=$(read_key "$pem")
        [ -n "$key" ] || note "warning: $pem has no Ed25519 public key"
        machine_keys="$machine_keys $key"
    done

    keys="$given_key $machine_keys"
    if [ -z "$has_keys" ] && [ -n "$embedded_key" ]; then
        keys=$embedded_key has_keys=yes
    fi

    case $has_keys$from in
    http://*) fail "anybody on the way could change $from: use https:// or --key FILE; nothing was installed" ;;
    esac
}

require_openssl() {
    if ! has openssl && has apt-get; then
        apt_install openssl || true
    fi
    openssl pkeyutl -help 2>&1 | grep -q rawin ||
        fail "verifying the signature needs the program openssl, version 3.0 or newer; nothing was installed"
}

# Verifies SHA256SUMS, and sets `signing_key` to the key that did.
verify_signature() {
    signing_key=''
    if ! is_download && [ ! -e "$from/SHA256SUMS.sig" ]; then
        [ -z "$given_key" ] || fail "--key: $from has no SHA256SUMS.sig to verify; nothing was installed"
        note "note: $from is an unsigned local build, so only its checksums are verified"
        return
    fi
    if [ -z "$has_keys" ]; then
        note "warning: this machine has no release key, so the origin of $from is not verified; --key FILE adds one"
        return
    fi

    try_fetch SHA256SUMS.sig ||
        fail "cannot get $from/SHA256SUMS.sig, and a download must be signed; nothing was installed"
    require_openssl
    for key in $keys; do
        print_pem "$key" >"$work/key.pem"
        if openssl pkeyutl -verify -pubin -inkey "$work/key.pem" -rawin -in "$work/SHA256SUMS" \
            -sigfile "$work/SHA256SUMS.sig" >/dev/null 2>&1; then
            signing_key=$key
            return
        fi
    done

    note "no trusted key verifies the signature of $from/SHA256SUMS; nothing was installed"
    fail "this machine's keys are in $keys_dir; if the publisher has a new key, pass it with --key FILE"
}

# `minictl upgrade` and later runs of this script trust the saved keys.
save_keys() {
    for key in $given_key $signing_key; do
        case "$machine_keys " in
        *" $key "*) continue ;;
        esac

        pem=$keys_dir/$(printf %s "$key" | sha256sum | cut -c 1-16).pem
        (umask 022 && mkdir -p "$keys_dir" && print_pem "$key" >"$pem.new")
        sync "$pem.new"
        mv "$pem.new" "$pem"
        machine_keys="$machine_keys $key"
        note "this machine now trusts the release key $pem"
    done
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
    if [ -z "$kind" ] && [ "$installed_kind" != tar.gz ] && has apt-get &&
        [ "$(dpkg --print-architecture)" = "$architecture" ]; then
        kind=deb
    fi

    pattern="^[0-9a-f]*  \(minipod_[0-9A-Za-z.+~-]*_$architecture\.${kind:-tar.gz}\)$"
    file=$(sed -n "s/$pattern/\1/p" "$work/SHA256SUMS" | head -n 1)
    [ -n "$file" ] || fail "$from has no .${kind:-tar.gz} for $architecture"
}

# Sets `kind` and `version`.
examine_release() {
    case $file in
    *.deb) kind=deb ;;
    *) kind=tar.gz ;;
    esac

    version=$(sed -n 's/^# version \([0-9][0-9A-Za-z.+~]*\)$/\1/p' "$work/SHA256SUMS" | head -n 1)
    [ -n "$version" ] || fail "$from/SHA256SUMS has no version: want a release from 0.1.3 on; nothing was installed"
}

fetch_file() {
    fetch "$file"
    sum=$(cd "$work" && sha256sum -- "$file")
    grep -qxF "$sum" "$work/SHA256SUMS" || fail "$file does not have the checksum of SHA256SUMS; nothing was installed"
}

# ---- The installed release ----

# Sets `installed_kind`, `installed_version` and `is_legacy_machine`. All are empty on a machine without minipod.
examine_machine() {
    installed_kind='' installed_version='' is_legacy_machine=''
    if [ -e "$releases_root/current" ]; then
        # `minictl upgrade` bypasses dpkg, so dpkg's version may be higher or lower.
        installed_version=$(sed -n 's/^# version //p' "$releases_root/current/share/minipod/release" 2>/dev/null) ||
            installed_version=$(basename -- "$(readlink "$releases_root/current")")
    elif [ -x /usr/bin/minipod ] || [ -x /usr/local/bin/minictl ]; then
        is_legacy_machine=yes
    fi

    if [ -e /usr/share/minipod ]; then
        installed_kind=deb
    elif [ -n "$installed_version" ] || [ -e /usr/local/share/minipod/files ]; then
        installed_kind=tar.gz
    fi
}

# Prints the units that run, or that systemd is restarting.
running_services() {
    [ -d /run/systemd/system ] || return 0
    for daemon in apiserver scheduler nodeagent; do
        case $(systemctl show --value --property=ActiveState "minipod-$daemon.service") in
        active | activating | reloading) echo "minipod-$daemon.service" ;;
        esac
    done
}

is_older_release() {
    [ -n "$installed_version" ] || return 1
    [ "$version" != "$installed_version" ] &&
        [ "$(printf '%s\n' "$version" "$installed_version" | sort -V | head -n 1)" = "$version" ]
}

# Stops unless the user has asked for the downgrade, and the cluster uses nothing that prevents it.
check_downgrade() {
    [ -n "$downgrade" ] ||
        fail "$version is older than the installed $installed_version; to install it anyway, add --downgrade"

    status=0
    "$releases_root/current/bin/minictl" upgrade notes --downgrade "$version" || status=$?
    case $status in
    0) ;;
    3)
        [ -n "$force" ] ||
            fail "these features prevent the downgrade; stop using them, or add --force; nothing was installed"
        note "warning: downgrading although these features are in use"
        ;;
    *)
        note "warning: this machine could not check the cluster for features that $version lacks"
        note "run that check on an API server's machine: minictl upgrade notes --downgrade $version"
        ;;
    esac
}

check_archive_requirements() {
    [ "$installed_kind" != deb ] ||
        fail "the Debian package is installed; upgrade that, or remove it: minictl uninstall"
    for program in nft ip; do
        has $program ||
            fail "the program $program is missing; install the packages nftables and iproute2 (nftables 1.0.6 or newer)"
    done
}

# ---- Installation ----

# Without NEEDRESTART_SUSPEND, Ubuntu would restart minipod's services in the middle of an upgrade. On a new
# machine, unattended-upgrades often has dpkg's lock.
apt_get() {
    DEBIAN_FRONTEND=noninteractive NEEDRESTART_SUSPEND=1 apt-get --yes --quiet --quiet -o DPkg::Lock::Timeout=300 \
        "$@" </dev/null
}

apt_install() {
    set -- install --no-install-recommends "$@"
    # A new machine's package lists may be missing or outdated.
    apt_get "$@" || { apt_get update && apt_get "$@"; }
}

# This script has already compared the versions, so apt need not.
install_package() {
    # apt reads the file as another user.
    chmod -R a+rX "$work"
    apt_install --allow-downgrades "$work/$file"
}

# Only volumes with a standby copy need btrfs-progs, so a machine that cannot reach its package archive does without.
install_recommended() {
    has mkfs.btrfs ||
        apt_get -o Acquire::Retries=0 -o Acquire::http::Timeout=10 install --no-install-recommends btrfs-progs \
            >/dev/null 2>&1 ||
        note "note: apt could not install btrfs-progs, which volumes with a standby copy need"
}

extract_archive() {
    tar --extract --gzip --no-same-owner --no-overwrite-dir --strip-components=1 --directory="$1" --file="$work/$file"
}

# Unpacks the release temporarily, and sets `tree` to its directory. /tmp may be mounted noexec.
unpack() {
    (umask 022 && mkdir -p "$releases_root")
    staging=$(mktemp -d "$releases_root/install.XXXXXX")
    chmod 755 "$staging"

    if [ "$kind" = deb ]; then
        tree=$staging/usr/lib/minipod
        dpkg-deb --extract "$work/$file" "$staging"
    else
        tree=$staging
        extract_archive "$staging"
    fi || fail "cannot unpack $file into $releases_root; nothing was installed"
}

remove_staging() {
    [ -n "$staging" ] || return 0
    rm -rf "$staging"
    rmdir "$releases_root" 2>/dev/null || true
    staging=''
}

# The binaries of a legacy machine get replaced, so there is no automatic rollback. Find the faults beforehand.
check_legacy_machine() {
    [ -n "$(running_services)" ] || return 0
    [ -n "$skip_preflight" ] || "$tree/bin/minictl" preflight ||
        fail "this machine does not pass the checks of $version (--skip-preflight skips them); nothing was installed"
    "$tree/bin/minictl" upgrade notes ||
        note "note: to see what this upgrade changes for your cluster, run on an API server: minictl upgrade notes"
}

install_release() {
    if [ "$kind" = tar.gz ] || [ -n "$is_legacy_machine" ]; then
        unpack
    fi
    [ -z "$is_legacy_machine" ] || check_legacy_machine

    if [ "$kind" = deb ]; then
        remove_staging
        # The package's own switch could not report its result or take options.
        (export MINIPOD_NO_SWITCH=1 && install_package)
        tree=/usr/lib/minipod
    fi

    "$tree/bin/minictl" switch-release install "$tree" ${is_downgrade:+--downgrade} ${observe:+"--observe=$observe"} \
        ${skip_preflight:+"$skip_preflight"}
    remove_staging
}

start() {
    if [ "$kind" = deb ]; then minictl=/usr/bin/minictl; else minictl=/usr/local/bin/minictl; fi
    "$minictl" version --client

    set -- ${address:+"--address=$address"} ${name:+"--name=$name"} ${publish:+"--publish=$publish"} \
        ${kubelet_port:+"$kubelet_port"} ${no_encryption:+"$no_encryption"} ${no_node:+"$no_node"} \
        ${skip_preflight:+"$skip_preflight"}
    case $action in
    init) "$minictl" init "$@" ;;
    join) "$minictl" join "$token" "$@" ;;
    *)
        [ -n "$installed_version$is_legacy_machine${MINIPOD_NO_HINT:-}" ] ||
            echo "next: \`minictl up\` tries it, \`minictl init\` begins a cluster, \`minictl join TOKEN\` joins one"
        ;;
    esac
}

main() {
    parse_arguments "$@"
    [ "$(id -u)" = 0 ] || fail "this needs root; run it with sudo"
    choose_source
    collect_keys
    examine_machine

    staging=''
    work=$(mktemp -d)
    trap 'rm -rf "$work"; remove_staging' EXIT
    trap 'exit 1' HUP INT TERM

    fetch SHA256SUMS
    verify_signature
    [ -n "$file" ] || choose_file
    examine_release
    [ "$kind" = deb ] || check_archive_requirements

    is_downgrade=''
    if is_older_release; then
        check_downgrade
        is_downgrade=yes
    fi
    fetch_file

    install_release
    save_keys
    [ "$kind" != deb ] || install_recommended
    start
}

# This call comes last so that a truncated download runs nothing.
main "$@"
