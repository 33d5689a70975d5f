//! The inputs, result and working state of one computation of *sites*, the virtual hosts in the routing table of the
//! gateway (minipod's built-in ingress proxy). A *source* identifies the Ingress or Gateway API object that a route
//! comes from, and a *note* is a diagnostic about it.

use std::{
    borrow::Cow,
    collections::{BTreeMap, BTreeSet, HashMap},
    sync::Arc,
};

use bytes::Bytes;

use super::{
    SiteInputs,
    budget::{Budget, NamespaceUsage},
    shared::SharedHost,
};
use crate::{
    endpoints::BackendRef,
    ingress::{HostRules, Ingress, Rule},
    key_pair::{ClusterCertificate, KeyPair},
    note::Note,
    objects::BackendService,
    passwords::{Passwords, SecretType},
    paths::Path,
};

/// The objects that Ingresses refer to. A key is `NAMESPACE/NAME`. Each method returns `None` for a missing object. The
/// caller can cache each result until its object changes.
pub trait ReferencedObjects {
    /// A Service.
    fn service(&mut self, key: &str) -> Option<Arc<BackendService>>;
    /// The data of a ConfigMap.
    fn config_map(&mut self, key: &str) -> Option<Arc<BTreeMap<String, String>>>;
    /// The certificate in a Secret.
    fn key_pair(&mut self, key: &str) -> Option<Arc<Result<KeyPair, String>>>;
    /// The users in a Secret.
    fn passwords(&mut self, key: &str, secret_type: SecretType) -> Option<Arc<Passwords>>;
    /// The cluster's certificate for a host. The host "" stands for the default certificate.
    fn cluster_certificate(&mut self, host: &str) -> Option<Arc<ClusterCertificate>>;
}

/// Everything computed from the Ingresses and Gateways, except endpoints.
#[derive(Default)]
pub struct SiteDecision {
    /// The JSON of each row by its key, without the rows of backends. Empty without routes.
    pub rows: BTreeMap<Arc<str>, Bytes>,
    /// The backends that the rows reference, by name.
    pub backends: BTreeMap<String, UsedBackend>,
    /// The notes of each Ingress by its key, and of each Gateway and route by its source.
    pub notes: BTreeMap<String, Vec<Note>>,
    /// The Ingresses and routes that contribute to a site on the nodes' ports 80 and 443.
    pub served: BTreeSet<String>,
    /// The hosts that need a certificate from the cluster, with the keys of their Ingresses.
    pub uncertified_hosts: BTreeMap<String, BTreeSet<String>>,
    /// The time at which a certificate next becomes valid or expires, in seconds since 1970.
    pub changes_at_s: Option<i64>,
    /// How much of its limits each namespace has used for these Ingresses.
    pub spent: HashMap<String, NamespaceUsage>,
}

impl SiteDecision {
    /// Records that the routes of `source` need a backend.
    pub(crate) fn use_backend(&mut self, source: &str, backend: &BackendRef) {
        let unused = || UsedBackend { backend: backend.clone(), sources: Vec::new() };
        let used = self.backends.entry(backend.name.clone()).or_insert_with(unused);
        if used.sources.last().is_none_or(|last| last != source) {
            used.sources.push(source.to_owned());
        }
    }
}

/// A backend that routes forward to.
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

/// The plan for one route.
pub(super) struct PlannedRoute<'a> {
    pub candidate: Candidate<'a>,
    pub path: Cow<'a, Path>,
    /// The Ingress whose access rules (such as authentication) apply to the route. With `None`, it rejects all
    /// requests.
    pub guarded_by: Option<&'a Ingress>,
    /// Whether the route exists only to enforce an access rule.
    pub is_added: bool,
}

impl<'a> PlannedRoute<'a> {
    pub fn of(candidate: Candidate<'a>) -> PlannedRoute<'a> {
        PlannedRoute {
            candidate,
            path: Cow::Borrowed(&candidate.rule.path),
            guarded_by: Some(candidate.ingress),
            is_added: false,
        }
    }
}

/// A site under construction: the rules for one host. All come from one namespace, or from its external auth server.
#[derive(Default)]
pub(super) struct SiteDraft<'a> {
    /// The Ingresses other than canaries, the oldest first.
    pub members: Vec<(&'a Ingress, &'a HostRules)>,
    /// Their rules.
    pub candidates: Vec<Candidate<'a>>,
    /// The routes for these rules, in their order.
    pub placed: Vec<PlannedRoute<'a>>,
    /// The rules of canaries.
    pub canaries: Vec<Candidate<'a>>,
    /// An Ingress that exceeds a limit, or has an unknown access rule for the whole host. The site then serves nothing.
    pub closed_by: Option<&'a Ingress>,
    /// The host requests of the one Gateway that gets the host, if no Ingress has it.
    pub shared: Vec<&'a SharedHost>,
}

impl SiteDraft<'_> {
    pub fn has_ingress(&self) -> bool {
        !self.members.is_empty() || self.closed_by.is_some()
    }

    /// Whether the host gets a site. A canary alone gives it none.
    pub fn has_site(&self) -> bool {
        self.has_ingress() || !self.shared.is_empty()
    }
}

/// The drafts by host.
pub(super) type SiteDrafts<'a> = BTreeMap<&'a str, SiteDraft<'a>>;

pub(super) struct SiteContext<'a> {
    pub objects: &'a mut dyn ReferencedObjects,
    pub inputs: SiteInputs<'a>,
    pub budget: Budget<'a>,
    /// The Secrets whose certificates are already charged to their namespace's size limit.
    pub counted_secrets: BTreeSet<String>,
    /// The hosts whose last chosen certificate is one that browsers trust.
    pub trusted_hosts: BTreeSet<String>,
    pub decision: SiteDecision,
}

impl<'a> SiteContext<'a> {
    pub fn new(
        inputs: &SiteInputs<'a>,
        objects: &'a mut dyn ReferencedObjects,
        decision: SiteDecision,
    ) -> SiteContext<'a> {
        let budget = Budget { elsewhere: Some(inputs.spent_elsewhere), ..Budget::default() };
        let (counted_secrets, trusted_hosts) = Default::default();
        SiteContext { objects, inputs: *inputs, budget, counted_secrets, trusted_hosts, decision }
    }

    pub fn note(&mut self, ingress: &Ingress, note: Note) {
        if let Some(notes) = self.decision.notes.get_mut(&ingress.key) {
            notes.push(note);
        }
    }

    /// Records that the table needs a backend. Returns its name.
    pub fn use_backend(&mut self, ingress: &Ingress, backend: &BackendRef) -> String {
        self.decision.use_backend(&ingress.key, backend);
        backend.name.clone()
    }
}
