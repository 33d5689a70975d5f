//! Keeps two services connected while they change their networks, as after a rename. No I/O.
//!
//! A network is a pod label, so one service may have new labels while the other waits, fails or rolls back. A *bridge*
//! connects the two by their service labels, which all their versions have: a NetworkPolicy for each admits the other,
//! and each one's Service has its short names for the other. Only services that were connected get a bridge. It lasts
//! until an `up` has succeeded for both, and its policies are the record of it.

use std::collections::{BTreeMap, BTreeSet};

use minictl_core::error::CliError;
use minipod_api_types::{NetworkPolicy, NetworkPolicyType};
use minipod_compose::{ComposePlan, PROJECT_LABEL, SERVICE_LABEL};
use minipod_proto::annotation_record::AnnotationRecord;
use minipod_proto::network_names::{EXTERNAL_NETWORK_PREFIX, OWN_NETWORK_PREFIX, SHORT_NAMES};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, Resource, manifest, templates};
use serde_json::{Value, json};

use super::super::changes::{ProjectChanges, find_by_kind_and_name, is_workload};
use super::super::stored::service_of;
use super::{ShortNames, last_good_revision, merged, short_names};

/// The annotation of a bridge's NetworkPolicy: the services that it admits, separated by commas.
const PEERS_ANNOTATION: &str = "compose.minipod.dev/bridged-with";
/// How the name of such a policy begins. The service's name follows.
const POLICY_PREFIX: &str = "bridge.";

/// Pod labels, written `KEY=VALUE`.
type Labels = BTreeSet<String>;

/// The networks of a workload that exists.
struct Membership {
    /// Those of the pods that a failure would leave.
    old: Labels,
    new: Labels,
    /// Whether this `up` applies or removes it.
    is_selected: bool,
}

/// The bridges of one `up`.
#[derive(Default)]
pub struct NetworkBridges {
    /// To apply before the first rollout.
    pub policies: Vec<Object>,
    /// Merge patches for stored Services, by name. A service that `up` never reaches needs its names too.
    pub name_patches: BTreeMap<String, Value>,
    /// What to apply in place of the planned objects of the same names, until `up` has succeeded.
    pub interim: Vec<Object>,
    /// Whether a service that this `up` leaves out still needs them afterwards.
    pub outlast_success: bool,
}

impl NetworkBridges {
    /// `stored` are the project's objects, and `sets` the namespace's ReplicaSets, from before `up`.
    pub fn decide(
        plan: &ComposePlan,
        changes: &ProjectChanges<'_>,
        stored: &[Object],
        sets: &[Object],
    ) -> Result<Self, CliError> {
        let planned = Vec::from_iter(plan.objects.iter().map(|planned| &planned.object));
        let stored = Vec::from_iter(stored);
        let members = memberships(&planned, changes, &stored, sets)?;
        let mut bridges = NetworkBridges::default();

        for (service, peers) in peers_by_service(&members, &stored) {
            let is_planned = planned.iter().any(|object| is_workload(object) && object.meta().name == service);
            bridges.outlast_success |= is_planned && !members[service].is_selected;

            bridges.admit(
                &plan.namespace,
                service,
                &peers,
                own_policy(&stored, service),
                own_policy(&planned, service),
            );
            let peers = peers.into_iter().map(|peer| (peer, &members[peer]));
            bridges.share_names(peers, own_service(&stored, service), own_service(&planned, service))?;
        }

        Ok(bridges)
    }

    /// The plan with the [`Self::interim`] objects.
    pub fn applied_to(&self, plan: &ComposePlan) -> ComposePlan {
        let mut plan = plan.clone();
        for planned in &mut plan.objects {
            if let Some(interim) = find_by_kind_and_name(&self.interim, &planned.object) {
                planned.object = interim.clone();
            }
        }
        plan
    }

    /// `old` and `new` are the states of the service's own NetworkPolicy.
    fn admit(&mut self, namespace: &str, service: &str, peers: &[&str], old: Option<&Object>, new: Option<&Object>) {
        let selector = json!({"matchExpressions": [{"key": SERVICE_LABEL, "operator": "In", "values": peers}]});
        let egress = json!({"to": [{"podSelector": selector}]});
        let mut spec = json!({
            "podSelector": {"matchLabels": {SERVICE_LABEL: service}},
            "policyTypes": ["Ingress"],
            "ingress": [{"from": [{"podSelector": selector}]}],
        });

        // An egress rule would isolate pods that may call everything, so it must not come earlier or stay longer than
        // the service's own.
        if old.is_some_and(limits_egress) && new.is_none_or(limits_egress) {
            spec["policyTypes"] = json!(["Ingress", "Egress"]);
            spec["egress"] = json!([egress]);
        } else if let Some(new) = new.filter(|new| limits_egress(new)) {
            let mut rules = Vec::from_iter(NetworkPolicy::of(new).spec.egress.iter().map(|rule| json!(rule)));
            rules.push(egress);
            self.interim.extend(merged(new, &json!({"spec": {"egress": rules}})));
        }

        let kind = Kind::NetworkPolicy;
        let metadata = json!({
            "name": format!("{POLICY_PREFIX}{service}"),
            "namespace": namespace,
            "labels": {PROJECT_LABEL: namespace},
            "annotations": {PEERS_ANNOTATION: peers.join(",")},
        });
        let policy = json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata, "spec": spec});
        self.policies.extend(manifest::from_request(kind, policy).ok());
    }

    /// `old` and `new` are the states of the Service that has a service's short names.
    fn share_names<'a>(
        &mut self,
        peers: impl Iterator<Item = (&'a str, &'a Membership)>,
        old: Option<&Object>,
        new: Option<&Object>,
    ) -> Result<(), CliError> {
        let old_names = old.map(short_names).transpose()?.flatten();
        let new_names = new.map(short_names).transpose()?.flatten();

        let mut for_peers = ShortNames::default();
        for (peer, networks) in peers {
            let own_label = format!("{SERVICE_LABEL}={peer}");
            let mut names = BTreeSet::new();
            for table in old_names.iter().chain(&new_names) {
                let labels = networks.old.iter().chain(&networks.new).chain([&own_label]);
                names.extend(labels.filter_map(|label| table.0.get(label)).flatten().cloned());
            }
            for_peers.0.insert(own_label, names);
        }

        // Every pod of the project resolves a Service without short names anyway.
        if let Some((old, names)) = old.zip(old_names) {
            self.name_patches.insert(old.meta().name.clone(), names_patch(names, &for_peers));
        }
        if let Some((new, names)) = new.zip(new_names) {
            self.interim.extend(merged(new, &names_patch(names, &for_peers)));
        }
        Ok(())
    }
}

