//! Kubeconfig files: the addresses of API servers, and the credentials for them. The format is Kubernetes', so kubectl
//! and other tools can use the same files.

mod format;
mod plugin;
mod resolve;
#[cfg(test)]
mod tests;
mod write;

use std::{
    collections::HashSet,
    io::{ErrorKind, Read},
    path::{Path, PathBuf},
};

use minipod_proto::manifest;
use serde::{Deserialize, Serialize};
use serde_json::Value as Json;

use self::format::{Cluster, Context, User};
pub use self::plugin::{CredentialPlugin, InteractiveMode, PluginCredentials, PluginOutputError, PluginVariable};
use crate::{authority::KeyAndCertificate, proxy::Proxy, tls::Trust};

/// Maximum size of a kubeconfig file, in bytes. Even a file with hundreds of clusters is only a few MB.
const MAX_BYTES: u64 = 32 << 20;

/// Why a kubeconfig file cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum KubeconfigError {
    /// A file cannot be read.
    #[error("read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: std::io::Error,
    },
    /// The file's content is invalid.
    #[error("{}: {why}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// The reason, with the invalid field and the expected value.
        why: String,
    },
}

/// The connection settings from a kubeconfig context: the API server's address and the user's credentials.
#[derive(Clone, PartialEq, Eq)]
pub struct Login {
    /// The URL of the API server.
    pub server: String,
    /// The servers that the client trusts.
    pub trust: Trust,
    /// The name in the server's certificate, if it is not the host of the URL.
    pub server_name: Option<String>,
    /// The client's certificate, if it has one.
    pub certificate: Option<KeyAndCertificate>,
    /// The client's bearer token, if it has one.
    pub token: Option<String>,
    /// The namespace for commands that do not specify one. Empty means the namespace `default`.
    pub namespace: String,
}

impl Login {
    /// Connection settings without credentials.
    #[must_use]
    pub fn anonymous(server: &str, trust: Trust) -> Login {
        let server = server.to_owned();
        Login { server, trust, server_name: None, certificate: None, token: None, namespace: String::new() }
    }
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Keys and tokens must not get into logs.
        write!(f, "Login({})", self.server)
    }
}

/// The user that a client impersonates. The authenticated user needs the RBAC verb `impersonate`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Impersonation {
    /// The name of the user.
    pub user: String,
    /// The groups of the user.
    pub groups: Vec<String>,
}

/// All settings of a kubeconfig context.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ResolvedContext {
    /// The context's own server, and the credentials.
    pub login: Login,
    /// The URLs of the cluster's other API servers.
    pub other_servers: Vec<String>,
    /// The fields `as` and `as-groups`.
    pub impersonation: Option<Impersonation>,
    /// The field `proxy-url`.
    pub proxy: Option<Proxy>,
}

impl ResolvedContext {
    /// The URLs of all API servers. The context's own server comes first.
    #[must_use]
    pub fn servers(&self) -> Vec<String> {
        std::iter::once(&self.login.server).chain(&self.other_servers).cloned().collect()
    }

    /// Adds the URLs that the context does not have yet.
    pub fn add_servers(&mut self, servers: impl IntoIterator<Item = String>) {
        for server in servers {
            if server != self.login.server && !self.other_servers.contains(&server) {
                self.other_servers.push(server);
            }
        }
    }
}

/// A kubeconfig file.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Kubeconfig {
    #[serde(rename = "apiVersion")]
    api_version: String,
    kind: String,
    clusters: Vec<Cluster>,
    users: Vec<User>,
    contexts: Vec<Context>,
    #[serde(rename = "current-context")]
    current_context: String,
}

impl Kubeconfig {
    /// Serializes the file as YAML.
    #[must_use]
    pub fn to_yaml(&self) -> String {
        manifest::value_to_yaml(serde_json::to_value(self).unwrap_or_default())
    }

    /// Reads a file.
    ///
    /// # Errors
    /// When the file cannot be read, is too large, or is not a kubeconfig.
    pub fn read(path: &Path) -> Result<Kubeconfig, KubeconfigError> {
        Kubeconfig::parse(&read_text(path)?, path)
    }

    /// Like [`Kubeconfig::read`], for the content of the file at `path`.
    ///
    /// # Errors
    /// When the content is not a kubeconfig.
    pub fn from_bytes(bytes: Vec<u8>, path: &Path) -> Result<Kubeconfig, KubeconfigError> {
        Kubeconfig::parse(&to_text(bytes, path)?, path)
    }

    /// Whether the bytes are a kubeconfig with a usable current context. If it refers to other files, only its syntax
    /// is checked.
    #[must_use]
    pub fn is_usable(bytes: &[u8]) -> bool {
        let path = Path::new("");
        let Ok(file) = Kubeconfig::from_bytes(bytes.to_vec(), path) else { return false };

        file.refers_to_files() || file.resolve(None, path, None).is_ok()
    }

    /// Whether a certificate, a key or a token is in another file.
    #[must_use]
    pub fn refers_to_files(&self) -> bool {
        self.clone().referenced_paths().next().is_some()
    }

