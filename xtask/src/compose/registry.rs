//! The image registry of the cluster that `cargo xtask compose` runs: Debian's docker-registry, which the nodes know as
//! `minipod.local`.

use super::build::fill_volume;
use crate::images::{self, copy};
use crate::run;
use std::fs;
use std::process::Command;

/// The registry's configuration. `/data` is its volume.
pub const CONFIG: &str = "\
version: 0.1
log: {level: warn}
storage: {filesystem: {rootdirectory: /data/images}}
http: {addr: ':443', tls: {certificate: /data/registry.pem, key: /data/registry-key.pem}}
";

/// Gives the registry its certificate, and the nodes the CA that has signed it. This is not the datastore's CA, because
/// the datastore would accept anybody with a certificate of that CA as a member.
pub fn fill_volumes() -> Result<(), String> {
    let dir = run::target().join("compose/registry");
    let made = dir.join("made");
    let own = dir.join("own");
    let trusted = dir.join("trusted");

    // Keeps the certificate of an earlier run, because a running registry does not read a new one.
    if !trusted.join("minipod.local/ca.crt").is_file() {
        if dir.exists() {
            fs::remove_dir_all(&dir).map_err(|e| format!("remove {}: {e}", dir.display()))?;
        }
        let mut command = Command::new(run::bin_dir().join("minipod-store"));
        run::output(command.arg("certs").arg(&made).args(["--members", "registry=https://minipod.local:443"]))?;
        for name in ["registry.pem", "registry-key.pem"] {
            copy(&made.join(name), &own.join(name))?;
        }
        copy(&made.join("ca.pem"), &trusted.join("minipod.local/ca.crt"))?;
    }

    fill_volume("registry", &own)?;
    fill_volume("registry-ca", &trusted)
}

/// Pushes one of the images of `cargo xtask images` to the registry at this port of the machine.
pub fn push(port: &str, image: &str) -> Result<(), String> {
    let source = format!("oci-archive:{}", images::dir().join(format!("{image}.oci.tar")).display());
    let target = format!("docker://127.0.0.1:{port}/{image}:latest");
    // Verification is off because the certificate does not name 127.0.0.1. That is safe: the connection does not leave
    // this machine.
    run::output(Command::new("skopeo").args(["copy", "--dest-tls-verify=false", &source, &target])).map(drop)
}
