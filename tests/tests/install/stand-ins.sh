# Stands in for two programs of docs/install.md on a machine of the test. Every script there reads this file first.

# The machine reaches no package archive. It has the host's packages, so this checks that it has the named ones.
apt-get() {
    [ "$1" = update ] || dpkg-query --status "${@:2}" >/dev/null
}

# The machines run no SSH server. The test carries the files from this directory to the machine that it names.
scp() {
    mkdir -p "/var/tmp/${*: -1}"
    cp "${@:1:$#-1}" "/var/tmp/${*: -1}"
}
