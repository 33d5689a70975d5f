//! Tests that need authenticated clients: authorization, admission, auditing and tokens. They use [`SecureCluster`]
//! from `identity.rs`, an API server with TLS.

mod admission;
mod audit;
mod autoscalers;
mod built_in;
mod credentials;
mod custom_resources;
mod daemons;
mod deletions;
mod editors;
mod expired_certificates;
mod images;
mod kubernetes;
mod metrics;
mod mutating_policies;
mod oidc;
mod open_ports;
mod pods;
mod policies;
mod problems;
mod protocol;
mod restores;
mod reviews;
mod roles;
mod services;
mod sidecars;
mod streams;
mod table;
mod transports;
mod updates;
mod webhooks;

use minipod_client::{Client, ClientError, Options};
use minipod_identity::{
    authority::{MONTH, Subject},
    credentials::{Credentials, Secret},
    rbac::{ClusterRoleBinding, RoleBinding, RoleRef, Subject as RbacSubject},
    tls::OwnCertificate,
    user::MASTERS,
};
use minipod_proto::{
    manifest,
    v1::{CreateTokenRequest, Document, Object},
};

use crate::identity::SecureCluster;

/// The options of a client with long timeouts. The server shares the test's only thread, and on a busy machine its work
/// can block that thread for longer than a client usually waits.
fn long_timeout_options(servers: &str) -> Options {
    let timeout = std::time::Duration::from_secs(120);
    Options { connect_timeout: timeout, request_timeout: timeout, keep_alive: timeout, ..Options::servers(servers) }
}

impl SecureCluster {
    fn options(&self, name: &str, group: &str) -> Options {
        let subject = Subject { name: name.into(), group: group.into(), hosts: Vec::new(), lifetime: MONTH };
        let own = self.authority.issue(&subject, std::time::SystemTime::now()).expect("a certificate");
        let own = Some(OwnCertificate::new(&own).expect("a good certificate"));
        Options {
            credentials: Some(Credentials { own, ..Credentials::none(self.trust()) }),
            ..long_timeout_options(&self.url())
        }
    }

    fn client(&self, name: &str, group: &str) -> Client {
        Client::new(&self.options(name, group)).expect("a client")
    }

    fn admin(&self) -> Client {
        self.client("admin", MASTERS)
    }

    fn bearer(&self, token: &str) -> Client {
        Client::new(&Options { token: Some(Secret(token.into())), ..self.options("unused", "") }).expect("a client")
    }

    async fn add(&self, object: Object) -> Object {
        self.admin().create_object(object, false).await.expect("an administrator creates it")
    }

    /// Creates a service account in `default`, and returns a token for it.
    async fn account(&self, name: &str) -> String {
        self.add(object("ServiceAccount", &format!("name: {name}"), "")).await;
        let request = CreateTokenRequest { namespace: "default".into(), name: name.into(), ..Default::default() };
        self.admin().create_token(&request).await.expect("a token").token
    }
}

/// Parses an object of this kind. `metadata` and the other top-level `fields` are YAML in flow style, without braces.
fn object(kind: &str, metadata: &str, fields: &str) -> Object {
    let version = minipod_proto::Kind::from_name(kind).expect("a kind").api_version();
    let text = format!("{{apiVersion: {version}, kind: {kind}, metadata: {{{metadata}}}, {fields}}}");
    manifest::parse(&text).unwrap_or_else(|problems| panic!("{text}: {problems}")).remove(0)
}

fn yaml(text: &str) -> serde_json::Value {
    manifest::parse_value(text).unwrap_or_else(|problems| panic!("{text}: {problems}"))
}

/// A RoleBinding that gives `user` the ClusterRole `role`, or a ClusterRoleBinding if `namespace` is empty. The binding
/// is named after the user.
fn binding(namespace: &str, user: &str, role: &str) -> Object {
    let subjects = vec![RbacSubject::user(user)];
    let document = match namespace {
        "" => Document::of(&ClusterRoleBinding::new(user, role, subjects)),
        _ => Document::of(&RoleBinding::new(namespace, user, RoleRef::cluster_role(role), subjects)),
    };
    document.expect("JSON").into()
}

#[track_caller]
fn refused<T: std::fmt::Debug>(result: Result<T, ClientError>, why: &str) {
    let error = result.expect_err(why).to_string();
    assert!(error.contains(why), "want {why:?}: {error}");
}
