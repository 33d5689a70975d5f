//! Runs the commands that an error message advises, as a user would.

use minipod_tests::cluster::image;

use super::used_cluster::UsedCluster;

/// Runs the first `minictl` command in backticks.
pub fn follow(cluster: &mut UsedCluster, message: &str) {
    let mut quoted = message.split('`').skip(1).step_by(2);
    let command = quoted.find_map(|command| command.strip_prefix("minictl "));
    let command = command.unwrap_or_else(|| panic!("no minictl command in: {message}"));
    eprintln!("following: minictl {command}");

    // `init` needs systemd. This is the step with which it restores the datastore.
    if let Some(snapshot) = command.strip_prefix("init --restore ") {
        let dir = cluster.server_dir();
        cluster.admin.ok(&format!("store restore {snapshot} --set-aside --data-dir {}", dir.display()));
        cluster.forget_writes_since_snapshot();
        return;
    }

    cluster.admin.ok(&command.replace("FILE", &image("busybox").to_string_lossy()));
}
