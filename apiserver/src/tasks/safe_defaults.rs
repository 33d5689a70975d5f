//! Records two defaults of a cluster that is closed by default as labels, where an administrator sees and changes them:
//!
//! - A namespace with [editors] enforces the Pod Security Standard `baseline`. Without the label, a user with the role
//!   `admin` could lift that by replacing their own binding.
//! - A public node of a cluster with private nodes publishes only on request.

use std::{sync::Arc, time::Duration};

use minipod_api_types::ClusterView as _;
use minipod_apiserver_auth::tokens::is_user_account;
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_runtime::{Controller, ObjectChange, TaskOutcome, TaskQueue, writes::write_unless_changed};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_write::{
    editors::{self, ENFORCE_LABEL},
    pod_security::Level,
    registry::{Registry, UpdateDecision},
};
use minipod_proto::{
    Kind, Resource,
    publishing::{self, POLICY_LABEL, POLICY_REQUESTED},
    v1::{Node, Object},
};

/// How often to check whether the upgrade has been finished, while it is not.
const LEVEL_CHECK_EVERY: Duration = Duration::from_secs(2);

/// What one task labels.
#[derive(Debug, Clone, Hash, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Labelled {
    Nodes,
    Namespaces,
}

pub(crate) struct SafeDefaultsController {
    pub registry: Arc<Registry>,
}

impl SafeDefaultsController {
    /// The objects that lack their label, each with that label.
    fn unlabelled(&self, task: &Labelled) -> Vec<(Object, &'static str, String)> {
        let cache = &*self.registry.cache;
        match task {
            Labelled::Namespaces => editors::namespaces_to_label(&self.registry)
                .iter()
                .map(|namespace| (Object::clone(namespace), ENFORCE_LABEL, Level::Baseline.to_string()))
                .collect(),
            Labelled::Nodes => {
                let entries = cache.all(Kind::Node);
                let nodes = entries.iter().filter_map(|entry| entry.object.as_node());
                let (public, private): (Vec<&Node>, Vec<&Node>) = nodes.partition(|node| publishing::is_public(node));

                let open =
                    public.into_iter().filter(|node| publishing::needs_requested_policy(node, private.iter().copied()));
                open.map(|node| (node.clone().into(), POLICY_LABEL, POLICY_REQUESTED.to_owned())).collect()
            }
        }
    }
}

fn is_labelled(namespace: &CachedObject) -> bool {
    namespace.object.peek_metadata().meta().labels.contains_key(ENFORCE_LABEL)
}

/// What decides whether any node needs the label.
fn policy_inputs(entry: &CachedObject) -> Option<[bool; 3]> {
    let object = entry.object.peek();
    let node = object.as_node()?;
    let has_policy = node.meta().labels.contains_key(POLICY_LABEL);

    Some([publishing::is_public(node), publishing::ipv4_addresses(node).is_empty(), has_policy])
}

impl Controller for SafeDefaultsController {
    type Key = Labelled;

    const NAME: &'static str = "safe_defaults";

    fn watches(kind: Kind) -> bool {
        matches!(
            kind,
            Kind::Node | Kind::Namespace | Kind::ServiceAccount | Kind::Role | Kind::ClusterRole | Kind::RoleBinding
        )
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<Labelled>) {
        let Some(after) = change.after else { return };
        let task = match change.kind {
            Kind::Node => {
                let has_changed = change.before.and_then(|before| policy_inputs(before)) != policy_inputs(after);
                has_changed.then_some(Labelled::Nodes)
            }
            // A new namespace has no bindings yet, but an update may remove the label.
            Kind::Namespace => (change.before.is_some() && !is_labelled(after)).then_some(Labelled::Namespaces),
            // The task reads all bindings, and these kinds concern only their own namespace.
            Kind::Role | Kind::RoleBinding => {
                let namespace = self.registry.cache.get(Kind::Namespace, after.namespace());
                namespace.is_none_or(|namespace| !is_labelled(&namespace)).then_some(Labelled::Namespaces)
            }
            Kind::ServiceAccount => is_user_account(after.object.peek().meta()).then_some(Labelled::Namespaces),
            _ => Some(Labelled::Namespaces),
        };
        queue.extend(task);
    }

    async fn reconcile(&self, task: &Labelled, _: Option<String>) -> Result<TaskOutcome, ApiError> {
        if !self.registry.cache.is_closed_by_default() {
            return Ok(TaskOutcome::again_after(LEVEL_CHECK_EVERY));
        }

        self.registry.settings.known().await?;
        for (mut object, key, value) in self.unlabelled(task) {
            if let Some(meta) = object.meta_mut() {
                meta.labels.insert(key.to_owned(), value);
            }
            if !write_unless_changed(&self.registry, object, UpdateDecision::put).await? {
                return Ok(TaskOutcome::Outdated);
            }
        }

        Ok(TaskOutcome::DONE)
    }
}
