//! Kubeconfig files: the addresses of API servers, and the credentials for them. The format is Kubernetes', so kubectl
//! and other tools can use the same files.

use std::path::{Path, PathBuf};

use minipod_proto::{base64, manifest};
use serde::{Deserialize, Serialize};

use crate::{authority::KeyAndCertificate, tls::Trust};

/// Maximum size of a kubeconfig file, in bytes. Even a file with hundreds of clusters has only a few MB.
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
        /// The reason, with the wrong field and what would be right.
        why: String,
    },
}

/// A cluster's address and a user's credentials.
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
    /// A login without credentials.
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

/// A kubeconfig file. Fields that minipod does not use are ignored.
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

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Cluster {
    name: String,
    cluster: ClusterFields,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct ClusterFields {
    server: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    certificate_authority: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    certificate_authority_data: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    tls_server_name: String,
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    insecure_skip_tls_verify: bool,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct User {
    name: String,
    user: UserFields,
}

#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, rename_all = "kebab-case")]
struct UserFields {
    #[serde(skip_serializing_if = "String::is_empty")]
    client_certificate: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    client_certificate_data: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    client_key: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    client_key_data: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    token: String,
    #[serde(rename = "tokenFile", skip_serializing_if = "String::is_empty")]
    token_file: String,
    #[serde(skip_serializing)]
    exec: Option<serde_json::Value>,
    #[serde(rename = "auth-provider", skip_serializing)]
    auth_provider: Option<serde_json::Value>,
}

impl std::fmt::Debug for UserFields {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        // Keys and tokens must not get into logs.
        f.write_str("UserFields")
    }
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct Context {
    name: String,
    context: ContextFields,
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
struct ContextFields {
    cluster: String,
    user: String,
    #[serde(skip_serializing_if = "String::is_empty")]
    namespace: String,
}

impl UserFields {
    fn of(certificate: &KeyAndCertificate) -> UserFields {
        UserFields {
            client_certificate_data: base64::encode(certificate.certificate.as_bytes()),
            client_key_data: base64::encode(certificate.key.as_bytes()),
            ..UserFields::default()
        }
    }
}

impl Kubeconfig {
    /// A file with one user, and a cluster and a context for each API server. The first context is the current one.
    /// `authority` is the PEM text of the cluster's CA.
    #[must_use]
    pub fn new(servers: &[String], authority: &str, user: &str, certificate: &KeyAndCertificate) -> Kubeconfig {
        Kubeconfig::of_user(servers, authority, user, UserFields::of(certificate), "")
    }

    /// As [`Kubeconfig::new`], for a user who logs in with a token. All contexts get `namespace` as their namespace.
    #[must_use]
    pub fn with_token(servers: &[String], authority: &str, user: &str, token: String, namespace: &str) -> Kubeconfig {
        Kubeconfig::of_user(servers, authority, user, UserFields { token, ..UserFields::default() }, namespace)
    }

    /// A kubeconfig that contains only this login.
    #[must_use]
    pub fn of_login(login: &Login) -> Kubeconfig {
        let authority = if let Trust::Authorities(pem) = &login.trust { pem.as_str() } else { "" };
        let mut user = login.certificate.as_ref().map(UserFields::of).unwrap_or_default();
        user.token = login.token.clone().unwrap_or_default();
        let mut file =
            Kubeconfig::of_user(std::slice::from_ref(&login.server), authority, "user", user, &login.namespace);
        for Cluster { cluster, .. } in &mut file.clusters {
            cluster.tls_server_name = login.server_name.clone().unwrap_or_default();
            cluster.insecure_skip_tls_verify = matches!(login.trust, Trust::Everybody);
        }
        file
    }

    fn of_user(servers: &[String], authority: &str, user: &str, fields: UserFields, namespace: &str) -> Kubeconfig {
        let name = |index: usize| if index == 0 { "minipod".to_owned() } else { format!("minipod-{}", index + 1) };
        let cluster = |(index, server): (usize, &String)| {
            let certificate_authority_data = base64::encode(authority.as_bytes());
            let cluster =
                ClusterFields { server: server.clone(), certificate_authority_data, ..ClusterFields::default() };
            Cluster { name: name(index), cluster }
        };
        let context = |index: usize| {
            let context =
                ContextFields { cluster: name(index), user: user.to_owned(), namespace: namespace.to_owned() };
            Context { name: format!("{user}@{}", name(index)), context }
        };
        Kubeconfig {
            api_version: "v1".to_owned(),
            kind: "Config".to_owned(),
            clusters: servers.iter().enumerate().map(cluster).collect(),
            users: vec![User { name: user.to_owned(), user: fields }],
            contexts: (0..servers.len()).map(context).collect(),
            current_context: context(0).name,
        }
    }

    /// The file's text.
    #[must_use]
    pub fn to_yaml(&self) -> String {
        manifest::value_to_yaml(serde_json::to_value(self).unwrap_or_default())
    }

    /// Reads a file.
    ///
    /// # Errors
    /// When the file cannot be read, is too large, or is not a kubeconfig.
    pub fn read(path: &Path) -> Result<Kubeconfig, KubeconfigError> {
        let failed = |source| KubeconfigError::Read { path: path.to_owned(), source };
        let bytes = std::fs::metadata(path).map_err(failed)?.len();
        if bytes > MAX_BYTES {
            return Err(content(path, format!("{bytes} bytes are no kubeconfig")));
        }
        Kubeconfig::parse(&std::fs::read_to_string(path).map_err(failed)?, path)
    }

    fn parse(text: &str, path: &Path) -> Result<Kubeconfig, KubeconfigError> {
        let value = manifest::parse_value(text).map_err(|problems| content(path, problems.to_string()))?;
        if value.is_null() {
            return Err(content(path, "the file is empty, want apiVersion: v1 and kind: Config".to_owned()));
        }
        let read: Kubeconfig = serde_json::from_value(value).map_err(|error| content(path, error.to_string()))?;
        if read.kind != "Config" || read.api_version != "v1" {
            let found = format!("{} {}", read.api_version, read.kind);
            return Err(content(path, format!("found {:?}, want apiVersion: v1 and kind: Config", found.trim())));
        }
        Ok(read)
    }

    /// The names of the contexts.
    pub fn contexts(&self) -> impl Iterator<Item = &str> {
        self.contexts.iter().map(|context| context.name.as_str())
    }

    /// The addresses of all API servers in the file.
    pub fn servers(&self) -> impl Iterator<Item = &str> {
        self.clusters.iter().map(|cluster| cluster.cluster.server.as_str())
    }

    /// The login of `context`, or of the current context if `context` is `None`. `path` is the path of the kubeconfig
    /// file. Relative paths in the kubeconfig start from that file's directory.
    ///
    /// # Errors
    /// When the context does not exist, is incomplete, or names a file that cannot be read.
    pub fn login(&self, context: Option<&str>, path: &Path) -> Result<Login, KubeconfigError> {
        let missing = |what: &str, name: &str| content(path, format!("there is no {what} {name:?}"));
        let name = match context.unwrap_or(&self.current_context) {
            "" => return Err(content(path, "current-context is empty: name a context with --context".to_owned())),
            name => name,
        };
        let context = self.contexts.iter().find(|known| known.name == name).ok_or_else(|| {
            let known: Vec<&str> = self.contexts().collect();
            content(path, format!("there is no context {name:?}, only: {}", known.join(", ")))
        })?;
        let context = &context.context;
        let cluster = self.clusters.iter().find(|cluster| cluster.name == context.cluster);
        let cluster = &cluster.ok_or_else(|| missing("cluster", &context.cluster))?.cluster;
        let anonymous = User::default();
        let user = match self.users.iter().find(|user| user.name == context.user) {
            Some(user) => user,
            None if context.user.is_empty() => &anonymous,
            None => return Err(missing("user", &context.user)),
        };
        let user = &user.user;
        let files = Files { config: path };
        let authority = files.content(
            ("certificate-authority", &cluster.certificate_authority),
            ("certificate-authority-data", &cluster.certificate_authority_data),
        )?;
        let certificate = files.content(
            ("client-certificate", &user.client_certificate),
            ("client-certificate-data", &user.client_certificate_data),
        )?;
        let key = files.content(("client-key", &user.client_key), ("client-key-data", &user.client_key_data))?;
        let certificate = match (certificate, key) {
            (Some(certificate), Some(key)) => Some(KeyAndCertificate { certificate, key }),
            (None, None) => None,
            (Some(_), None) => return Err(content(path, format!("user {:?} has no client-key", context.user))),
            (None, Some(_)) => return Err(content(path, format!("user {:?} has no client-certificate", context.user))),
        };
        let token = if user.token_file.is_empty() {
            Some(user.token.clone())
        } else {
            Some(files.read("tokenFile", &user.token_file)?)
        };
        let token = token.map(|token| token.trim().to_owned()).filter(|token| !token.is_empty());
        if certificate.is_none() && token.is_none() && (user.exec.is_some() || user.auth_provider.is_some()) {
            let why = format!("user {:?} logs in with another program, which minipod does not run", context.user);
            return Err(content(path, format!("{why}; use a token or a certificate")));
        }
        let trust = match authority {
            _ if cluster.insecure_skip_tls_verify => Trust::Everybody,
            Some(authority) => Trust::Authorities(authority),
            None => Trust::System,
        };
        let server_name = Some(cluster.tls_server_name.clone()).filter(|name| !name.is_empty());
        let (server, namespace) = (cluster.server.clone(), context.namespace.clone());
        Ok(Login { server, trust, server_name, certificate, token, namespace })
    }
}

fn content(path: &Path, why: String) -> KubeconfigError {
    KubeconfigError::Content { path: path.to_owned(), why }
}

/// Reads values that the kubeconfig either contains itself or refers to by a file name.
struct Files<'a> {
    config: &'a Path,
}

impl Files<'_> {
    /// Reads a value that either of two fields can give. `file` has a path. `data` has the content in base64, and takes
    /// precedence. Each argument is the field's name and the field's value.
    fn content(&self, file: (&str, &str), data: (&str, &str)) -> Result<Option<String>, KubeconfigError> {
        if !data.1.is_empty() {
            let decoded = base64::decode(data.1).and_then(|bytes| String::from_utf8(bytes).ok());
            let decoded =
                decoded.ok_or_else(|| content(self.config, format!("{} is no base64 of a PEM text", data.0)))?;
            return Ok(Some(decoded));
        }
        if file.1.is_empty() { Ok(None) } else { self.read(file.0, file.1).map(Some) }
    }

    fn read(&self, field: &str, file: &str) -> Result<String, KubeconfigError> {
        let path = self.config.parent().unwrap_or(Path::new("")).join(file);
        std::fs::read_to_string(&path)
            .map_err(|error| content(self.config, format!("{field}: read {}: {error}", path.display())))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn pem(text: &str) -> KeyAndCertificate {
        KeyAndCertificate { certificate: format!("cert {text}"), key: format!("key {text}") }
    }

    #[test]
    fn a_new_file_gives_its_login_again() {
        let path = Path::new("/x/admin.conf");
        let servers = ["https://10.0.0.1:6443", "https://10.0.0.2:6443"].map(str::to_owned);
        let made = Kubeconfig::new(&servers, "the ca", "admin", &pem("a"));
        let read = Kubeconfig::parse(&made.to_yaml(), path).expect("it can be read");
        assert_eq!(read, made);
        let login = read.login(None, path).expect("a login");
        assert_eq!(login.server, "https://10.0.0.1:6443");
        assert!(login.trust == Trust::Authorities("the ca".into()) && login.certificate == Some(pem("a")));
        assert!(read.login(Some("admin@minipod"), path).is_ok_and(|again| again == login));
        assert!(read.login(Some("admin@minipod-2"), path).is_ok_and(|second| second.server == servers[1]));
        assert!(read.servers().eq(servers.iter().map(String::as_str)));
    }

    #[test]
    fn a_file_of_kubectl_names_other_files() {
        let dir = tempfile::tempdir().expect("a directory");
        for (name, text) in [("ca.crt", "the ca"), ("t", " secret\n"), ("c", "cert b"), ("k", "key b")] {
            std::fs::write(dir.path().join(name), text).expect("written");
        }
        let path = dir.path().join("config");
        let text = "
apiVersion: v1
kind: Config
preferences: {}
clusters:
- {name: a, cluster: {server: 'https://a:6443', certificate-authority: ca.crt, tls-server-name: kubernetes}}
- {name: b, cluster: {server: 'https://b', insecure-skip-tls-verify: true}}
- {name: c, cluster: {server: 'https://c'}}
users:
- {name: token, user: {tokenFile: t}}
- {name: files, user: {client-certificate: c, client-key: k, username: x}}
- {name: half, user: {client-certificate: c}}
- {name: program, user: {exec: {command: aws}}}
contexts:
- {name: one, context: {cluster: a, user: token, namespace: web}}
- {name: two, context: {cluster: b, user: files}}
- {name: three, context: {cluster: c}}
- {name: half, context: {cluster: c, user: half}}
- {name: program, context: {cluster: c, user: program}}
- {name: nowhere, context: {cluster: d, user: token}}
- {name: nobody, context: {cluster: c, user: eve}}
current-context: one
";
        let read = Kubeconfig::parse(text, &path).expect("it can be read");
        let login = |name| read.login(name, &path);
        let one = login(None).expect("a login");
        assert_eq!((one.token.as_deref(), one.namespace.as_str()), (Some("secret"), "web"));
        assert!(one.trust == Trust::Authorities("the ca".into()) && one.server_name.as_deref() == Some("kubernetes"));
        let two = login(Some("two")).expect("a login");
        assert!(two.trust == Trust::Everybody && two.certificate == Some(pem("b")) && two.token.is_none());
        assert!(login(Some("three")).expect("a login").trust == Trust::System);
        for (name, why) in [
            ("half", "has no client-key"),
            ("program", "another program"),
            ("nowhere", "no cluster \"d\""),
            ("nobody", "no user \"eve\""),
            ("four", "only: one, two"),
        ] {
            let said = login(Some(name)).expect_err(name).to_string();
            assert!(said.contains(why) && said.starts_with(&path.display().to_string()), "{said}");
        }
    }

    #[test]
    fn other_files_are_refused_with_the_reason() {
        for (text, why) in [
            ("", "want apiVersion: v1"),
            ("kind: Pod\napiVersion: v1\n", "want apiVersion: v1 and kind: Config"),
            ("apiVersion: minipod.dev/v1\nkind: Config\n", "minipod.dev/v1 Config"),
            ("apiVersion: v1\nkind: Config\nclusters: 7\n", "invalid type"),
            ("{", "x"),
        ] {
            let said = Kubeconfig::parse(text, Path::new("x")).expect_err(text).to_string();
            assert!(said.contains(why), "{text:?}: {said}");
        }
    }
}
