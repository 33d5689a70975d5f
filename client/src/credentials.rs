//! Finds the credentials (a `Login`: certificate or token) for an `https://` server when the caller has given only the
//! address. Also finds minictl's configuration file, and the address of the API server on this machine.
//!
//! The search order is `MINIPOD_KUBECONFIG`, the kubeconfig files of minictl's contexts, and the local API server's
//! admin kubeconfig. The search never reads `KUBECONFIG` or `~/.kube/config`, which may be for a production cluster.

use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use minipod_identity::kubeconfig::{Kubeconfig, KubeconfigError, Login, ResolvedContext};
use minipod_proto::manifest;

use crate::options::DEFAULT_SERVER;

/// The environment variable with the path of a kubeconfig file.
pub const KUBECONFIG_VARIABLE: &str = "MINIPOD_KUBECONFIG";
/// The administrator's kubeconfig of an API server with the default data directory.
pub const LOCAL_ADMIN: &str = "/var/lib/minipod/store/pki/admin.conf";
/// Timeout for a local connection.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The credentials from [`find_context`]. Also `None` if that context uses impersonation (`as`), which a [`Login`]
/// cannot represent.
#[must_use]
pub fn find(server: &str, config: Option<&Path>) -> Option<Login> {
    let found = find_context(server, config, None).ok()??;
    found.impersonation.is_none().then_some(found.login)
}

/// The context for a server, from the first file that has one. `config` overrides the path of minictl's configuration.
/// `token` replaces the credentials of the file.
///
/// # Errors
/// When the context of that file cannot be used. The search stops there, because a later file may grant more
/// permissions.
pub fn find_context(
    server: &str,
    config: Option<&Path>,
    token: Option<&str>,
) -> Result<Option<ResolvedContext>, KubeconfigError> {
    let names_server = |context: &ResolvedContext| context.servers().iter().any(|own| is_same_server(own, server));
    let of_context = |(servers, path): (String, PathBuf)| {
        let is_paired = servers.split(',').any(|own| is_same_server(own, server));
        in_file(&path, token, |context| is_paired || names_server(context))
    };

    // The credentials of the local API server also apply to `localhost` with the same port, whichever host its file
    // specifies.
    let is_local = |context: &ResolvedContext| {
        let port = context.login.server.rsplit(':').next().unwrap_or_default();
        names_server(context) || is_same_server(&format!("localhost:{port}"), server)
    };
    variable(KUBECONFIG_VARIABLE)
        .and_then(|path| in_file(&path, token, names_server))
        .or_else(|| contexts(&config_path(config)?)?.into_iter().find_map(of_context))
        .or_else(|| in_file(Path::new(LOCAL_ADMIN), token, is_local))
        .transpose()
}

/// The first address of [`local_servers`], or else [`DEFAULT_SERVER`].
#[must_use]
pub fn local_server() -> String {
    local_servers().into_iter().next().unwrap_or_else(|| DEFAULT_SERVER.to_owned())
}

/// The addresses of the local API server's cluster. If something listens on the plaintext [`DEFAULT_SERVER`], that is
/// the only one. Otherwise they come from [`LOCAL_ADMIN`], reachable or not, and the result is empty if that file is
/// unreadable. Blocks while it tries to connect.
#[must_use]
pub fn local_servers() -> Vec<String> {
    let mut addresses = authority(DEFAULT_SERVER).to_socket_addrs().into_iter().flatten();
    if addresses.any(|address| TcpStream::connect_timeout(&address, LOCAL_CONNECT_TIMEOUT).is_ok()) {
        return vec![DEFAULT_SERVER.to_owned()];
    }
    match in_file(Path::new(LOCAL_ADMIN), None, |_| true) {
        Some(Ok(context)) => context.servers(),
        _ => Vec::new(),
    }
}

/// The path of minictl's configuration file: `given`, or else the value of `MINIPOD_CONFIG`, or else
/// `minipod/config.yaml` in `$XDG_CONFIG_HOME` or `$HOME/.config`. `None` if none of these is set.
#[must_use]
pub fn config_path(given: Option<&Path>) -> Option<PathBuf> {
    given.map(Path::to_owned).or_else(|| variable("MINIPOD_CONFIG")).or_else(|| {
        let dir = variable("XDG_CONFIG_HOME").or_else(|| Some(variable("HOME")?.join(".config")))?;
        Some(dir.join("minipod/config.yaml"))
    })
}

fn variable(name: &str) -> Option<PathBuf> {
    std::env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from)
}

/// The servers and kubeconfig path of each minictl context that has a kubeconfig, current context first.
fn contexts(config: &Path) -> Option<Vec<(String, PathBuf)>> {
    let file = manifest::parse_value(&std::fs::read_to_string(config).ok()?).ok()?;
    let mut all: Vec<_> = file["contexts"].as_array()?.iter().collect();
    all.sort_by_key(|context| context["name"] != file["currentContext"]);
    let found = all.into_iter().filter_map(|context| {
        Some((context["server"].as_str().unwrap_or_default().to_owned(), context["kubeconfig"].as_str()?.into()))
    });
    Some(found.collect())
}

/// The context of a file whose cluster `is_wanted`: the current context, or else the first usable one.
fn in_file(
    path: &Path,
    token: Option<&str>,
    is_wanted: impl Fn(&ResolvedContext) -> bool,
) -> Option<Result<ResolvedContext, KubeconfigError>> {
    let file =
        Kubeconfig::read(path).inspect_err(|error| tracing::debug!(%error, "no credentials from this file")).ok()?;
    let matches = |name: Option<&str>| file.resolve_anonymous(name, path).is_ok_and(|context| is_wanted(&context));
    if matches(None) {
        return Some(file.resolve(None, path, token));
    }
    let wanted = file.contexts().filter(|name| matches(Some(name)));
    wanted.map(|name| file.resolve(Some(name), path, token)).min_by_key(Result::is_err)
}

/// Whether two URLs refer to the same server.
fn is_same_server(one: &str, other: &str) -> bool {
    authority(one) == authority(other)
}

/// The `HOST:PORT` of a URL.
fn authority(url: &str) -> String {
    let rest = url.split_once("://").map_or(url, |(_, rest)| rest).trim().trim_end_matches('/').to_ascii_lowercase();
    rest.strip_prefix("localhost:").map(|port| format!("127.0.0.1:{port}")).unwrap_or(rest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn credentials_apply_to_one_server() {
        assert!(is_same_server("https://A:6443/", "https://a:6443"));
        assert!(!is_same_server("https://a:6443", "https://a:6444"));
    }
}
