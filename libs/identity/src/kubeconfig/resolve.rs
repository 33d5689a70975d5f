//! Resolves a kubeconfig context into client settings, including the server address and credentials (`Login`). A field
//! that the client cannot honour is an error, because the client must not act with more permissions, or connect by
//! another route, than the file specifies.

use std::path::Path;

use minipod_proto::base64;
use serde::Deserialize as _;
use serde_json::Value as Json;

use super::{
    CredentialPlugin, Impersonation, Kubeconfig, KubeconfigError, Login, ResolvedContext, content,
    format::{ClusterFields, ContextFields, SERVERS, ServerList, UserFields},
};
use crate::{
    authority::KeyAndCertificate,
    tls::{self, OwnCertificate, Trust},
};

impl Kubeconfig {
    /// The server and credentials of `context`, or of the current context if `context` is `None`. `path` is the path of
    /// the kubeconfig file. Relative paths in the kubeconfig are resolved against that file's directory.
    ///
    /// A [`Login`] has no proxy. The client connects directly, and a warning says so.
    ///
    /// # Errors
    /// As [`Kubeconfig::resolve`]. Also when the context sets `as` (impersonation), which a [`Login`] cannot hold.
    pub fn login(&self, context: Option<&str>, path: &Path) -> Result<Login, KubeconfigError> {
        let name = &self.context(context, path)?.cluster;
        let mut direct = self.clone();
        for entry in &mut direct.clusters {
            if entry.name == *name && !entry.cluster.proxy_url.is_empty() {
                tracing::warn!(file = %path.display(), "this program does not use proxy-url, and connects directly");
                entry.cluster.proxy_url.clear();
            }
        }

        let resolved = direct.resolve(context, path, None)?;
        if resolved.impersonation.is_some() {
            return Err(content(
                path,
                "this program does not support the field as: use credentials without it".to_owned(),
            ));
        }
        Ok(resolved.login)
    }

    /// All settings of a context, as in [`Kubeconfig::login`]. `token` replaces the credentials of the context's user.
    ///
    /// # Errors
    /// When the context does not exist, is incomplete, refers to a file that cannot be read, or has a field that
    /// minipod cannot honour. Also when its user needs a credential plugin.
    pub fn resolve(
        &self,
        context: Option<&str>,
        path: &Path,
        token: Option<&str>,
    ) -> Result<ResolvedContext, KubeconfigError> {
        let (resolved, exec) = self.resolve_user(context, path, token)?;
        if exec.is_some() {
            let name = &self.context(context, path)?.user;
            let why = format!(
                "user {name:?} logs in with another program, which only minictl runs, and only for a file that \
                 --kubeconfig, a context or KUBECONFIG selects; otherwise give minictl its --token"
            );
            return Err(content(path, why));
        }

        Ok(resolved)
    }

    /// Like [`Kubeconfig::resolve`], for a caller that runs credential plugins. If there is a plugin, the context has
    /// no credentials yet. As in kubectl, a token or a certificate takes precedence over a plugin.
    ///
    /// # Errors
    /// As [`Kubeconfig::resolve`], and when the `exec` field is invalid.
    pub fn resolve_with_plugin(
        &self,
        context: Option<&str>,
        path: &Path,
        token: Option<&str>,
    ) -> Result<(ResolvedContext, Option<CredentialPlugin>), KubeconfigError> {
        let (resolved, exec) = self.resolve_user(context, path, token)?;
        let Some(exec) = exec else { return Ok((resolved, None)) };

        let context = self.context(context, path)?;
        let plugin = CredentialPlugin::parse(exec, self.cluster(&context.cluster, path)?, &resolved.login, path)
            .map_err(|why| content(path, format!("user {:?}: exec: {why}", context.user)))?;
        Ok((resolved, Some(plugin)))
    }

