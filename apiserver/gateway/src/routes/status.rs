//! The stored and the desired status of an Ingress that the gateway (the built-in ingress proxy) serves.

use std::{
    hash::{DefaultHasher, Hash, Hasher},
    sync::Arc,
};

use minipod_api_types::{Ingress, IngressLoadBalancerIngress};
use minipod_apiserver_cache::entry::CachedObject;
use serde_json::{Value as Json, json};

use super::writes::MANAGER;

/// The list `status.loadBalancer.ingress` of a stored Ingress.
pub(super) struct IngressStatusRecord {
    /// See [`digest`].
    pub digest: u64,
    /// Whether `managedFields` shows the gateway as the list's manager; `None` for an Ingress without that record.
    is_written_by_us: Option<bool>,
    /// Whether the gateway has served the Ingress since its list was last empty.
    pub was_ours: bool,
}

/// A hash of the list, which can have up to 100 nodes.
fn digest(list: &[IngressLoadBalancerIngress]) -> u64 {
    let mut hasher = DefaultHasher::new();
    json!(list).to_string().hash(&mut hasher);
    hasher.finish()
}

impl IngressStatusRecord {
    pub fn read(
        ingress: &CachedObject,
        content: &Ingress,
        before: Option<&IngressStatusRecord>,
    ) -> IngressStatusRecord {
        let list = &content.status.load_balancer.ingress;
        let is_ours = |owner: &Json| {
            owner["manager"] == MANAGER && owner.pointer("/fieldsV1/f:status/f:loadBalancer/f:ingress").is_some()
        };

        let record = &ingress.object.meta().managed_fields_json;
        let is_written_by_us = (!record.is_empty()).then(|| {
            record.contains(MANAGER)
                && serde_json::from_str::<Vec<Json>>(record).is_ok_and(|all| all.iter().any(is_ours))
        });

        let was_emptied = list.is_empty() && before.is_some_and(|before| before.digest != digest(&[]));
        IngressStatusRecord {
            digest: digest(list),
            is_written_by_us,
            was_ours: before.is_some_and(|before| before.was_ours) && !was_emptied,
        }
    }

    /// Whether the gateway must empty the list of an Ingress that it does not serve. It leaves another controller's
    /// list alone.
    pub fn is_left_over(&self) -> bool {
        self.is_written_by_us.unwrap_or(self.was_ours)
    }
}

/// A desired value of `status.loadBalancer.ingress`.
#[derive(PartialEq)]
pub(super) struct AddressList {
    pub digest: u64,
    /// The whole status with this list.
    pub status: Arc<Json>,
}

impl AddressList {
    pub fn new(list: &[IngressLoadBalancerIngress]) -> AddressList {
        let balancer = if list.is_empty() { json!({}) } else { json!({"ingress": list}) };
        AddressList { digest: digest(list), status: json!({"loadBalancer": balancer}).into() }
    }
}
