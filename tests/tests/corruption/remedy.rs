//! Runs the commands that an error message advises, as a user would.

use minipod_tests::cluster::image;

use super::used_cluster::UsedCluster;

/// Runs the first `minictl` command that is in backticks, or on a line of its own.
pub fn follow(cluster: &mut UsedCluster, message: &str) {
    let quoted = message.split('`').skip(1).step_by(2);
    let command = quoted.chain(message.lines().map(str::trim)).find_map(|command| command.strip_prefix("minictl "));
    let command = command.unwrap_or_else(|| panic!("no minictl command in: {message}"));
    eprintln!("following: minictl {command}");

    cluster.admin.ok(&command.replace("ARCHIVE", &image("busybox").to_string_lossy()));
    if command.starts_with("store restore") {
        cluster.forget_writes_since_snapshot();
    }
}