    /// The settings of a context, and its user's `exec` field if the user has no other credentials.
    fn resolve_user(
        &self,
        context: Option<&str>,
        path: &Path,
        token: Option<&str>,
    ) -> Result<(ResolvedContext, Option<&Json>), KubeconfigError> {
        let mut resolved = self.resolve_anonymous(context, path)?;
        let name = &self.context(context, path)?.user;
        let nobody = UserFields::default();
        let entry = only(self.users.iter().filter(|user| user.name == *name), "user", name, path)?;
        let user = match entry {
            Some(user) => &user.user,
            None if name.is_empty() => &nobody,
            None => return Err(content(path, format!("there is no user {name:?}"))),
        };
        let wrong = |why: &str| content(path, format!("user {name:?} {why}"));
        resolved.impersonation = impersonation(user).map_err(wrong)?;
        if let Some(token) = token {
            resolved.login.token = Some(token.to_owned());
            return Ok((resolved, None));
        }

        let certificate =
            read_pem(path, "client-certificate", &user.client_certificate, &user.client_certificate_data)?;
        let key = read_pem(path, "client-key", &user.client_key, &user.client_key_data)?;
        let login = &mut resolved.login;
        login.certificate = match (certificate, key) {
            (Some(certificate), Some(key)) => Some(KeyAndCertificate { certificate, key }),
            (None, None) => None,
            (Some(_), None) => return Err(wrong("has no client-key")),
            (None, Some(_)) => return Err(wrong("has no client-certificate")),
        };
        if let Some(Err(error)) = login.certificate.as_ref().map(OwnCertificate::of_user) {
            return Err(wrong(&format!("has an unusable client-certificate or client-key: {error}")));
        }

        let token = if user.token_file.is_empty() {
            user.token.clone()
        } else {
            read_file(path, "tokenFile", &user.token_file)?
        };
        login.token = Some(token.trim().to_owned()).filter(|token| !token.is_empty());

        if login.certificate.is_none() && login.token.is_none() {
            if let Some(exec) = entry.and_then(|entry| entry.user.exec.as_ref()) {
                return Ok((resolved, Some(exec)));
            }

            if user.auth_provider.is_some() {
                return Err(wrong(
                    "has an auth-provider, which minipod does not run; use exec, or give minictl its --token",
                ));
            }

            if !user.username.is_empty() || !user.password.is_empty() {
                return Err(wrong(
                    "logs in with a password, which minipod does not take; use a token or a certificate",
                ));
            }
        }

        Ok((resolved, None))
    }

    /// The cluster and the namespace of a context, ignoring its user.
    ///
    /// # Errors
    /// When the context or its cluster does not exist or is invalid.
    pub fn resolve_anonymous(&self, context: Option<&str>, path: &Path) -> Result<ResolvedContext, KubeconfigError> {
        let context = self.context(context, path)?;
        let name = &context.cluster;
        let cluster = self.cluster(name, path)?;
        let wrong = |why: String| content(path, format!("cluster {name:?}: {why}"));
        let file = &cluster.certificate_authority;
        let data = &cluster.certificate_authority_data;
        let ca = read_pem(path, "certificate-authority", file, data)?;
        let trust = match ca {
            _ if cluster.insecure_skip_tls_verify => Trust::Everybody,
            Some(ca) => Trust::Authorities(ca),
            None => Trust::System,
        };
        if matches!(trust, Trust::Authorities(_)) {
            tls::client(&trust, None).map_err(|error| wrong(error.to_string()))?;
        }

        let proxy = match cluster.proxy_url.as_str() {
            "" => None,
            url => Some(url.parse().map_err(|why| wrong(format!("proxy-url: {why}")))?),
        };

        let login = Login {
            server_name: Some(cluster.tls_server_name.clone()).filter(|name| !name.is_empty()),
            namespace: context.namespace.clone(),
            ..Login::anonymous(&cluster.server, trust)
        };
        let mut resolved = ResolvedContext { login, other_servers: Vec::new(), impersonation: None, proxy };
        resolved.add_servers(at_port_443(&cluster.server));
        resolved.add_servers(listed_servers(cluster).map_err(wrong)?);
        Ok(resolved)
    }

    fn cluster(&self, name: &str, path: &Path) -> Result<&ClusterFields, KubeconfigError> {
        let entry = only(self.clusters.iter().filter(|cluster| cluster.name == name), "cluster", name, path)?;
        Ok(&entry.ok_or_else(|| content(path, format!("there is no cluster {name:?}")))?.cluster)
    }