fn memberships<'a>(
    planned: &[&Object],
    changes: &ProjectChanges<'_>,
    stored: &[&'a Object],
    sets: &[Object],
) -> Result<BTreeMap<&'a str, Membership>, CliError> {
    let mut members = BTreeMap::new();
    for workload in stored.iter().copied().filter(|object| is_workload(object)) {
        let name = workload.meta().name.as_str();
        let is_removed = changes.obsolete.contains(&workload);
        let is_applied = changes.groups.iter().any(|group| group.workload.meta().name == name);

        let old = networks_of(last_good_revision(workload, sets)?.unwrap_or(workload));
        let new = match planned.iter().find(|object| is_workload(object) && object.meta().name == name) {
            Some(planned) => networks_of(planned),
            None if is_removed => Labels::new(),
            None => old.clone(),
        };
        members.insert(name, Membership { old, new, is_selected: is_applied || is_removed });
    }

    Ok(members)
}

fn networks_of(workload: &Object) -> Labels {
    let pod = templates::pod_of(workload).unwrap_or_default();
    let is_network = |key: &str| key.starts_with(OWN_NETWORK_PREFIX) || key.starts_with(EXTERNAL_NETWORK_PREFIX);

    pod.meta().labels.iter().filter(|(key, _)| is_network(key)).map(|(key, value)| format!("{key}={value}")).collect()
}

/// The new bridges, and those of an earlier `up`.
fn peers_by_service<'a>(
    members: &BTreeMap<&'a str, Membership>,
    stored: &[&Object],
) -> BTreeMap<&'a str, Vec<&'a str>> {
    let mut all = BTreeMap::new();
    for (service, own) in members {
        let policy = find(stored, Kind::NetworkPolicy, &format!("{POLICY_PREFIX}{service}"));
        let recorded = policy.and_then(|policy| policy.meta().annotations.get(PEERS_ANNOTATION));
        let recorded = BTreeSet::from_iter(recorded.into_iter().flat_map(|list| list.split(',')));

        let others = members.iter().filter(|(name, _)| *name != service);
        let peers = others.filter(|(name, other)| recorded.contains(*name) || needs_bridge(own, other));
        all.insert(*service, Vec::from_iter(peers.map(|(name, _)| *name)));
    }

    all.retain(|_, peers| !peers.is_empty());
    all
}

/// Whether two connected services would lose each other while only one of them has changed. A service that leaves the
/// network on which the other one stays is meant to lose it.
fn needs_bridge(one: &Membership, other: &Membership) -> bool {
    let changes_now = |member: &Membership| member.is_selected && member.old != member.new;
    if !changes_now(one) && !changes_now(other) {
        return false;
    }

    let common = Vec::from_iter(one.old.intersection(&other.old));
    let has_gap = one.old.is_disjoint(&other.new) || one.new.is_disjoint(&other.old);
    let both_leave = common.iter().all(|network| !one.new.contains(*network) && !other.new.contains(*network));
    !common.is_empty() && has_gap && (both_leave || !one.new.is_disjoint(&other.new))
}

fn find<'a>(objects: &[&'a Object], kind: Kind, name: &str) -> Option<&'a Object> {
    objects.iter().copied().find(|object| object.kind_of() == Some(kind) && object.meta().name == name)
}

fn own_service<'a>(objects: &[&'a Object], service: &str) -> Option<&'a Object> {
    find(objects, Kind::Service, service)
}

fn own_policy<'a>(objects: &[&'a Object], service: &str) -> Option<&'a Object> {
    let mut policies = objects.iter().copied().filter(|object| object.kind_of() == Some(Kind::NetworkPolicy));
    policies.find(|policy| service_of(policy.meta()) == Some(service))
}

fn limits_egress(policy: &Object) -> bool {
    NetworkPolicy::of(policy).spec.policy_types.contains(&NetworkPolicyType::Egress)
}

fn names_patch(mut names: ShortNames, added: &ShortNames) -> Value {
    names.0.extend(added.0.clone());
    json!({"metadata": {"annotations": {SHORT_NAMES: names.to_annotation()}}})
}
