//! Checks bindings against the inter-pod rules: required affinity, required anti-affinity, and topology spread
//! constraints (*spreads*) with `DoNotSchedule`. A binding assigns a pod to a node, and a *batch* is the bindings of
//! one transaction.
//!
//! Each rule limits the number of matching pods in a topology *domain*, which is the set of nodes with the same value
//! of a label, for example a zone. This module does no I/O; `minipod_apiserver_binding` reads and writes the datastore.
//!
//! | module | what it does |
//! |---|---|
//! | [`registered_rules`] | keeps the selectors of all rules in the datastore, so that every server knows them |
//! | [`topology`] | assigns integer ids to nodes and their domains |
//! | [`counter`] | counts the pods that match a selector in each domain, as pods and nodes change |
//! | [`counter_cache`] | keeps a server's counters from batch to batch |
//! | [`batch_rules`] | checks the pods of one batch against all rules that apply to them |

pub mod batch_rules;
pub mod counter;
pub mod counter_cache;
pub mod registered_rules;
pub mod topology;

use std::sync::Arc;

use minipod_proto::{
    rules::{Placement, RuleError, Rules, Who},
    v1::Pod,
};

/// A pod's own inter-pod rules.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct PodRules {
    /// The required rules, without preferences and `ScheduleAnyway`.
    pub rules: Rules,
    /// The pod's node selector, node affinity and tolerations. Some spreads count only the pods on nodes that these
    /// allow.
    pub placement: Placement,
}

impl PodRules {
    /// Reads a pod's required rules; `None` if it has none, like most pods.
    ///
    /// # Errors
    /// When a rule is invalid. Validation rejects such a pod.
    pub fn of(pod: &Pod) -> Result<Option<Arc<PodRules>>, RuleError> {
        let spec = pod.spec();
        if spec.affinity.is_none() && spec.topology_spread_constraints.is_empty() {
            return Ok(None);
        }
        let mut rules = Rules::of(pod)?;
        rules.spread.retain(|spread| spread.hard);
        let none = rules.affinity.is_empty() && rules.anti_affinity.is_empty() && rules.spread.is_empty();
        Ok((!none).then(|| Arc::new(PodRules { rules, placement: Placement::of(spec) })))
    }

    /// The rules' pod selectors (`Who`).
    pub fn selectors(&self) -> impl Iterator<Item = &Who> {
        let terms = self.rules.affinity.iter().chain(&self.rules.anti_affinity).map(|term| &term.who);
        terms.chain(self.rules.spread.iter().map(|spread| &spread.who))
    }
}
