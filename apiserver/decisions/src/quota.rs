//! Counts how much of a ResourceQuota the objects of a namespace use, and decides whether a new or changed object fits.
//!
//! The API server adds a new object's usage to the quota's `status.used` before it writes the object. The controller
//! recounts when objects are deleted, and at regular intervals. This releases the amounts of creations that have
//! failed.

use std::collections::BTreeMap;

use minipod_api_types::{
    DecodedObject, ParsedContent, QuotaScope, ResourceQuota, ResourceQuotaSpec, ScopeOperator,
    ScopedResourceSelectorRequirement, Service, ServiceType, quota::custom_count,
};
use minipod_kube_schema::text;
use minipod_proto::{
    Kind, claims,
    data_kinds::{VolumeMove, VolumeRestore},
    quantity::Quantity,
    resize,
    resources::{self, CPU, MEMORY, QosClass, ResourceError, Resources},
    v1::{Object, ObjectMeta, Pod, PodAffinityTerm, PodSpec, ResourceRequirements, WeightedPodAffinityTerm},
};
use serde_json::{Value as Json, json};

use crate::{
    ClusterView, SharedObject,
    owner::{StoredDocument, count},
    sums::saturated,
};

/// The prefix of the message for an object that exceeds the remaining quota.
const EXCEEDED: &str = "exceeded quota";

/// Maximum number of containers that a message lists for one resource. gRPC sends the message in a header, whose size
/// clients limit.
const MAX_NAMED_CONTAINERS: usize = 16;

/// Amounts by their names in `spec.hard`.
type Usage = BTreeMap<String, Quantity>;

/// Whether an object counts in full. A terminated pod counts only against its `count/…` quota.
pub fn is_counted(object: &Object) -> bool {
    object.as_pod().is_none_or(|pod| !pod.is_terminal()) && !is_finished_request(object)
}

/// Finished VolumeMoves and VolumeRestores (requests to move or restore a PVC's data) do not count, so that they never
/// block a restore. The API server limits their number.
fn is_finished_request(object: &Object) -> bool {
    match object.kind_of() {
        // The API server could not remove such an object.
        _ if !object.meta().finalizers.is_empty() => false,
        Some(Kind::VolumeMove) => VolumeMove::read(object).is_some_and(|it| it.status.phase.is_finished()),
        Some(Kind::VolumeRestore) => VolumeRestore::read(object).is_some_and(|it| it.status.phase.is_finished()),
        _ => false,
    }
}

/// The name in `spec.hard` for the number of objects of a kind, such as `count/deployments.apps`.
fn count_name(kind: Kind) -> String {
    format!("count/{}.{}", kind.plural(), kind.group()).trim_end_matches('.').to_owned()
}

/// The kind whose objects use the amount with this name.
fn kind_of(name: &str) -> Option<Kind> {
    match name {
        _ if name.starts_with("count/") => Kind::ALL.into_iter().find(|kind| count_name(*kind) == name),
        _ if name == "requests.storage" || name.contains(".storageclass.storage.k8s.io/") => {
            Some(Kind::PersistentVolumeClaim)
        }
        "services.nodeports" | "services.loadbalancers" => Some(Kind::Service),
        _ => Kind::ALL.into_iter().find(|kind| kind.plural() == name).or(Some(Kind::Pod)),
    }
}

