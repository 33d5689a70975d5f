//! The certificates, join tokens and administrator's kubeconfig of the cluster that `cargo xtask compose` runs in
//! containers.
//!
//! A node or scheduler presents a *join token* to an API server to get its own certificate. Compose reads the tokens
//! from files and passes them to the containers as environment variables.

use crate::images::make_dir;
use crate::run;
use std::fs::{self, File};
use std::io::Write as _;
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};
use std::process::Command;

/// The daemons that join with a token, and the number of their containers in `deploy/compose.yaml`.
const JOINING: [(&str, usize); 2] = [("node", super::NODES.len()), ("scheduler", 2)];
/// The name of the cluster's context in minictl's configuration.
const CONTEXT: &str = "compose";

/// The directory with all these files. The Compose files know it as `MINIPOD_CERTS`.
pub fn dir() -> PathBuf {
    run::target().join("compose/certs")
}

/// The administrator's kubeconfig.
pub fn admin() -> PathBuf {
    dir().join("admin.conf")
}

/// Generates the certificates for etcd and for the datastore in each of the API servers `servers`. Keeps the
/// certificates of an earlier run, which are valid for ten years.
pub fn make_certificates(servers: &[&str]) -> Result<(), String> {
    if dir().join("etcd.pem").is_file() {
        return Ok(());
    }

    // An interrupted run may have left some of the files, and `minipod-store certs` overwrites no file.
    if dir().exists() {
        fs::remove_dir_all(dir()).map_err(|e| format!("remove {}: {e}", dir().display()))?;
    }

    forget_tokens()?;
    let members: Vec<String> =
        servers.iter().chain(&["etcd"]).map(|name| format!("{name}=https://{name}:7660")).collect();
    let mut command = Command::new(run::bin_dir().join("minipod-store"));
    run::output(command.arg("certs").arg(dir()).args(["--members", &members.join(",")])).map(drop)
}

/// Copies the administrator's kubeconfig out of an API server's container. If it has a different CA from the previous
/// copy, the cluster is new and does not know the old join tokens, so this function discards them.
pub fn copy_admin(container: &str) -> Result<(), String> {
    let ca = || {
        let text = fs::read_to_string(admin()).ok()?;
        text.lines().find(|line| line.contains("certificate-authority-data")).map(str::to_owned)
    };
    let before = ca();
    run::output(Command::new("docker").args(["cp", &format!("{container}:/data/pki/admin.conf")]).arg(admin()))?;
    if ca() == before { Ok(()) } else { forget_tokens() }
}

/// Creates the tokens that are missing. Keeps the existing tokens, because Compose would recreate every container whose
/// environment variables change.
pub fn make_tokens(minictl: impl Fn(&[&str]) -> Result<String, String>) -> Result<(), String> {
    for (daemon, count) in JOINING {
        if fs::read(token_file(daemon)).unwrap_or_default().is_empty() {
            let token = minictl(&["token", "create", &format!("--for={daemon}"), &format!("--uses={count}")])?;
            write(&token_file(daemon), &format!("MINIPOD_JOIN={}\n", token.trim()))?;
        }
    }
    Ok(())
}

/// Empties the token files. It does not remove them, because every Compose command fails if they are missing.
pub fn forget_tokens() -> Result<(), String> {
    make_dir(&dir())?;
    JOINING.iter().try_for_each(|(daemon, _)| write(&token_file(daemon), ""))
}

/// Adds a context to the user's minictl configuration, so that minictl authenticates to `servers` as the administrator.
pub fn add_context(servers: &str) -> Result<(), String> {
    run::output(config("set-context").args(["--server", servers, "--kubeconfig"]).arg(admin())).map(drop)
}

/// Removes the context, if it exists.
pub fn remove_context() {
    let _ = run::output(&mut config("delete-context"));
}

fn config(verb: &str) -> Command {
    let mut command = Command::new(run::bin_dir().join("minictl"));
    command.args(["config", verb, CONTEXT]);
    command
}

fn token_file(daemon: &str) -> PathBuf {
    dir().join(format!("{daemon}.env"))
}

fn write(path: &Path, text: &str) -> Result<(), String> {
    let file = File::options().write(true).create(true).truncate(true).mode(0o600).open(path);
    file.and_then(|mut file| file.write_all(text.as_bytes())).map_err(|e| format!("write {}: {e}", path.display()))
}
