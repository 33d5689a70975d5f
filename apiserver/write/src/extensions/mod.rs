//! The extensions that users add to the API: custom kinds, webhooks and admission policies.
//!
//! | file | what it does |
//! |---|---|
//! | `custom.rs` | finds the definitions of custom kinds, and converts objects between their versions |
//! | `mutation.rs` | lets mutating policies and webhooks change an object, in their order |
//! | `webhook_rules.rs` | decides which webhooks get a request |
//! | `webhooks.rs` | calls these webhooks |
//! | `webhook_call.rs` | sends one review, and checks that the response belongs to it |
//! | `webhook_response.rs` | reads the response of a webhook |
//! | `webhook_metrics.rs` | counts and times these calls |
//! | `review.rs` | describes a write for webhooks and policies |
//! | `policies.rs` | finds the policies of a request and their parameters, and runs the validating ones |
//! | `mutating_policies.rs` | runs the mutating ones |
//! | `policy_budget.rs` | limits the work of policies for one write |
//! | `param_permissions.rs` | checks that the author of a policy may read its parameters |
//! | `type_checking.rs` | checks the types in the expressions of a policy |
//! | `scale.rs` | shows an object as a `Scale` |

mod custom;
mod mutating_policies;
mod mutation;
mod param_permissions;
mod policies;
mod policy_budget;
mod review;
pub mod scale;
mod type_checking;
mod webhook_call;
mod webhook_metrics;
mod webhook_response;
mod webhook_rules;
mod webhooks;

use std::{
    collections::HashMap,
    sync::{
        Arc, Mutex, PoisonError,
        atomic::{AtomicBool, Ordering},
    },
};

use minipod_api_types::{MutatingAdmissionPolicySpec, ValidatingAdmissionPolicySpec};
use minipod_apiserver_auth::AccessControl;
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_custom::Definition;
use minipod_apiserver_policies::Webhook;
use minipod_apiserver_storage::error::ApiError;
use minipod_component_base::metrics::Registry as Metrics;
use minipod_proto::Kind;

pub use self::webhook_call::{SendError, WebhookSender};
pub(crate) use self::{custom::validate_custom, review::Payload};
use crate::registry::Registry;

/// The kinds whose objects extend the API.
pub const KINDS: [Kind; 7] = [
    Kind::CustomResourceDefinition,
    Kind::MutatingWebhookConfiguration,
    Kind::ValidatingWebhookConfiguration,
    Kind::MutatingAdmissionPolicy,
    Kind::MutatingAdmissionPolicyBinding,
    Kind::ValidatingAdmissionPolicy,
    Kind::ValidatingAdmissionPolicyBinding,
];

/// Webhooks and policies do not see the writes of their own kinds, so that an operator can always remove a broken one.
fn is_exempt(kind: Kind) -> bool {
    kind != Kind::CustomResourceDefinition && KINDS.contains(&kind)
}

/// The API extensions, as read from the cache.
pub struct Extensions {
    registry: Arc<Registry>,
    sender: Arc<dyn WebhookSender>,
    access: Arc<AccessControl>,
    mutating_policies: policies::Policies<MutatingAdmissionPolicySpec>,
    validating_policies: policies::Policies<ValidatingAdmissionPolicySpec>,
    definitions: Parsed<Definition>,
    webhook_metrics: webhook_metrics::WebhookMetrics,
    mutating: Parsed<Vec<Arc<Webhook>>>,
    validating: Parsed<Vec<Arc<Webhook>>>,
    /// Whether the cache has caught up with the datastore since this server started.
    are_loaded: AtomicBool,
}

impl Extensions {
    /// Creates the extensions. Reviews reach their webhooks through `sender`.
    pub fn new(
        registry: Arc<Registry>,
        sender: Arc<dyn WebhookSender>,
        access: Arc<AccessControl>,
        metrics: Arc<Metrics>,
    ) -> Extensions {
        Extensions {
            registry,
            sender,
            access,
            mutating_policies: policies::Policies::default(),
            validating_policies: policies::Policies::default(),
            definitions: Parsed::default(),
            webhook_metrics: webhook_metrics::WebhookMetrics::new(metrics),
            mutating: Parsed::default(),
            validating: Parsed::default(),
            are_loaded: AtomicBool::new(false),
        }
    }

    /// Waits until the cache has the extensions that were stored before this server started. Until then, discovery
    /// would lack the custom kinds, and writes would bypass the webhooks.
    ///
    /// # Errors
    /// When the datastore does not respond, or the cache does not catch up in time.
    pub async fn until_loaded(&self) -> Result<(), ApiError> {
        if !self.are_loaded.load(Ordering::Acquire) {
            Box::pin(self.registry.catch_up()).await?;
            self.are_loaded.store(true, Ordering::Release);
        }
        Ok(())
    }
}

/// The parsed forms of the objects of one kind, by key.
struct Parsed<T>(Mutex<HashMap<String, ParsedAt<T>>>);

/// The revision of an object, and its parsed form; `None` if it cannot be parsed.
type ParsedAt<T> = (i64, Option<Arc<T>>);

impl<T> Default for Parsed<T> {
    fn default() -> Self {
        Parsed(Mutex::default())
    }
}

impl<T> Parsed<T> {
    fn of(&self, entry: &CachedObject, parse: impl Fn(&serde_json::Value) -> Option<T>) -> Option<Arc<T>> {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if known.get(&entry.key).is_none_or(|(revision, _)| *revision != entry.revision) {
            known.insert(entry.key.clone(), (entry.revision, parse(&entry.object.to_json()).map(Arc::new)));
        }
        known.get(&entry.key)?.1.clone()
    }

    /// The parsed forms of all `entries`, which must be sorted by key. Evicts those of deleted objects.
    fn of_all(&self, entries: &[Arc<CachedObject>], parse: impl Fn(&serde_json::Value) -> Option<T>) -> Vec<Arc<T>> {
        let exists = |key: &String| entries.binary_search_by(|entry| entry.key.cmp(key)).is_ok();
        self.0.lock().unwrap_or_else(PoisonError::into_inner).retain(|key, _| exists(key));
        entries.iter().filter_map(|entry| self.of(entry, &parse)).collect()
    }
}

/// Runs work that can take a second on a blocking thread, so that it does not stall other requests.
async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    tokio::task::spawn_blocking(work).await.map_err(|_| ApiError::Unavailable("the server is stopping".into()))
}
