//! Gives the user of `init --ssh` access to the new cluster, and saves it as a context.
//!
//! The certificate in `admin.conf` cannot be revoked, so it stays on the machine. The user gets the token of a
//! ServiceAccount with the role `cluster-admin` instead.

use std::path::{Path, PathBuf};

use minipod_client::{Kubeconfig, config_path};
use minipod_identity::tls::Trust;
use serde_json::json;

use super::session::Session;
use crate::connection::config_file::{ConfigFile, Context};
use crate::error::CliError;
use crate::files;

/// The namespace of the ServiceAccount.
pub const NAMESPACE: &str = "kube-system";
/// Longest name of an account or a default context.
const MAX_NAME_CHARS: usize = 63;

/// Applies the manifest on standard input, and prints a kubeconfig for the account `$1` in the namespace `$2`. It is
/// valid for a year. Root's own contexts may belong to another cluster, and the local port may lack TLS, so the script
/// hides the former and avoids the latter.
const ISSUE: &str = r#"set -e;
    unset HOME XDG_CONFIG_HOME XDG_CACHE_HOME MINIPOD_CONFIG MINIPOD_SERVER MINIPOD_KUBECONFIG KUBECONFIG;
    minictl apply -f - >/dev/null;
    minictl kubeconfig | minictl --kubeconfig /dev/stdin create kubeconfig "$1" --namespace "$2" --duration 8760h"#;

/// The name of the ServiceAccount and its binding. It is the same in every run, and differs between computers, so that
/// a lost one can be locked out alone.
pub fn account_name() -> String {
    let user = std::env::var("USER").unwrap_or_default();
    let uname = std::process::Command::new("uname").arg("-n").output();
    let host = uname.map(|output| String::from_utf8_lossy(&output.stdout).into_owned()).unwrap_or_default();
    dns_label(&format!("admin {user} {}", host.split('.').next().unwrap_or_default()))
}