    fn context(&self, name: Option<&str>, path: &Path) -> Result<&ContextFields, KubeconfigError> {
        let name = match name.unwrap_or(&self.current_context) {
            "" => return Err(content(path, "current-context is empty: name a context with --context".to_owned())),
            name => name,
        };
        match only(self.contexts.iter().filter(|known| known.name == name), "context", name, path)? {
            Some(context) => Ok(&context.context),
            None => {
                let known: Vec<&str> = self.contexts().collect();
                let others =
                    if known.is_empty() { "nor any other".to_owned() } else { format!("only: {}", known.join(", ")) };
                Err(content(path, format!("there is no context {name:?}, {others}")))
            }
        }
    }
}

/// Finds the entry with this name. Duplicates are an error, because other clients would use the second one.
fn only<T>(
    mut found: impl Iterator<Item = T>,
    what: &str,
    name: &str,
    path: &Path,
) -> Result<Option<T>, KubeconfigError> {
    let first = found.next();
    match found.next() {
        Some(_) => Err(content(path, format!("the {what} {name:?} is defined twice: remove or rename one"))),
        None => Ok(first),
    }
}

fn impersonation(user: &UserFields) -> Result<Option<Impersonation>, &'static str> {
    if !user.as_uid.is_empty() {
        return Err("has as-uid, but minipod impersonates only names and groups: remove the field");
    }
    if !user.as_user_extra.is_empty() {
        return Err("has as-user-extra, but minipod impersonates only names and groups: remove the field");
    }

    match user.as_user.as_str() {
        "" if user.as_groups.is_empty() => Ok(None),
        "" => Err("has as-groups without a user: add the field as"),
        name => Ok(Some(Impersonation { user: name.to_owned(), groups: user.as_groups.clone() })),
    }
}

/// The servers listed in the [`SERVERS`] extension. The list is used only if it contains the entry's own server.
/// Otherwise the user has pointed the entry elsewhere, perhaps at another cluster.
fn listed_servers(cluster: &ClusterFields) -> Result<Vec<String>, String> {
    let Some(found) = cluster.extensions.iter().find(|extension| extension.name == SERVERS) else {
        return Ok(Vec::new());
    };
    let list = ServerList::deserialize(&found.extension).map_err(|error| format!("{SERVERS}: {error}"))?;
    if let Some(plain) = list.servers.iter().find(|server| !server.starts_with("https://")) {
        return Err(format!("{SERVERS}: found {plain:?}, want https://HOST:PORT"));
    }
    if !list.servers.contains(&cluster.server) {
        return Ok(Vec::new());
    }

    Ok(list.servers)
}

/// The fallback address for `https://HOST` without a port. minipod's clients default to 6443, but kubectl to 443.
fn at_port_443(server: &str) -> Option<String> {
    let host = server.strip_prefix("https://")?.trim_end_matches('/');
    // Colons inside the brackets of an IPv6 address do not begin a port.
    (!host.contains('/') && host.rfind(':') <= host.rfind(']')).then(|| format!("https://{host}:443"))
}

/// Reads PEM that the kubeconfig at `config` specifies in one of two ways: as a path (`file`) in `field`, or as base64
/// (`data`) in the matching `-data` field, which takes precedence.
fn read_pem(config: &Path, field: &str, file: &str, data: &str) -> Result<Option<String>, KubeconfigError> {
    if !data.is_empty() {
        let decoded = base64::decode(data).and_then(|bytes| String::from_utf8(bytes).ok());
        return decoded.map(Some).ok_or_else(|| content(config, format!("{field}-data is no base64 of a PEM text")));
    }
    if file.is_empty() { Ok(None) } else { read_file(config, field, file).map(Some) }
}

fn read_file(config: &Path, field: &str, file: &str) -> Result<String, KubeconfigError> {
    let path = config.parent().unwrap_or(Path::new("")).join(file);
    std::fs::read_to_string(&path)
        .map_err(|error| content(config, format!("{field}: read {}: {error}", path.display())))
}
