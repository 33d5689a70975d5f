//! Generates kubeconfig files. A file has one user, and a cluster and a context for each API server, because kubectl
//! supports only one server per cluster. The first context is the current one.

use minipod_proto::base64;
use sha2::{Digest, Sha256};

use super::{
    Kubeconfig, Login, ResolvedContext,
    format::{Cluster, ClusterFields, Context, ContextFields, Extension, SERVERS, ServerList, User, UserFields},
};
use crate::{Certificate, authority::KeyAndCertificate, tls::Trust};

/// The content of a new file.
struct KubeconfigBuilder<'a> {
    servers: &'a [String],
    /// The fields that the entries of all servers have in common.
    cluster: ClusterFields,
    user: &'a str,
    login: UserFields,
    namespace: &'a str,
}

impl Kubeconfig {
    /// A file for a user with a certificate. `ca` is the cluster CA certificate in PEM. The contexts are called
    /// `USER@minipod`, `USER@minipod-2` and so on.
    #[must_use]
    pub fn new(servers: &[String], ca: &str, user: &str, certificate: &KeyAndCertificate) -> Kubeconfig {
        KubeconfigBuilder {
            servers,
            cluster: cluster_with_ca(ca),
            user,
            login: user_with_certificate(certificate),
            namespace: "",
        }
        .named("")
    }

    /// A file for a user who authenticates with a token. All contexts get `namespace` as their namespace. Its entry
    /// names are unique to this file.
    #[must_use]
    pub fn with_token(servers: &[String], ca: &str, user: &str, token: String, namespace: &str) -> Kubeconfig {
        let login = UserFields { token, ..UserFields::default() };
        KubeconfigBuilder { servers, cluster: cluster_with_ca(ca), user, login, namespace }.distinct()
    }

    /// A kubeconfig with only the server and credentials in `login`. Its entry names are unique to this file.
    #[must_use]
    pub fn from_credentials(login: &Login) -> Kubeconfig {
        let login = login.clone();
        Kubeconfig::of_context(&ResolvedContext { login, other_servers: Vec::new(), impersonation: None, proxy: None })
    }

    /// A kubeconfig equivalent to `context`. Its entry names are unique to this file.
    #[must_use]
    pub fn of_context(context: &ResolvedContext) -> Kubeconfig {
        let login = &context.login;
        let cluster = ClusterFields {
            tls_server_name: login.server_name.clone().unwrap_or_default(),
            insecure_skip_tls_verify: matches!(login.trust, Trust::Everybody),
            proxy_url: context.proxy.as_ref().map(|proxy| proxy.url().to_owned()).unwrap_or_default(),
            ..cluster_with_ca(if let Trust::Authorities(pem) = &login.trust { pem } else { "" })
        };

        let mut fields = login.certificate.as_ref().map(user_with_certificate).unwrap_or_default();
        fields.token = login.token.clone().unwrap_or_default();
        let certificate = login.certificate.as_ref().and_then(|own| Certificate::from_pem(&own.certificate).ok());
        let mut user = certificate.as_ref().map_or("user", |certificate| certificate.user.name.as_str());
        if let Some(other) = &context.impersonation {
            user = &other.user;
            fields.as_user.clone_from(&other.user);
            fields.as_groups.clone_from(&other.groups);
        }

        KubeconfigBuilder { servers: &context.servers(), cluster, user, login: fields, namespace: &login.namespace }
            .distinct()
    }
}

fn cluster_with_ca(ca: &str) -> ClusterFields {
    ClusterFields { certificate_authority_data: base64::encode(ca.as_bytes()), ..ClusterFields::default() }
}

fn user_with_certificate(certificate: &KeyAndCertificate) -> UserFields {
    UserFields {
        client_certificate_data: base64::encode(certificate.certificate.as_bytes()),
        client_key_data: base64::encode(certificate.key.as_bytes()),
        ..UserFields::default()
    }
}

impl KubeconfigBuilder<'_> {
    /// Builds the file with a content digest in every entry name, because with `KUBECONFIG=a:b` an entry in `a` shadows
    /// one with the same name in `b`.
    fn distinct(&self) -> Kubeconfig {
        let digest = Sha256::digest(self.named("").to_yaml());
        self.named(&format!("-{:02x}{:02x}{:02x}", digest[0], digest[1], digest[2]))
    }

    fn named(&self, suffix: &str) -> Kubeconfig {
        let user = format!("{}{suffix}", self.user);
        let mut file = Kubeconfig { api_version: "v1".to_owned(), kind: "Config".to_owned(), ..Kubeconfig::default() };
        for (index, server) in self.servers.iter().enumerate() {
            let name = if index == 0 { format!("minipod{suffix}") } else { format!("minipod{suffix}-{}", index + 1) };
            let context =
                ContextFields { cluster: name.clone(), user: user.clone(), namespace: self.namespace.to_owned() };
            file.contexts.push(Context { name: format!("{}@{name}", self.user), context });
            let cluster =
                ClusterFields { server: server.clone(), extensions: self.extensions(), ..self.cluster.clone() };
            file.clusters.push(Cluster { name, cluster });
        }

        file.users.push(User { name: user, user: self.login.clone() });
        file.current_context = file.contexts.first().map(|context| context.name.clone()).unwrap_or_default();
        file
    }

    fn extensions(&self) -> Vec<Extension> {
        if self.servers.len() < 2 || !self.servers.iter().all(|server| server.starts_with("https://")) {
            return Vec::new();
        }
        let extension = serde_json::to_value(ServerList { servers: self.servers.to_vec() }).unwrap_or_default();
        vec![Extension { name: SERVERS.to_owned(), extension }]
    }
}