fn dns_label(text: &str) -> String {
    let words = text.split(|sign: char| !sign.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
    let mut label = words.collect::<Vec<_>>().join("-").to_ascii_lowercase();
    label.truncate(MAX_NAME_CHARS);
    label.trim_end_matches('-').to_owned()
}

/// Creates the account if necessary, and returns a kubeconfig for it.
pub async fn issue(session: &Session, account: &str) -> Result<Kubeconfig, CliError> {
    let manifest = json!({"apiVersion": "v1", "kind": "List", "items": [
        {"apiVersion": "v1", "kind": "ServiceAccount", "metadata": {"name": account, "namespace": NAMESPACE}},
        {
            "apiVersion": "rbac.authorization.k8s.io/v1",
            "kind": "ClusterRoleBinding",
            "metadata": {"name": account},
            "roleRef": {"apiGroup": "rbac.authorization.k8s.io", "kind": "ClusterRole", "name": "cluster-admin"},
            "subjects": [{"kind": "ServiceAccount", "name": account, "namespace": NAMESPACE}],
        },
    ]});
    let arguments = [account.to_owned(), NAMESPACE.to_owned()];
    let printed = session.output("create your credentials", ISSUE, &arguments, manifest.to_string().as_bytes()).await?;

    sanitize(printed).map_err(|why| {
        let message = format!("{} has sent an unusable kubeconfig: {why}", session.destination);
        CliError::failed(message, "run the command again")
    })
}

/// Rebuilds a kubeconfig from only its servers, CA and token. The machine must not be able to make this computer run a
/// plugin, or read a file and send it as a token.
fn sanitize(printed: String) -> Result<Kubeconfig, String> {
    let path = Path::new("kubeconfig");
    let file = Kubeconfig::from_bytes(printed.into_bytes(), path).map_err(|error| error.to_string())?;
    if file.refers_to_files() {
        return Err("it refers to files".to_owned());
    }

    let mut context = file.resolve(None, path, None).map_err(|error| error.to_string())?;
    if context.login.token.is_none() || !matches!(context.login.trust, Trust::Authorities(_)) {
        return Err("it lacks the token or the CA".to_owned());
    }

    // The user works in `default`, and not in the account's namespace.
    context.login.namespace.clear();
    context.proxy = None;
    Ok(Kubeconfig::of_context(&context))
}

/// minictl's configuration, to which a new cluster's context is added.
pub struct Contexts {
    config_path: PathBuf,
}

/// A context that [`Contexts::save`] has written.
pub struct SavedContext {
    pub name: String,
    pub kubeconfig: PathBuf,
}

impl Contexts {
    /// Fails now if the configuration is unusable, before the machine is changed. `flag` is the value of `--config`.
    pub fn open(flag: Option<&Path>) -> Result<Contexts, CliError> {
        let path = config_path(flag).ok_or_else(|| {
            CliError::usage("there is no home directory for the cluster's credentials", "add --config FILE")
        })?;
        ConfigFile::load(Some(&path))?;
        Ok(Contexts { config_path: std::path::absolute(&path).map_err(CliError::file("find", &path))? })
    }

    /// Saves `kubeconfig` and makes its context the current one. If the `wanted` name belongs to something else, the
    /// context gets a number.
    pub fn save(&self, wanted: &str, kubeconfig: &Kubeconfig) -> Result<SavedContext, CliError> {
        let mut config = ConfigFile::load(Some(&self.config_path))?;
        let dir = self.config_path.with_file_name("clusters");

        let mut saved = candidate(&dir, wanted.to_owned());
        let mut number = 1;
        while !is_available(&config, &saved, kubeconfig) {
            number += 1;
            saved = candidate(&dir, format!("{wanted}-{number}"));
        }

        std::fs::create_dir_all(&dir).map_err(CliError::file("make directory", &dir))?;
        files::write_private(&saved.kubeconfig, kubeconfig.to_yaml().as_bytes())?;

        if !config.contexts.iter().any(|context| context.name == saved.name) {
            let kubeconfig = saved.kubeconfig.display().to_string();
            config.contexts.push(Context { name: saved.name.clone(), kubeconfig, ..Context::default() });
        }
        config.current.clone_from(&saved.name);
        config.save(Some(&self.config_path))?;
        Ok(saved)
    }
}

fn candidate(dir: &Path, name: String) -> SavedContext {
    let file_name = name.replace(|sign: char| !sign.is_alphanumeric() && !"-_.".contains(sign), "_");
    SavedContext { kubeconfig: dir.join(format!("{file_name}.conf")), name }
}

/// Whether the candidate's name and file are unused, or stem from an earlier run for the same cluster.
fn is_available(config: &ConfigFile, candidate: &SavedContext, new: &Kubeconfig) -> bool {
    let path = &candidate.kubeconfig;
    let existing = config.contexts.iter().find(|context| context.name == candidate.name);
    if existing.is_some_and(|context| Path::new(&context.kubeconfig) != path) {
        return false;
    }

    let trust = |file: &Kubeconfig| file.resolve_anonymous(None, path).ok().map(|context| context.login.trust);
    path.symlink_metadata().is_err() || Kubeconfig::read(path).is_ok_and(|old| trust(&old) == trust(new))
}

#[cfg(test)]
mod tests {
    use minipod_identity::authority::CertificateAuthority;

    use super::*;

    #[test]
    fn account_names_are_dns_labels() {
        assert_eq!(dns_label("admin Anna_B Anna's MacBook\n"), "admin-anna-b-anna-s-macbook");
        assert_eq!(dns_label("admin  é"), "admin");
        assert_eq!(dns_label(&format!("{} b", "a".repeat(62))), "a".repeat(62));
    }

    #[test]
    fn a_machine_can_send_only_servers_a_ca_and_a_token() {
        let ca = CertificateAuthority::create(minipod_clock::now()).expect("a CA");
        let servers = ["https://a:1".to_owned()];
        let sent = Kubeconfig::with_token(&servers, ca.certificate(), "anna", "t".to_owned(), NAMESPACE).to_yaml();
        let login = sanitize(sent.clone()).expect("usable").login(None, Path::new("")).expect("usable");
        assert_eq!((login.token.as_deref(), login.namespace.as_str()), (Some("t"), ""));

        for (user, why) in [("tokenFile: secret", "refers to files"), ("exec: {command: a}", "another program")] {
            let said = sanitize(sent.replace("token: t", user)).expect_err(user);
            assert!(said.contains(why), "{said}");
        }
    }
}
