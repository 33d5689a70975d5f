//! Finds the login (certificate or token) for an `https://` server when the caller has given only the address. Also
//! finds minictl's configuration file, and the address of the API server on this machine.
//!
//! The search for a login looks in the file that `MINIPOD_KUBECONFIG` names, in the kubeconfig files of minictl's
//! contexts, and then in the file that an API server on this machine has written for its administrator. It never reads
//! `~/.kube/config`, which may be for a production cluster.

use std::net::{TcpStream, ToSocketAddrs};
use std::path::{Path, PathBuf};
use std::time::Duration;

use minipod_identity::kubeconfig::{Kubeconfig, Login};
use minipod_proto::manifest;

use crate::options::DEFAULT_SERVER;

/// The environment variable with the path of a kubeconfig file.
pub const KUBECONFIG_VARIABLE: &str = "MINIPOD_KUBECONFIG";
/// The administrator's kubeconfig of an API server with the default data directory.
pub const LOCAL_ADMIN: &str = "/var/lib/minipod/store/pki/admin.conf";
/// Time limit for a connection within this machine.
const LOCAL_CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// The login for a server, from the first file that has one. `config` overrides the path of minictl's configuration.
#[must_use]
pub fn find(server: &str, config: Option<&Path>) -> Option<Login> {
    let in_file = |path: &Path| logins(path).into_iter().find(|login| is_same_server(&login.server, server));
    let of_context = |(servers, path): (String, PathBuf)| {
        if servers.split(',').any(|own| is_same_server(own, server)) {
            logins(&path).into_iter().next()
        } else {
            in_file(&path)
        }
    };
    // The login of the local API server also applies to `localhost` with the same port, whichever host its file names.
    let is_local = |login: &Login| {
        let port = login.server.rsplit(':').next().unwrap_or_default();
        is_same_server(&login.server, server) || is_same_server(&format!("localhost:{port}"), server)
    };
    variable(KUBECONFIG_VARIABLE)
        .and_then(|path| in_file(&path))
        .or_else(|| contexts(&config_path(config)?)?.into_iter().find_map(of_context))
        .or_else(|| logins(Path::new(LOCAL_ADMIN)).into_iter().find(is_local))
}

/// The address of the API server on this machine, normally [`DEFAULT_SERVER`], which has no TLS. If nothing listens
/// there, this returns the address in [`LOCAL_ADMIN`], provided that it accepts connections. The function blocks while
/// it tries to connect.
#[must_use]
pub fn local_server() -> String {
    let is_open = |url: &str| {
        let mut addresses = authority(url).to_socket_addrs().into_iter().flatten();
        addresses.any(|address| TcpStream::connect_timeout(&address, LOCAL_CONNECT_TIMEOUT).is_ok())
    };
    match logins(Path::new(LOCAL_ADMIN)).into_iter().next() {
        Some(login) if !is_open(DEFAULT_SERVER) && is_open(&login.server) => login.server,
        _ => DEFAULT_SERVER.to_owned(),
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

/// The servers and the kubeconfig file of each of minictl's contexts that has such a file. The context in use is first.
fn contexts(config: &Path) -> Option<Vec<(String, PathBuf)>> {
    let file = manifest::parse_value(&std::fs::read_to_string(config).ok()?).ok()?;
    let mut all: Vec<_> = file["contexts"].as_array()?.iter().collect();
    all.sort_by_key(|context| context["name"] != file["currentContext"]);
    let found = all.into_iter().filter_map(|context| {
        Some((context["server"].as_str().unwrap_or_default().to_owned(), context["kubeconfig"].as_str()?.into()))
    });
    Some(found.collect())
}

/// The logins of a kubeconfig file. The login of the current context comes first.
fn logins(path: &Path) -> Vec<Login> {
    let file = Kubeconfig::read(path).inspect_err(|error| tracing::debug!(%error, "no login from this file"));
    let Ok(file) = file else { return Vec::new() };
    [None].into_iter().chain(file.contexts().map(Some)).filter_map(|name| file.login(name, path).ok()).collect()
}

/// Whether two URLs name the same server.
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
    fn a_login_is_for_one_server() {
        assert!(is_same_server("https://A:6443/", "https://a:6443"));
        assert!(!is_same_server("https://a:6443", "https://a:6444"));
    }
}
