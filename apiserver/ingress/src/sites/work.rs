//! The inputs, the result and the state of one decision.

use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

use bytes::Bytes;

use super::{budget::Budget, shared::SharedHost};
use crate::{
    endpoints::BackendRef,
    ingress::{HostRules, Ingress, Rule},
    key_pair::{ClusterCertificate, KeyPair},
    note::Note,
    objects::Service,
    passwords::{Passwords, SecretType},
};

/// The objects that Ingresses refer to. A key is `NAMESPACE/NAME`. Each method returns `None` for a missing object.
/// The caller can keep each answer until its object changes.
pub trait Objects {
    /// A Service.
    fn service(&mut self, key: &str) -> Option<Arc<Service>>;
    /// The certificate in a Secret.
    fn key_pair(&mut self, key: &str) -> Option<Arc<Result<KeyPair, String>>>;
    /// The users in a Secret.
    fn passwords(&mut self, key: &str, secret_type: SecretType) -> Option<Arc<Passwords>>;
    /// The cluster's certificate for a host. The host "" stands for the default certificate.
    fn cluster_certificate(&mut self, host: &str) -> Option<Arc<ClusterCertificate>>;
}

/// All that the Ingresses and Gateways lead to, without the endpoints.
#[derive(Default)]
pub struct Decision {
    /// The JSON of each row by its key, without the rows of backends. Empty without routes.
    pub rows: BTreeMap<Arc<str>, Bytes>,
    /// The backends that the rows name, by name.
    pub backends: BTreeMap<String, UsedBackend>,
    /// The notes of each Ingress by its key, and of each Gateway and route by its source.
    pub notes: BTreeMap<String, Vec<Note>>,
    /// The Ingresses and routes that have a part in a site at the nodes' ports.
    pub served: BTreeSet<String>,
    /// The hosts that need a certificate from the cluster, with the keys of their Ingresses.
    pub uncertified_hosts: BTreeMap<String, BTreeSet<String>>,
    /// The time at which a certificate begins or ends next, in seconds since 1970.
    pub changes_at_s: Option<i64>,
}

impl Decision {
    /// Notes that the routes of `source` need a backend.
    pub(crate) fn use_backend(&mut self, source: &str, backend: &BackendRef) {
        let unused = || UsedBackend { backend: backend.clone(), sources: Vec::new() };
        let used = self.backends.entry(backend.name.clone()).or_insert_with(unused);
        if used.sources.last().is_none_or(|last| last != source) {
            used.sources.push(source.to_owned());
        }
    }
}

/// A backend that routes lead to.
pub struct UsedBackend {
    /// The Service and its port.
    pub backend: BackendRef,
    /// The sources of the routes that use it.
    pub sources: Vec<String>,
}

/// A rule with its Ingress.
#[derive(Clone, Copy)]
pub(super) struct Candidate<'a> {
    pub ingress: &'a Ingress,
    pub rule: &'a Rule,
}

/// The rules of one host. All are of one namespace.
#[derive(Default)]
pub(super) struct Draft<'a> {
    /// The Ingresses other than canaries, the oldest first.
    pub members: Vec<(&'a Ingress, &'a HostRules)>,
    /// Their rules.
    pub candidates: Vec<Candidate<'a>>,
    /// The rules of canaries.
    pub canaries: Vec<Candidate<'a>>,
    /// A guarded Ingress that is above a limit. Its paths must not fall to other routes, so the site serves nothing.
    pub closed_by: Option<&'a Ingress>,
    /// The wishes of the one Gateway that gets the host, if no Ingress has it.
    pub shared: Vec<&'a SharedHost>,
}

impl Draft<'_> {
    pub fn has_ingress(&self) -> bool {
        !self.members.is_empty() || self.closed_by.is_some()
    }
}

/// The drafts by host.
pub(super) type Drafts<'a> = BTreeMap<&'a str, Draft<'a>>;

pub(super) struct Work<'a> {
    pub objects: &'a mut dyn Objects,
    pub now_s: i64,
    pub budget: Budget<'a>,
    pub decision: Decision,
}

impl Work<'_> {
    pub fn note(&mut self, ingress: &Ingress, note: Note) {
        if let Some(notes) = self.decision.notes.get_mut(&ingress.key) {
            notes.push(note);
        }
    }

    /// Notes that the table needs a backend. Returns its name.
    pub fn use_backend(&mut self, ingress: &Ingress, backend: &BackendRef) -> String {
        self.decision.use_backend(&ingress.key, backend);
        backend.name.clone()
    }
}
