//! Builds the *policy* by which this server authorizes requests, from the RBAC roles and bindings in its cache of the
//! datastore.

use std::{
    sync::{Arc, Mutex},
    time::Duration,
};

use minipod_apiserver_cache::Cache;
use minipod_component_base::lock;
use minipod_identity::rbac::{ClusterObjects, Objects, Policy, applicable_defaults, reconcile};
use minipod_proto::Kind;
use serde::de::DeserializeOwned;
use tokio::sync::watch;
use tonic::Status;

/// The kinds of roles and bindings.
pub const KINDS: [Kind; 4] = [Kind::Role, Kind::ClusterRole, Kind::RoleBinding, Kind::ClusterRoleBinding];
/// How long a request waits until a newly started server has read its datastore.
pub(super) const FIRST_READ_TIMEOUT: Duration = Duration::from_secs(2);
/// The corresponding timeout for a node's request. A refused agent connects again, and the TLS handshakes of thousands
/// of agents would delay the read. An agent waits 10 s for its only server, and less if it knows another one.
pub(super) const FIRST_READ_TIMEOUT_OF_NODES: Duration = Duration::from_secs(8);

/// The roles and bindings of the cluster.
pub struct Roles {
    cache: Arc<Cache>,
    /// `None` until the cache is synced with the datastore.
    policy: watch::Sender<Option<Arc<Policy>>>,
    /// Locked during a whole [`Roles::refresh`], so that a slow call cannot replace a newer policy with an older one.
    source: Mutex<Source>,
}

/// The inputs of the current policy. A refresh does nothing while they are unchanged.
#[derive(Default)]
struct Source {
    /// The revisions of all roles and bindings. `None` forces the next refresh to build a policy.
    revisions: Option<Vec<i64>>,
    are_defaults_stored: bool,
}

impl Roles {
    pub(super) fn new(cache: Arc<Cache>) -> Roles {
        Roles { cache, policy: watch::Sender::new(None), source: Mutex::default() }
    }

    /// The current policy. It has no roles until the server has read its datastore.
    #[must_use]
    pub fn policy(&self) -> Arc<Policy> {
        self.policy.borrow().clone().unwrap_or_default()
    }

    /// Subscribes to changes of the policy.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Option<Arc<Policy>>> {
        self.policy.subscribe()
    }

    /// Waits up to `FIRST_READ_TIMEOUT` until the server has read its datastore, and fails if it has not. Before that
    /// read, the server knows neither roles nor revoked certificates.
    pub(super) async fn known(&self) -> Result<(), Status> {
        self.known_within(FIRST_READ_TIMEOUT).await
    }

    /// Same as [`Roles::known`], with another time limit.
    pub(super) async fn known_within(&self, limit: Duration) -> Result<(), Status> {
        if self.policy.borrow().is_some()
            || tokio::time::timeout(limit, self.changes().wait_for(Option::is_some)).await.is_ok()
        {
            return Ok(());
        }
        Err(Status::unavailable(
            "this API server has not read its datastore yet, so it cannot check permissions; try again",
        ))
    }

    /// Builds a new policy if the roles or bindings in the cache have changed. Call it only after the cache is filled.
    pub fn refresh(&self) {
        let cache = &self.cache;
        let mut source = lock(&self.source);
        let revisions = Some(KINDS.into_iter().flat_map(|kind| cache.all(kind)).map(|entry| entry.revision).collect());
        if source.revisions == revisions {
            return;
        }

        source.revisions = revisions;
        let mut objects = objects(cache);

        // The server writes the default roles and bindings at startup. The policy includes them before that, so that
        // requests need not wait for the write.
        if !source.are_defaults_stored {
            let missing = reconcile(&objects.cluster, &applicable_defaults(&objects).0).create;
            objects.cluster.roles.extend(missing.roles);
            objects.cluster.bindings.extend(missing.bindings);
        }

        self.policy.send_replace(Some(Arc::new(Policy::new(&objects))));
    }

    /// Records that the default roles are stored and in the cache. From now on, the policy consists only of stored
    /// objects.
    pub fn defaults_are_stored(&self) {
        *lock(&self.source) = Source { revisions: None, are_defaults_stored: true };
        self.refresh();
    }
}

/// All stored roles and bindings.
pub fn objects(cache: &Cache) -> Objects {
    Objects {
        cluster: cluster_objects(cache),
        roles: read(cache, Kind::Role),
        bindings: read(cache, Kind::RoleBinding),
    }
}

/// The stored ClusterRoles and ClusterRoleBindings.
pub fn cluster_objects(cache: &Cache) -> ClusterObjects {
    ClusterObjects { roles: read(cache, Kind::ClusterRole), bindings: read(cache, Kind::ClusterRoleBinding) }
}

fn read<T: DeserializeOwned>(cache: &Cache, kind: Kind) -> Vec<T> {
    let entries = cache.all(kind);
    let read = entries.iter().filter_map(|entry| {
        let read = entry.object.as_document()?.read();
        read.inspect_err(|error| tracing::error!(kind = %kind, key = entry.key, %error, "no effect")).ok()
    });
    read.collect()
}
