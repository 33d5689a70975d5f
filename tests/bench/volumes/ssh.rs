//! The baseline for the volume move benchmark: runs sshd in one node's network namespace, and rsync from the other
//! node. The keys and the configuration are in the cluster's directory, and the daemon listens only on its node's
//! address.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};

use minipod_tests::wait;

use super::Failure;
use super::site::{DataLocation, VolumeCluster, timed};

/// A running sshd, which stops on drop or when this process exits.
pub struct Ssh {
    daemon: Child,
    dir: PathBuf,
    client_netns: PathBuf,
}

impl Ssh {
    /// Starts the daemon on the node that does not hold the volume.
    pub fn start(site: &VolumeCluster, place: &DataLocation) -> Result<Ssh, Failure> {
        let dir = site.new_dir("ssh")?;
        for key in ["host", "user"] {
            timed(Command::new("ssh-keygen").args(["-q", "-t", "ed25519", "-N", "", "-f"]).arg(dir.join(key)))?;
        }

        let address = site.slot().node_ip(place.other);
        fs::write(dir.join("known_hosts"), format!("{address} {}", fs::read_to_string(dir.join("host.pub"))?))?;
        let shown = dir.display();
        let server = format!(
            "ListenAddress {address}\nHostKey {shown}/host\nAuthorizedKeysFile {shown}/user.pub\n\
             AuthenticationMethods publickey\nPermitRootLogin prohibit-password\nPidFile none\n"
        );

        let client = format!(
            "HostName {address}\nIdentityFile {shown}/user\nIdentitiesOnly yes\nIdentityAgent none\n\
             UserKnownHostsFile {shown}/known_hosts\nBatchMode yes\n"
        );

        fs::write(dir.join("sshd_config"), server)?;
        fs::write(dir.join("ssh_config"), client)?;

        // sshd does not start without this empty directory, which Debian's systemd unit creates.
        fs::create_dir_all("/run/sshd")?;
        let mut sshd = inside(&site.slot().netns_path(place.other));
        sshd.args(["setpriv", "--pdeathsig=KILL", "/usr/sbin/sshd", "-D", "-f"]).arg(dir.join("sshd_config"));
        let daemon = sshd.stdin(Stdio::null()).stdout(Stdio::null()).spawn()?;
        let ssh = Ssh { daemon, dir, client_netns: site.slot().netns_path(place.node) };
        wait::blocking("sshd to take a login", || {
            let mut login = inside(&ssh.client_netns);
            timed(login.args(["ssh", "-F"]).arg(ssh.dir.join("ssh_config")).args(["node", "true"]))
                .map_err(|it| it.to_string())
        });
        Ok(ssh)
    }

    /// The command that copies a directory with its links and attributes, and syncs each file.
    pub fn rsync(&self, from: &Path, to: &Path) -> Command {
        let mut rsync = inside(&self.client_netns);
        rsync.args(["rsync", "-aHAX", "--fsync"]).arg(format!("--rsh=ssh -F {}/ssh_config", self.dir.display()));
        rsync.arg(from.join("")).arg(format!("node:{}", to.display()));
        rsync
    }
}

impl Drop for Ssh {
    fn drop(&mut self) {
        // An error means that the daemon has already exited.
        let _ = self.daemon.kill();
        let _ = self.daemon.wait();
        // The directory is gone if the cluster was torn down first.
        let _ = fs::remove_dir_all(&self.dir);
    }
}

fn inside(netns: &Path) -> Command {
    let mut command = Command::new("nsenter");
    command.arg(format!("--net={}", netns.display()));
    command
}
