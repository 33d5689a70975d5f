//! Obtains a node's credentials. A machine that has joined before under another name gets a new identity too: it may be
//! the clone of a VM, and must share neither its machine id nor its WireGuard key with the original.

use std::fs;
use std::path::Path;

use minictl_core::console::{print_note, print_warning};
use minictl_core::error::CliError;
use minipod_client::daemon::DaemonLogin;
use minipod_component_base::ip;
use minipod_fs::ignore_absence;
use minipod_identity::Certificate;
use minipod_identity::connect::own_address;
use minipod_identity::join::JoinToken;
use minipod_identity::kubeconfig::{Kubeconfig, Login};
use minipod_proto::v1::JoiningMachine;
use minipod_scrub::Area;
use minipod_scrub::protected::ProtectedFile;

/// The node agent's WireGuard key, in its data directory. The agent creates a missing one.
const WIREGUARD_KEY: &str = "wireguard.key";
/// The directory for the new credentials until the cluster has issued them, in the agent's data directory.
const STAGING_DIR: &str = "renaming";
/// The directory with the machine id that this machine had under each former name, in the agent's data directory. The
/// cluster returns a node's name only to the holder of that id.
const FORMER_NAMES_DIR: &str = "former-names";
/// The extensions of the files beside a kubeconfig: the machine id, and the id of the used token.
const COMPANIONS: [&str; 2] = ["machine", "joined"];

/// Whether this machine has joined under another name than `name`.
pub fn is_renaming(kubeconfig: &Path, name: &str) -> bool {
    certified_name(kubeconfig).is_some_and(|former| former != name)
}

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
    restore_machine_id(data_dir, name, &staged)?;
    let joined = DaemonLogin::join_as(&staged, token, name, joining).await;
    if joined.is_ok() {
        keep_machine_id(data_dir, &former_name, kubeconfig)?;
        adopt(&staged, kubeconfig, data_dir)?;
        print_note!(
            "this machine was node {former_name}, which keeps its pods and volumes; as node {name} it gets new keys. \
             To undo this, join again with --name {former_name}"
        );
    }
    ignore_absence(fs::remove_dir_all(&staging)).map_err(CliError::file("remove", &staging))?;
    joined?;

    if let Some(address) = inherited_address {
        print_warning!("node {former_name} had the address {address}; if this is a clone, give its own with --address");
    }
    Ok(())
}

/// The credentials in a daemon's kubeconfig, or in its second copy. `None` if both are missing or unusable.
pub fn saved_login(kubeconfig: &Path) -> Option<Login> {
    let file = Kubeconfig::from_bytes(protected(kubeconfig).read().ok()?, kubeconfig).ok()?;
    file.login(None, kubeconfig).ok()
}

/// The node name in the certificate of a kubeconfig. `None` if there is no such certificate.
fn certified_name(kubeconfig: &Path) -> Option<String> {
    let login = saved_login(kubeconfig)?;
    let certificate = Certificate::from_pem(&login.certificate?.certificate).ok()?;
    certificate.user.node_name().map(str::to_owned)
}

/// Saves the id with which this machine has been the node `name`.
fn keep_machine_id(data_dir: &Path, name: &str, kubeconfig: &Path) -> Result<(), CliError> {
    let id = kubeconfig.with_extension("machine");
    let kept = data_dir.join(FORMER_NAMES_DIR).join(name);
    // After an interrupted run, `id` may be the new one already.
    if id.exists() && !kept.exists() { copy(&id, &kept) } else { Ok(()) }
}

/// Prepares a join with the id that this machine had as the node `name`, if it ever was that node.
fn restore_machine_id(data_dir: &Path, name: &str, staged: &Path) -> Result<(), CliError> {
    let kept = data_dir.join(FORMER_NAMES_DIR).join(name);
    if kept.exists() { copy(&kept, &staged.with_extension("machine")) } else { Ok(()) }
}

/// Replaces the machine's identity. The kubeconfig comes last, so that a run after an interruption repeats all steps.
fn adopt(staged: &Path, kubeconfig: &Path, data_dir: &Path) -> Result<(), CliError> {
    let key = data_dir.join(WIREGUARD_KEY);
    protected(&key).remove().map_err(CliError::file("remove", &key))?;

    for extension in COMPANIONS {
        copy(&staged.with_extension(extension), &kubeconfig.with_extension(extension))?;
    }
    copy(staged, kubeconfig)
}

fn copy(from: &Path, to: &Path) -> Result<(), CliError> {
    let content = protected(from).read().map_err(CliError::file("read", from))?;
    let dir = to.parent().unwrap_or(Path::new("."));
    fs::create_dir_all(dir).map_err(CliError::file("make directory", dir))?;

    protected(to).write(&content).map_err(CliError::file("write", to))
}

/// Each of these files has a second copy, which must change with it.
fn protected(path: &Path) -> ProtectedFile {
    ProtectedFile::new(path).in_area(Area::Keys).editable()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_renamed_machine_gets_its_former_id_back_only_for_its_former_name() {
        let dir = tempfile::tempdir().expect("a directory");
        let data = dir.path();
        let kubeconfig = data.join("node.conf");
        let staged = data.join(STAGING_DIR).join("node.conf");
        let id_of = |file: &Path| fs::read_to_string(file.with_extension("machine")).ok();

        fs::create_dir(data.join(STAGING_DIR)).expect("a directory");
        fs::write(data.join(WIREGUARD_KEY), "key").expect("written");
        for extension in ["conf", "machine", "joined"] {
            fs::write(kubeconfig.with_extension(extension), "old").expect("written");
            fs::write(staged.with_extension(extension), "new").expect("written");
        }

        // The second round is the repetition of an interrupted run.
        for _ in 0..2 {
            keep_machine_id(data, "a.example", &kubeconfig).expect("kept");
            adopt(&staged, &kubeconfig, data).expect("adopted");
        }
        assert_eq!(id_of(&kubeconfig).as_deref(), Some("new"));
        assert!(!data.join(WIREGUARD_KEY).exists());
        assert_eq!(protected(&kubeconfig).read_copy().as_deref(), Some(&b"new"[..]));

        fs::remove_dir_all(data.join(STAGING_DIR)).expect("removed");
        for (name, want) in [("a.other", None), ("a.example", Some("old"))] {
            restore_machine_id(data, name, &staged).expect("restored");
            assert_eq!(id_of(&staged).as_deref(), want, "{name}");
        }
    }
}
