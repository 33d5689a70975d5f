//! Checks that the machine's other accounts read nothing of minipod but its programs and public files.

use crate::machine::Machine;

/// Everything that minipod writes, and the places that [`leave_files`] chooses. A shell expands the patterns.
const PLACES: &str = "/etc/minipod /opt/minipod /usr/lib/minipod /var/lib/minipod* /var/lib/kubelet /run/minipod* \
    /run/mp /var/log/pods /var/log/containers /var/log/minipod* /tmp/minipod* /var/tmp/minipod* /srv/backups \
    /srv/snapshot.db";

/// The beginnings of the paths that everybody may read.
const PUBLIC: &[&str] = &[
    "/opt/minipod/releases/",
    "/usr/lib/minipod/",
    "/etc/minipod/release-keys/",
    // The machine's own address and name.
    "/etc/minipod/address",
    "/etc/minipod/dns-name",
    // Each has only the path of a data directory.
    "/etc/minipod/apiserver.data",
    "/etc/minipod/nodeagent.data",
];

/// The beginnings of paths with private data, which a machine has after [`leave_files`] and a local cluster.
const PRIVATE: &[&str] = &[
    "/etc/minipod/apiserver.env",
    "/var/lib/minipod/store/pki/",
    "/var/lib/minipod/layers/",
    "/var/lib/minipod-local/",
    "/var/log/pods/",
    "/srv/backups/",
    "/srv/snapshot.db",
];

/// Root lists the paths, so that the user also tries those in a directory that it may enter but not list. Files of
/// running pods vanish during the walk. Each line is the user's access, and a path.
const WALK: &str = r#"
    { find $places ! -type l -print0 2>/dev/null || true; } |
        setpriv --reuid=1000 --regid=1000 --clear-groups bash -c '
            while read -rd "" path; do
                if [ -w "$path" ]; then echo "write $path"
                elif [ -f "$path" -a -s "$path" -a -r "$path" ]; then echo "read $path"
                else echo "none $path"
                fi
            done'"#;

/// Makes the machine `m1`, which has an API server, write a backup and a snapshot.
pub fn leave_files(machine: &Machine<'_>) {
    machine.run(
        "mkdir -p /srv/backups; minictl backup destination disk --directory m1:/srv/backups
         minictl backup password --cluster >password.txt
         minictl backup create --cluster
         minictl store snapshot /srv/snapshot.db",
    );
}

/// Starts a local cluster that keeps its data, calls `check`, and stops the cluster.
pub fn beside_local_cluster(machine: &Machine<'_>, check: impl FnOnce()) {
    machine.run("minictl up --name dev --keep-data --node=only --isolated");
    check();
    machine.run("minictl down dev");
}

/// Returns the paths that were tried.
pub fn assert_others_read_nothing(machine: &Machine<'_>) -> Vec<String> {
    let walk = machine.run(&format!("places='{PLACES}'\n{WALK}"));
    let entries = Vec::from_iter(walk.lines().filter_map(|line| line.split_once(' ')));
    assert!(entries.iter().any(|(access, path)| *access == "read" && path.ends_with("/bin/minipod")), "{walk}");

    let is_public = |path: &str| PUBLIC.iter().any(|start| path.starts_with(start));
    let exposed = entries.iter().filter(|(access, path)| *access == "write" || (*access == "read" && !is_public(path)));
    let exposed = Vec::from_iter(exposed);
    assert!(exposed.is_empty(), "an ordinary user has this access: {exposed:?}");

    entries.into_iter().map(|(_, path)| path.to_owned()).collect()
}

/// A walk of missing files would prove nothing.
pub fn assert_has_private_files(paths: &[String]) {
    for start in PRIVATE {
        assert!(paths.iter().any(|path| path.starts_with(start)), "no machine has {start}");
    }
}