fn usage(decoded: &DecodedObject, quota: &ResourceQuotaSpec) -> Usage {
    let object = decoded.object();
    let mut usage = Usage::new();
    let one = Quantity::from_units(1);
    let Some(kind) = object.kind_of().filter(|_| is_in_scope(object, quota)) else { return usage };
    if let Some((group, plural)) = object.as_document().and_then(|it| it.collection.strip_suffix('/')?.split_once('/'))
    {
        return [(format!("count/{plural}.{group}"), one)].into();
    }

    // The user has not asked for such a claim, and it holds nothing.
    if object.as_claim().is_some_and(minipod_volume_binding::host_claims::is_host_claim) {
        return usage;
    }

    usage.extend((!is_finished_request(object)).then(|| (count_name(kind), one)));
    usage.extend(is_counted(object).then(|| (kind.plural().to_owned(), one)));
    if let Some(pod) = object.as_pod().filter(|_| is_counted(object)) {
        let amounts = |sum, in_force| {
            pod_amounts(pod, sum, in_force).to_map().into_iter().filter(|(name, _)| name != resources::PODS)
        };
        let mut add = |name: String, amount: &str| usage.insert(name, amount.parse().unwrap_or_else(|_| largest()));
        for (name, amount) in amounts(resources::pod_requests, resize::scheduled_requests) {
            add(format!("requests.{name}"), &amount);
            add(name, &amount);
        }
        for (name, amount) in amounts(resources::pod_limits, resize::scheduled_limits) {
            add(format!("limits.{name}"), &amount);
        }
    } else if let Some(claim) = object.as_claim() {
        let size = claims::size(claim).and_then(|size| size.parse().ok()).unwrap_or(Quantity::ZERO);
        // A user can lower the request again just after the PVC's disk has grown. Without a readable record,
        // the request is all that is known.
        let disk_bytes = claim.data().ok().and_then(|record| record.disk_bytes);
        let size = disk_bytes.map_or(size, |bytes| Quantity::from_size(bytes).max(size));
        let of_class = |name: &str| format!("{}.storageclass.storage.k8s.io/{name}", claim.class());
        usage.extend([
            ("requests.storage".to_owned(), size),
            (of_class("requests.storage"), size),
            (of_class(kind.plural()), one),
        ]);
    } else if let Some(Service { spec, .. }) = decoded.content() {
        let node_ports = count(spec.ports.iter().filter(|port| spec.uses_node_port(port)));
        usage.insert("services.nodeports".to_owned(), Quantity::from_units(node_ports));
        usage.extend((spec.r#type == ServiceType::LoadBalancer).then(|| ("services.loadbalancers".to_owned(), one)));
    }

    usage
}

/// The requests or the limits of a pod. During a resize, the larger of the desired and the current amounts count.
/// Otherwise a user could lower the spec of a pod that cannot shrink, and spend the quota a second time.
fn pod_amounts(
    pod: &Pod,
    sum: fn(&PodSpec) -> Result<Resources, ResourceError>,
    in_force: fn(&Pod) -> Result<Resources, ResourceError>,
) -> Resources {
    let stated = saturated(pod.spec(), sum);
    let is_resizing = resize::pending(pod).is_some() || pod.condition(resize::IN_PROGRESS).is_some();
    match is_resizing.then(|| in_force(pod)) {
        Some(Ok(in_force)) => stated.max(&in_force),
        _ => stated,
    }
}

/// Whether an object matches all scopes of a quota. Only pods can match a scope.
fn is_in_scope(object: &Object, quota: &ResourceQuotaSpec) -> bool {
    let meets = |pod: &Pod, rule: &ScopedResourceSelectorRequirement| {
        let spec = pod.spec();
        let is_best_effort = resources::qos_class(spec) == Ok(QosClass::BestEffort);
        match rule.scope_name {
            QuotaScope::Terminating => spec.active_deadline_seconds.is_some(),
            QuotaScope::NotTerminating => spec.active_deadline_seconds.is_none(),
            QuotaScope::BestEffort => is_best_effort,
            QuotaScope::NotBestEffort => !is_best_effort,
            QuotaScope::PriorityClass => match rule.operator {
                ScopeOperator::In => rule.values.contains(&spec.priority_class_name),
                ScopeOperator::NotIn => !rule.values.contains(&spec.priority_class_name),
                ScopeOperator::DoesNotExist => spec.priority_class_name.is_empty(),
                _ => !spec.priority_class_name.is_empty(),
            },
            QuotaScope::CrossNamespacePodAffinity => looks_at_other_namespaces(spec),
            _ => false,
        }
    };
    let is_met = |rule: &ScopedResourceSelectorRequirement| object.as_pod().is_some_and(|pod| meets(pod, rule));
    quota
        .scopes
        .iter()
        .all(|scope| is_met(&ScopedResourceSelectorRequirement { scope_name: scope.clone(), ..Default::default() }))
        && quota.scope_selector().match_expressions.iter().all(is_met)
}

/// Whether a term of a pod's affinity or anti-affinity lists or selects namespaces.
fn looks_at_other_namespaces(spec: &PodSpec) -> bool {
    let has_any = |required: &[PodAffinityTerm], preferred: &[WeightedPodAffinityTerm]| {
        let mut terms = required.iter().chain(preferred.iter().filter_map(|it| it.pod_affinity_term.as_ref()));
        terms.any(|term| !term.namespaces.is_empty() || term.namespace_selector.is_some())
    };

    let Some(affinity) = &spec.affinity else { return false };
    let attracts = affinity.pod_affinity.as_ref().is_some_and(|rules| {
        has_any(
            &rules.required_during_scheduling_ignored_during_execution,
            &rules.preferred_during_scheduling_ignored_during_execution,
        )
    });

    let repels = affinity.pod_anti_affinity.as_ref().is_some_and(|rules| {
        has_any(
            &rules.required_during_scheduling_ignored_during_execution,
            &rules.preferred_during_scheduling_ignored_during_execution,
        )
    });
    attracts || repels
}

/// The value at which an overflowing sum saturates.
fn largest() -> Quantity {
    Quantity::from_units(i64::MAX)
}

fn quantity(value: &Json) -> Quantity {
    text(value).parse().unwrap_or(Quantity::ZERO)
}

/// Computes the status of a quota from the objects that exist. `hard` is `spec.hard` as it is stored.
pub fn counted(spec: &ResourceQuotaSpec, hard: &Json, meta: &ObjectMeta, view: &dyn ClusterView) -> Json {
    let namespace = &meta.namespace;
    let names = spec.hard.keys();
    let mut used: Usage =
        names.filter(|name| kind_of(name).is_some()).map(|name| (name.clone(), Quantity::ZERO)).collect();
    let kinds: std::collections::BTreeSet<Kind> = used.keys().filter_map(|name| kind_of(name)).collect();

    // A listed pod may lack its resources.
    let listed = kinds.into_iter().flat_map(|kind| view.list(kind, namespace));
    for object in listed.filter_map(|listed| view.get(listed.kind_of()?, &listed.key())) {
        for (name, amount) in usage(object.decoded(), spec) {
            used.entry(name).and_modify(|sum| *sum = amount.checked_add(*sum).unwrap_or_else(|_| largest()));
        }
    }

    for name in spec.hard.keys() {
        if let Some((plural, group)) = custom_count(name) {
            let objects = view.custom_resources(&format!("{group}/{plural}/"), namespace);
            used.insert(name.clone(), Quantity::from_units(count(objects.iter().filter(|it| is_in_scope(it, spec)))));
        }
    }

    json!({"hard": hard, "used": used.into_iter().map(|(name, sum)| (name, sum.to_string())).collect::<Json>()})
}

/// Why a quota rejects an object, with the message for the user.
#[derive(Debug, PartialEq, Eq)]
pub enum QuotaError {
    /// The object needs more than is left.
    Exceeded(String),
    /// The object does not state its resources, or the quota is unreadable.
    Uncountable(String),
}

impl QuotaError {
    /// The message for the user.
    #[must_use]
    pub fn into_message(self) -> String {
        let (QuotaError::Exceeded(message) | QuotaError::Uncountable(message)) = self;
        message
    }
}

/// The status of a quota after the change of an object from `old` to `new`. `None` if the change does not raise any
/// amount that the quota limits.
///
/// # Errors
/// When the object does not fit, or cannot be counted.
pub fn charge(
    quota: &Object,
    (old, new): (Option<&DecodedObject>, &DecodedObject),
    view: &dyn ClusterView,
) -> Result<Option<Json>, QuotaError> {
    let mut json = Json::Object(quota.as_document().and_then(|quota| quota.fields().ok()).unwrap_or_default());
    let name = &quota.meta().name;
    let mut status = json["status"].take();
    let parsed = ParsedContent::<ResourceQuota>::of_json(json.clone());

    let spec = &parsed
        .checked(quota.meta())
        .map_err(|error| QuotaError::Uncountable(format!("failed quota: {name}: {error}")))?
        .spec;
    let stored_hard = &json["spec"]["hard"];
    let counted_pod = old.map(DecodedObject::object).filter(|old| is_in_scope(old, spec)).and_then(Object::as_pod);
    let new_pod = new.object().as_pod().filter(|_| is_in_scope(new.object(), spec));
    if let Some(missing) = new_pod.and_then(|pod| missing_resources(pod, counted_pod, name, spec)) {
        return Err(QuotaError::Uncountable(missing));
    }

    let before = old.map(|old| usage(old, spec)).unwrap_or_default();
    let mut more = usage(new, spec);
    more.retain(|name, amount| {
        *amount = amount.checked_sub(before.get(name).copied().unwrap_or(Quantity::ZERO)).unwrap_or(*amount);
        amount.sign() > 0 && spec.hard.contains_key(name)
    });
    if more.is_empty() {
        return Ok(None);
    }
    if status["hard"] != *stored_hard || more.keys().any(|name| status["used"][name].is_null()) {
        status = counted(spec, stored_hard, quota.meta(), view);
    }

    let mut excesses = Vec::new();
    for (resource, requested) in more {
        let used = quantity(&status["used"][&resource]);
        let hard = quantity(&stored_hard[&resource]);
        match requested.checked_add(used).ok().filter(|sum| *sum <= hard) {
            Some(sum) => status["used"][&resource] = sum.to_string().into(),
            None => excesses.push(Excess { resource, requested, used, hard }),
        }
    }

    if excesses.is_empty() { Ok(Some(status)) } else { Err(QuotaError::Exceeded(exceeded(name, &excesses))) }
}

/// A resource of which an object needs more than is left.
struct Excess {
    resource: String,
    requested: Quantity,
    used: Quantity,
    hard: Quantity,
}

/// The message for an object that does not fit. Clients read Kubernetes' wording, which comes first.
fn exceeded(quota: &str, excesses: &[Excess]) -> String {
    let list = |amount: fn(&Excess) -> Quantity| {
        excesses.iter().map(|one| format!("{}={}", one.resource, amount(one))).collect::<Vec<_>>().join(",")
    };
    let explain = |Excess { resource, requested, used, hard }: &Excess| {
        format!("{resource}: {used} of {hard} are used, and this needs {requested} more")
    };
    format!(
        "{EXCEEDED}: {quota}, requested: {}, used: {}, limited: {} - {}",
        list(|one| one.requested),
        list(|one| one.used),
        list(|one| one.hard),
        excesses.iter().map(explain).collect::<Vec<_>>().join("; ")
    )
}

/// The message if a pod would not fit the quota even after the pods in `leaving` are gone.
pub fn refusal_of_successor(
    quota: &SharedObject,
    leaving: &[SharedObject],
    pod: &Pod,
    view: &dyn ClusterView,
) -> Option<String> {
    let quota = StoredDocument::of(quota.clone())?;
    let spec = &quota.object.decoded().parsed::<ResourceQuota>()?.checked(quota.meta()).ok()?.spec;

    // Until the controller has counted for a new spec, `charge` would count the leaving pods again.
    if quota.status_json()["hard"] != quota.spec_json()["hard"] {
        return None;
    }

    let relieved = quota.edited_copy(|json| {
        for (name, amount) in leaving.iter().flat_map(|pod| usage(pod.decoded(), spec)) {
            let used = &mut json["status"]["used"][&name];
            let left = quantity(used).checked_sub(amount).ok().filter(|left| left.sign() > 0);
            *used = left.unwrap_or(Quantity::ZERO).to_string().into();
        }
    });
    charge(&relieved, (None, &Object::from(pod.clone()).into()), view).err().map(QuotaError::into_message)
}

/// Returns a message if a container omits a CPU or memory amount that the quota limits. Such a container could use any
/// amount. If the quota counts an earlier state of the pod, only new versions of injected sidecars are checked.
fn missing_resources(pod: &Pod, counted: Option<&Pod>, name: &str, quota: &ResourceQuotaSpec) -> Option<String> {
    let is_new = |name: &str| {
        let injected = pod.spec().helper(name);
        counted
            .is_none_or(|old| injected.is_some_and(|injected| old.spec().helper_run_as(&injected.run_name).is_none()))
    };

    // Kubernetes' message has the names in this order.
    let amounts = [
        ("cpu", "requests", CPU),
        ("limits.cpu", "limits", CPU),
        ("limits.memory", "limits", MEMORY),
        ("memory", "requests", MEMORY),
        ("requests.cpu", "requests", CPU),
        ("requests.memory", "requests", MEMORY),
    ];

    let mut missing = Vec::new();
    let mut advice = None;
    for (limited, part, resource) in amounts.into_iter().filter(|(limited, ..)| quota.hard.contains_key(*limited)) {
        let states = |given: Option<&ResourceRequirements>| {
            given.is_some_and(|it| if part == "limits" { &it.limits } else { &it.requests }.contains_key(resource))
        };
        let lacking = pod.spec().all_containers().filter(|it| is_new(&it.name) && !states(it.resources.as_ref()));
        let mut lacking: Vec<&str> = lacking.map(|it| it.name.as_str()).collect();

        if let Some(first) = lacking.first().filter(|_| !states(pod.spec().resources.as_deref())) {
            advice.get_or_insert_with(|| format!("container {first} must state resources.{part}.{resource}"));
            lacking.sort_unstable();
            lacking.truncate(MAX_NAMED_CONTAINERS);
            missing.push(format!("{limited} for: {}", lacking.join(",")));
        }
    }

    let advice = advice?;
    Some(format!("failed quota: {name}: must specify {} - {advice}", missing.join("; ")))
}
