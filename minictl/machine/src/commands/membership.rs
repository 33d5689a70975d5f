//! Keeps `join`, `init` and `backup recover` from taking a machine away from another cluster. A cluster is identified
//! by its CA. The checks come before the first change, and `--skip-preflight` does not skip them.

use std::path::{Path, PathBuf};

use minictl_core::commands::machine::MachineArgs;
use minictl_core::commands::store;
use minictl_core::error::CliError;
use minipod_identity::join::JoinToken;
use minipod_identity::tls::{Trust, fingerprint};

use super::join_renamed::saved_login;
use crate::services::Service;
use crate::services::clients::node_kubeconfig;
use crate::services::options::OptionsFile;

/// What identifies the cluster that the machine is about to enter.
#[derive(Clone, Copy)]
pub enum TargetCluster<'a> {
    /// The cluster that has issued this join token.
    Token(&'a JoinToken),
    /// The cluster that is restored from this snapshot.
    Snapshot(&'a Path),
    /// The cluster of this administrator's kubeconfig. If the file is missing, the cluster is new.
    Kubeconfig(&'a Path),
}

impl TargetCluster<'_> {
    fn differs_from(self, ca: &str) -> Result<bool, CliError> {
        let own = fingerprint(ca).ok();
        match self {
            TargetCluster::Token(token) => Ok(own != Some(token.authority)),
            TargetCluster::Snapshot(snapshot) => store::keys::is_of_other_cluster(snapshot, ca),
            TargetCluster::Kubeconfig(path) => {
                Ok(own != saved_cluster(path).and_then(|saved| fingerprint(&saved.ca).ok()))
            }
        }
    }
}

/// The cluster that a kubeconfig is for.
struct SavedCluster {
    server: String,
    /// The CA's certificate, in PEM.
    ca: String,
}

/// `None` if the kubeconfig is missing or unusable, so that no daemon can be in a cluster with it.
fn saved_cluster(kubeconfig: &Path) -> Option<SavedCluster> {
    let login = saved_login(kubeconfig)?;
    let Trust::Authorities(ca) = login.trust else { return None };
    Some(SavedCluster { server: login.server, ca })
}

/// The kubeconfig of this machine's node agent service.
pub fn agent_kubeconfig() -> Result<PathBuf, CliError> {
    Ok(node_kubeconfig(&OptionsFile::read(Service::Agent)?))
}

/// Fails if a daemon's `kubeconfig` is for another cluster than `target`, unless the user wants to leave that one.
pub fn protect(kubeconfig: &Path, target: TargetCluster, machine: &MachineArgs) -> Result<(), CliError> {
    let Some(current) = saved_cluster(kubeconfig) else { return Ok(()) };
    if machine.leave_cluster || !target.differs_from(&current.ca)? {
        return Ok(());
    }

    Err(CliError::usage(
        format!("this machine belongs to another cluster: {} is for {}", kubeconfig.display(), current.server),
        "nothing was changed; to move the machine, run `minictl node remove NAME` in that cluster if it still exists, \
         and add --leave-cluster here",
    ))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use minipod_identity::authority::CertificateAuthority;
    use minipod_identity::kubeconfig::Kubeconfig;

    use super::*;

    #[test]
    fn a_node_enters_only_its_own_cluster_unless_it_leaves() {
        let dir = tempfile::tempdir().expect("a directory");
        for name in ["own", "other"] {
            let ca = CertificateAuthority::create(minipod_clock::now()).expect("a CA");
            let servers = ["https://192.0.2.1:6443".to_owned()];
            let kubeconfig = Kubeconfig::with_token(&servers, ca.certificate(), "user", "token".to_owned(), "");
            fs::write(dir.path().join(format!("{name}.conf")), kubeconfig.to_yaml()).expect("written");
            fs::write(dir.path().join(format!("{name}.db")), format!("/minipod/ca{}", ca.certificate()))
                .expect("written");
        }

        let [own, other, missing, own_snapshot, other_snapshot] =
            ["own.conf", "other.conf", "missing.conf", "own.db", "other.db"].map(|name| dir.path().join(name));
        let staying =
            MachineArgs { name: None, address: None, kubelet_port: false, publish: None, leave_cluster: false };
        let leaving = MachineArgs { leave_cluster: true, ..staying.clone() };
        for (case, target, is_allowed) in [
            ("its datastore", TargetCluster::Kubeconfig(&own), true),
            ("its snapshot", TargetCluster::Snapshot(&own_snapshot), true),
            ("another datastore", TargetCluster::Kubeconfig(&other), false),
            ("another snapshot", TargetCluster::Snapshot(&other_snapshot), false),
            ("a new cluster", TargetCluster::Kubeconfig(&missing), false),
        ] {
            assert_eq!(protect(&own, target, &staying).is_ok(), is_allowed, "{case}");
            assert!(protect(&own, target, &leaving).is_ok(), "{case}");
            assert!(protect(&missing, target, &staying).is_ok(), "{case}");
        }
    }
}
