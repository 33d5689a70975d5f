//! Obtains a node's credentials. A machine that has joined before under another name gets a new identity too: it may be
//! the clone of a VM, and must share neither its machine id nor its WireGuard key with the original.

use std::fs;
use std::path::Path;

use minipod_client::daemon::DaemonLogin;
use minipod_component_base::ip;
use minipod_fs::ignore_absence;
use minipod_fs::replace::{Fsync, ReadableBy, replace};
use minipod_identity::Certificate;
use minipod_identity::connect::own_address;
use minipod_identity::join::JoinToken;
use minipod_identity::kubeconfig::Kubeconfig;
use minipod_proto::v1::JoiningMachine;

use crate::console::{print_note, print_warning};
use crate::error::CliError;

/// The node agent's WireGuard key, in its data directory. The agent creates a missing one.
const WIREGUARD_KEY: &str = "wireguard.key";
/// The directory for the new credentials until the cluster has issued them, in the agent's data directory.
const STAGING_DIR: &str = "renaming";
/// The extensions of the files beside a kubeconfig: the machine id, and the id of the used token.
const COMPANIONS: [&str; 2] = ["machine", "joined"];

/// Joins as the node `name`, and writes `kubeconfig`. If the cluster refuses, the former identity stays.
pub async fn join(
    kubeconfig: &Path,
    data_dir: &Path,
    token: &JoinToken,
    name: &str,
    joining: JoiningMachine,
) -> Result<(), CliError> {
    let Some(former_name) = certified_name(kubeconfig).filter(|former| former != name) else {
        return Ok(DaemonLogin::join_as(kubeconfig, token, name, joining).await?);
    };

    let inherited_address =
        own_address().filter(|address| !ip::is_own(*address) && joining.hosts.contains(&address.to_string()));

    // An interrupted run leaves its new machine id here, so the next one needs no further use of the token.
    let staging = data_dir.join(STAGING_DIR);
    let staged = staging.join("node.conf");
    let joined = DaemonLogin::join_as(&staged, token, name, joining).await;
    if joined.is_ok() {
        adopt(&staged, kubeconfig, data_dir)?;
        print_note!("this machine was node {former_name}; as node {name} it gets new keys");
    }
    ignore_absence(fs::remove_dir_all(&staging)).map_err(CliError::file("remove", &staging))?;
    joined?;

    if let Some(address) = inherited_address {
        print_warning!("node {former_name} had the address {address}; if this is a clone, give its own with --address");
    }
    Ok(())
}

/// The node name in the certificate of a kubeconfig. `None` if there is no such certificate.
fn certified_name(kubeconfig: &Path) -> Option<String> {
    let login = Kubeconfig::read(kubeconfig).and_then(|file| file.login(None, kubeconfig)).ok()?;
    let certificate = Certificate::from_pem(&login.certificate?.certificate).ok()?;
    certificate.user.node_name().map(str::to_owned)
}

/// Replaces the machine's identity. The kubeconfig comes last, so that a run after an interruption repeats all steps.
fn adopt(staged: &Path, kubeconfig: &Path, data_dir: &Path) -> Result<(), CliError> {
    let key = data_dir.join(WIREGUARD_KEY);
    ignore_absence(fs::remove_file(&key)).map_err(CliError::file("remove", &key))?;

    for extension in COMPANIONS {
        copy(&staged.with_extension(extension), &kubeconfig.with_extension(extension))?;
    }
    copy(staged, kubeconfig)
}

fn copy(from: &Path, to: &Path) -> Result<(), CliError> {
    let content = fs::read(from).map_err(CliError::file("read", from))?;
    replace(to, &to.with_extension("new"), &content, ReadableBy::Owner, Fsync::ContentAndName)
        .map_err(CliError::file("write", to))
}
