//! The write chain, the API server's admission pipeline. Every write takes the same path, whether it comes through
//! gRPC, through Kubernetes' HTTP API or from a controller: it passes the [`steps`], and then the [`Registry`] commits
//! it.
//!
//! | file | what it does |
//! |---|---|
//! | `steps.rs` | the table of the steps: their order, and who skips which |
//! | `run_steps.rs` | performs the steps |
//! | `create.rs`, `update.rs`, `delete.rs` | run the steps, commit, and retry after a conflict |
//! | `create_on_update.rs` | creates the object that a client's update has not found |
//! | `events.rs` | writes one event |
//! | `host_paths.rs` | decides whether a user may use paths of a node |
//! | `sidecars.rs` | changes the injected sidecars of an existing pod |
//! | `in_place.rs` | moves a running pod to another revision |
//! | `pod_preview.rs` | shows a new pod to the mutating webhooks |
//! | `built_in_objects.rs` | writes the objects that the server itself provides |
//! | `tokens.rs` | issues the service account tokens |

mod built_in_objects;
mod create;
mod create_on_update;
mod delete;
mod events;
mod host_paths;
mod in_place;
mod pod_preview;
mod rejected_pods;
mod run_steps;
mod sidecars;
mod steps;
mod tokens;
mod update;

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use minipod_apiserver_auth::{AccessControl, roles};
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    Kind,
    v1::{BindBatchRequest, BindResult, Object},
};

use self::steps::Step;
pub use self::{create::CommitObserver, host_paths::HostPathUse, in_place::RevisionOutcome};
use crate::{
    admission::sidecars::Injectors,
    events::Recorder,
    extensions::{self, Extensions},
    registry::{CreatedObject, Registry},
    request::{Origin, WriteRequest},
};

/// How long a write is retried while other writers change its object. Clients that specified no resourceVersion do not
/// retry a conflict themselves.
const CONFLICT_TIMEOUT: Duration = Duration::from_secs(30);

/// Binds pods to nodes. The crate minipod-apiserver-binding implements this.
pub trait PodBinder: Send + Sync {
    /// Binds the pods of a `BindBatch` request. Returns one result for each item, in the order of the items.
    ///
    /// # Errors
    /// When the request is invalid, or the datastore cannot be reached and nothing was written.
    fn bind(&self, request: BindBatchRequest) -> BoxFuture<'_, Result<Vec<BindResult>, ApiError>>;

    /// Writes a new pod, which the chain has admitted, and binds it to the node in its spec.
    ///
    /// # Errors
    /// When the pod's name is taken, or the node cannot accept it.
    fn create_on_node<'a>(
        &'a self,
        key: String,
        pod: &'a Object,
        dry_run: bool,
    ) -> BoxFuture<'a, Result<CreatedObject, ApiError>>;
}

/// The entry point for writes: runs admission, and commits the result.
#[expect(missing_docs, reason = "the types say what the fields are")]
pub struct WriteChain {
    pub registry: Arc<Registry>,
    pub binder: Arc<dyn PodBinder>,
    pub recorder: Recorder,
    pub access: Arc<AccessControl>,
    pub extensions: Arc<Extensions>,
    pub injectors: Injectors,
}

impl WriteChain {
    /// Whether any webhook or policy may get this request. A server that has just started first waits until it knows
    /// them all.
    async fn has_admission_rules(&self, request: &WriteRequest<'_>) -> Result<bool, ApiError> {
        if !steps::of(request).any(|step| matches!(step, Step::Mutation | Step::Policies | Step::ValidatingWebhooks)) {
            return Ok(false);
        }

        self.extensions.until_loaded().await?;
        Ok(self.extensions.has_rules_for(request))
    }

    /// After a client has written a rule for other writes, such as a role, a policy or a quota, waits until this server
    /// has picked up the change. So the change applies to the client's next request.
    async fn until_in_effect(&self, request: &WriteRequest<'_>) {
        let kind = request.resource.kind();
        let is_role = roles::KINDS.contains(&kind);
        let is_read_by_steps = extensions::KINDS.contains(&kind)
            || matches!(kind, Kind::ResourceQuota | Kind::LimitRange | Kind::Sidecar | Kind::ClusterSidecar);
        if request.origin != Origin::Client || !(is_role || is_read_by_steps) {
            return;
        }

        match Box::pin(self.registry.catch_up()).await {
            Ok(()) if is_role => self.access.roles.refresh(),
            Ok(()) => {}
            Err(error) => tracing::warn!(%error, %kind, "a change is stored, and counts only later"),
        }
    }
}

fn conflict_timeout(kind: Kind, key: &str) -> ApiError {
    let detail = format!("others kept changing it for {} s", CONFLICT_TIMEOUT.as_secs());
    ApiError::Stale { kind, key: key.to_owned(), detail }
}
