//! The flags for an etcd that needs TLS or authentication. The TLS flags have the same names as in kube-apiserver.

use std::path::{Path, PathBuf};

use minipod_apiserver_storage::EtcdAccess;
use minipod_identity::credentials::Secret;

use super::StoreBackend;

/// The flags `--etcd-…`.
#[derive(Debug, clap::Args)]
#[command(about = None)]
pub struct EtcdFlags {
    /// PEM CA certificate for verifying etcd. Setting it enables TLS to etcd. This file, --etcd-certfile and
    /// --etcd-keyfile are reloaded when they change.
    #[arg(long, env = "MINIPOD_ETCD_CAFILE", value_name = "FILE")]
    etcd_cafile: Option<PathBuf>,
    /// PEM client certificate that the API server presents to etcd.
    #[arg(long, env = "MINIPOD_ETCD_CERTFILE", value_name = "FILE", requires_all = ["etcd_keyfile", "etcd_cafile"])]
    etcd_certfile: Option<PathBuf>,
    /// PEM file with the key of --etcd-certfile.
    #[arg(long, env = "MINIPOD_ETCD_KEYFILE", value_name = "FILE", requires = "etcd_certfile")]
    etcd_keyfile: Option<PathBuf>,
    /// User name for authenticating to etcd. The user needs etcd's root role.
    #[arg(long, env = "MINIPOD_ETCD_USER", value_name = "NAME", requires = "password")]
    etcd_user: Option<String>,
    /// Password of --etcd-user. Prefer the environment variable or a file, because command lines are visible to all
    /// local users.
    #[arg(long, env = "MINIPOD_ETCD_PASSWORD", hide_env_values = true, group = "password", requires = "etcd_user")]
    etcd_password: Option<String>,
    /// File whose first line is the password of --etcd-user.
    #[arg(long, env = "MINIPOD_ETCD_PASSWORD_FILE", value_name = "FILE", group = "password", requires = "etcd_user")]
    etcd_password_file: Option<PathBuf>,
}

impl EtcdFlags {
    /// Reads the files that the flags refer to.
    ///
    /// # Errors
    /// When a file cannot be used, or these flags are given for an embedded datastore.
    pub fn load(&self, store: &StoreBackend) -> Result<EtcdAccess, String> {
        if !matches!(store, StoreBackend::Etcd(_)) && (self.etcd_cafile.is_some() || self.etcd_user.is_some()) {
            return Err(
                "--etcd-cafile and --etcd-user are for --store=etcd://HOST:PORT, not for --store=embedded".into()
            );
        }

        let mut access = EtcdAccess::default();
        if let Some(authority) = self.etcd_cafile.clone() {
            let own = self.etcd_certfile.clone().zip(self.etcd_keyfile.clone()).map(Into::into);
            let loaded = access.with_tls(authority, own);
            access = loaded.map_err(|error| format!("--etcd-cafile, --etcd-certfile or --etcd-keyfile: {error}"))?;
        }

        let from_file = self.etcd_password_file.as_deref().map(read_password).transpose()?;
        if let Some((user, password)) = self.etcd_user.clone().zip(from_file.or_else(|| self.etcd_password.clone())) {
            access = access.with_credentials(user, Secret(password));
        }
        Ok(access)
    }
}

fn read_password(file: &Path) -> Result<String, String> {
    let flag = format!("--etcd-password-file {}", file.display());
    let text = std::fs::read_to_string(file).map_err(|error| format!("{flag}: {error}"))?;
    let line = text.trim_start_matches('\u{feff}').lines().next().filter(|line| !line.is_empty());
    line.map(str::to_owned).ok_or_else(|| format!("{flag}: the first line is empty; want the password"))
}
