//! The Pod Security Standards of Kubernetes 1.36: which pods a namespace allows, by the namespace's labels.
//!
//! [`Policy::of`] reads the labels, and [`decide`] compares a pod with the policy. [`evaluate`] compares a pod with one
//! standard. The rules are the tables in `baseline` and `restricted`. All functions are pure.
//!
//! The source is <https://kubernetes.io/docs/concepts/security/pod-security-standards/>. Versions, messages and their
//! order are those of the module k8s.io/pod-security-admission.

mod baseline;
mod hosts;
mod policy;
mod restricted;
mod subject;
#[cfg(test)]
mod tests;

use std::{collections::BTreeSet, fmt};

use minipod_proto::{
    Resource as _,
    v1::{ObjectMeta, Pod, PodSpec},
};

pub use self::hosts::{HostCall, host_calls};
pub use self::policy::{Level, Policy, Standard, Version};
use self::subject::{Subject, containers};

/// A rule that a pod violates. `Display` prints it as Kubernetes does: `REASON (DETAIL)`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Violation {
    /// The rule, such as `host namespaces`.
    pub reason: &'static str,
    /// The fields or containers that violate it.
    pub detail: String,
}

impl fmt::Display for Violation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} ({})", self.reason, self.detail)
    }
}

/// A rule of a standard.
struct Rule {
    /// Name of the check in Kubernetes. The tables are in the order of these names, and so are the messages.
    id: &'static str,
    /// The first minor version that has the rule.
    since: u32,
    /// For a rule of `restricted`: the id of the weaker rule of `baseline` that it replaces.
    replaces: Option<&'static str>,
    check: fn(&Subject) -> Option<Violation>,
}

/// The rules of a standard that a pod violates.
#[must_use]
pub fn evaluate(level: Level, version: Version, metadata: &ObjectMeta, spec: &PodSpec) -> Vec<Violation> {
    let subject = Subject { metadata, spec, minor: version.minor() };
    let of = |rules: &'static [Rule], lowest: Level| {
        rules.iter().filter(move |rule| level >= lowest && rule.since <= version.minor())
    };
    let restricted: Vec<&Rule> = of(restricted::RULES, Level::Restricted).collect();
    let is_replaced = |rule: &&Rule| restricted.iter().any(|stricter| stricter.replaces == Some(rule.id));
    let baseline = of(baseline::RULES, Level::Baseline).filter(|rule| !is_replaced(rule));
    baseline.chain(restricted.iter().copied()).filter_map(|rule| (rule.check)(&subject)).collect()
}

/// The first rule of `baseline` that a pod violates, apart from probes and hooks that call other hosts. Stored
/// workloads may keep those, and they give nobody access to the node's files.
#[must_use]
pub fn node_privilege(pod: &Pod) -> Option<Violation> {
    let violations = evaluate(Level::Baseline, Version::Latest, pod.meta(), pod.spec());
    let of_calls = hosts::check(&Subject { metadata: pod.meta(), spec: pod.spec(), minor: Version::Latest.minor() });

    violations.into_iter().find(|violation| Some(violation) != of_calls.as_ref())
}

/// The decision about a pod.
#[derive(Debug, Clone, PartialEq, Eq, Default)]
pub struct PodSecurityDecision {
    /// The reason to refuse the pod. Kubernetes puts `pods "NAME" is forbidden: ` before it.
    pub refuse: Option<String>,
    /// Warnings for the user. A pod that is refused has none.
    pub warnings: Vec<String>,
    /// Messages for the audit log (`pod-security.kubernetes.io/audit-violations`).
    pub audit: Vec<String>,
}

/// Checks a pod against the policy of its namespace. For the pod template of a workload, the caller should turn
/// `refuse` into a warning: Kubernetes only warns about templates, and refuses their pods.
#[must_use]
pub fn decide(policy: &Policy, pod: &Pod) -> PodSecurityDecision {
    decide_without(policy, pod, None)
}

/// `spared` identifies a rule, by its `reason`, that only warns instead of rejecting.
fn decide_without(policy: &Policy, pod: &Pod, spared: Option<&str>) -> PodSecurityDecision {
    let violated = |standard: Standard, spared: Option<&str>| {
        let violations = evaluate(standard.level, standard.version, pod.meta(), pod.spec());
        let counted = violations.iter().filter(|violation| Some(violation.reason) != spared);
        let texts: Vec<String> = counted.map(ToString::to_string).collect();
        (!texts.is_empty()).then(|| format!("PodSecurity \"{standard}\": {}", texts.join(", ")))
    };
    let refuse = violated(policy.enforce, spared).map(|what| format!("violates {what}"));
    let would = |standard| violated(standard, None).map(|what| format!("would violate {what}")).into_iter().collect();
    let warnings = if refuse.is_some() { Vec::new() } else { would(policy.warn) };
    PodSecurityDecision { refuse, warnings, audit: would(policy.audit) }
}

/// Same as [`decide`], but it does not refuse the pod for probe and hook calls to other hosts that are all in `stored`.
/// The rule against such calls is newer than some stored pods and workloads, and must not stop their updates or their
/// next pods.
#[must_use]
pub fn decide_with_stored(policy: &Policy, pod: &Pod, stored: &BTreeSet<HostCall>) -> PodSecurityDecision {
    decide_without(policy, pod, host_calls(pod.spec()).is_subset(stored).then_some(hosts::REASON))
}

/// The reason to refuse a workload whose pods would make calls to other hosts that are not in `stored`.
#[must_use]
pub fn refuse_host_calls(enforced: Standard, spec: &PodSpec, stored: &BTreeSet<HostCall>) -> Option<String> {
    let minor = enforced.version.minor();
    if enforced.level < Level::Baseline || minor < hosts::SINCE || host_calls(spec).is_subset(stored) {
        return None;
    }
    let violation = hosts::check(&Subject { metadata: &ObjectMeta::default(), spec, minor })?;
    Some(format!("violates PodSecurity \"{enforced}\": {violation}"))
}

/// The warning about the pods of a namespace that violate its new standard `enforced`. `None` if no pod does.
#[must_use]
pub fn warn_of_existing<'a>(enforced: Standard, pods: impl Iterator<Item = &'a Pod>) -> Option<String> {
    const NAMED_PODS: usize = 5;
    let mut names = Vec::new();
    let mut reasons = BTreeSet::new();
    for pod in pods {
        let violations = evaluate(enforced.level, enforced.version, pod.meta(), pod.spec());
        if !violations.is_empty() {
            names.push(pod.name());
            reasons.extend(violations.iter().map(|violation| violation.reason));
        }
    }

    if names.is_empty() {
        return None;
    }

    let more = match names.len().saturating_sub(NAMED_PODS) {
        0 => String::new(),
        count => format!(" and {count} more"),
    };

    names.truncate(NAMED_PODS);
    let reasons: Vec<&str> = reasons.into_iter().collect();
    Some(format!(
        "existing pods violate PodSecurity \"{enforced}\": {}{more} ({})",
        names.join(", "),
        reasons.join(", ")
    ))
}

/// Whether a change of a pod must be checked against the policy. That is so if the change brings a new image or a new
/// ephemeral container. Kubernetes allows all other changes, so that existing pods can still be changed after a policy
/// has become stricter.
#[must_use]
pub fn is_significant(old: &PodSpec, new: &PodSpec) -> bool {
    let known: BTreeSet<(&str, &str)> = containers(old).map(|container| (container.name, container.image)).collect();
    containers(new).any(|container| !known.contains(&(container.name, container.image)))
}