    /// Merges several files as kubectl does for `KUBECONFIG`. The first file to define a given entry name or the
    /// current context wins. Missing and empty files are skipped. The paths in the result are absolute.
    ///
    /// # Errors
    /// As [`Kubeconfig::read`].
    pub fn merge(paths: &[PathBuf]) -> Result<Kubeconfig, KubeconfigError> {
        let mut all = Kubeconfig::default();
        for path in paths {
            let text = match read_text(path) {
                Err(KubeconfigError::Read { source, .. }) if source.kind() == ErrorKind::NotFound => continue,
                text => text?,
            };
            let Some(mut file) = Kubeconfig::parse_or_empty(&text, path)? else { continue };
            let absolute = std::path::absolute(path);
            file.anchor_paths(&absolute.map_err(|source| KubeconfigError::Read { path: path.clone(), source })?);
            add_new(&mut all.clusters, file.clusters, |cluster| &cluster.name);
            add_new(&mut all.users, file.users, |user| &user.name);
            add_new(&mut all.contexts, file.contexts, |context| &context.name);
            if all.current_context.is_empty() {
                all.current_context = file.current_context;
            }
        }

        Ok(all)
    }

    /// Resolves relative paths against the directory of `file`.
    fn anchor_paths(&mut self, file: &Path) {
        for path in self.referenced_paths() {
            *path = file.with_file_name("").join(&*path).display().to_string();
        }
        for exec in self.users.iter_mut().filter_map(|entry| entry.user.exec.as_mut()) {
            plugin::anchor_command(exec, file);
        }
    }

    fn referenced_paths(&mut self) -> impl Iterator<Item = &mut String> {
        let of_clusters = self.clusters.iter_mut().map(|entry| &mut entry.cluster.certificate_authority);
        let of_users = self.users.iter_mut().map(|entry| &mut entry.user);
        let of_users =
            of_users.flat_map(|user| [&mut user.client_certificate, &mut user.client_key, &mut user.token_file]);
        of_clusters.chain(of_users).filter(|path| !path.is_empty())
    }

    fn parse(text: &str, path: &Path) -> Result<Kubeconfig, KubeconfigError> {
        let empty = || content(path, "the file is empty, want apiVersion: v1 and kind: Config".to_owned());
        Kubeconfig::parse_or_empty(text, path)?.ok_or_else(empty)
    }

    fn parse_or_empty(text: &str, path: &Path) -> Result<Option<Kubeconfig>, KubeconfigError> {
        let mut value = manifest::parse_value(text).map_err(|problems| content(path, problems.to_string()))?;
        if value.is_null() {
            return Ok(None);
        }

        remove_nulls(&mut value);
        let read: Kubeconfig = serde_json::from_value(value).map_err(|error| content(path, error.to_string()))?;

        // client-go needs neither field.
        if !matches!(read.kind.as_str(), "" | "Config") || !matches!(read.api_version.as_str(), "" | "v1") {
            let found = format!("{} {}", read.api_version, read.kind);
            return Err(content(path, format!("found {:?}, want apiVersion: v1 and kind: Config", found.trim())));
        }
        Ok(Some(read))
    }

    /// The name of the current context, if there is one.
    #[must_use]
    pub fn current_context(&self) -> Option<&str> {
        Some(self.current_context.as_str()).filter(|name| !name.is_empty())
    }

    /// The names of the contexts.
    pub fn contexts(&self) -> impl Iterator<Item = &str> {
        self.contexts.iter().map(|context| context.name.as_str())
    }

    /// The addresses of all API servers in the file.
    pub fn servers(&self) -> impl Iterator<Item = &str> {
        self.clusters.iter().map(|cluster| cluster.cluster.server.as_str())
    }
}

fn content(path: &Path, why: String) -> KubeconfigError {
    KubeconfigError::Content { path: path.to_owned(), why }
}

fn read_text(path: &Path) -> Result<String, KubeconfigError> {
    let failed = |source| KubeconfigError::Read { path: path.to_owned(), source };
    let mut bytes = Vec::new();
    // The size of a pipe or a device is not known in advance.
    let mut limited = std::fs::File::open(path).map_err(failed)?.take(MAX_BYTES + 1);
    limited.read_to_end(&mut bytes).map_err(failed)?;
    if limited.limit() == 0 {
        return Err(content(path, format!("more than {MAX_BYTES} bytes are no kubeconfig")));
    }
    to_text(bytes, path)
}

fn to_text(bytes: Vec<u8>, path: &Path) -> Result<String, KubeconfigError> {
    String::from_utf8(bytes).map_err(|_| content(path, "the file is no text in UTF-8".to_owned()))
}

/// Go reads `null` as an absent field, and kubectl writes it for an empty list.
fn remove_nulls(value: &mut Json) {
    match value {
        Json::Object(fields) => {
            fields.retain(|_, field| !field.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Json::Array(elements) => elements.iter_mut().for_each(remove_nulls),
        _ => {}
    }
}

/// Adds the entries whose names `all` does not have yet.
fn add_new<T>(all: &mut Vec<T>, more: Vec<T>, name: fn(&T) -> &String) {
    let taken: HashSet<String> = all.iter().map(name).cloned().collect();
    all.extend(more.into_iter().filter(|entry| !taken.contains(name(entry))));
}
