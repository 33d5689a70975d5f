//! Finds the pods that use a PVC, including *placeholders*: the pods that a sleeping workload
//! (scaled to zero while idle) will create when it wakes.

use minipod_api_types::template;
use minipod_proto::{
    Kind, Resource, claims, templates,
    v1::{PersistentVolumeClaim as Claim, Pod},
};
use minipod_volume_binding::host_claims::{HostClaim, may_concern, show_use};

use super::pods::{complete, workloads_with_sleep};
use crate::{ClusterView, SharedObject};

/// The consumers of one namespace's PVCs: the pods that have not terminated, and the placeholders.
pub struct ClaimUsers<'a> {
    view: &'a dyn ClusterView,
    listed: Vec<SharedObject>,
    host_claims: Vec<HostClaim>,
    /// The consumers that `take` has not returned yet.
    rest: Vec<Pod>,
    /// The workloads whose placeholders have not been built yet.
    unread: Vec<SharedObject>,
}

impl<'a> ClaimUsers<'a> {
    /// Pod templates are parsed lazily.
    #[must_use]
    pub fn new(view: &'a dyn ClusterView, namespace: &str) -> Self {
        let listed = view.list(Kind::Pod, namespace);
        let host_claims = HostClaim::list(view, namespace);
        let pods = listed.iter().filter_map(|object| object.as_pod());

        let mut rest: Vec<Pod> = pods.filter(|pod| !pod.is_terminal() && may_concern(pod)).cloned().collect();
        rest.iter_mut().for_each(|pod| show_use(pod, &host_claims, view));
        ClaimUsers { view, listed, host_claims, rest, unread: workloads_with_sleep(view, namespace) }
    }

    /// The consumers of a PVC, without those that an earlier call has returned.
    pub fn take(&mut self, claim: &str) -> Vec<Pod> {
        // No template refers to a host claim.
        let is_host_claim = self.host_claims.iter().any(|own| own.claim.name() == claim);
        let likely = Vec::from_iter(self.unread.extract_if(.., |workload| is_host_claim || may_use(workload, claim)));
        let real: Vec<&Pod> = self.listed.iter().filter_map(|object| object.as_pod()).collect();
        for mut placeholder in templates::stand_ins(likely.iter().map(|workload| &**workload), &real) {
            show_use(&mut placeholder, &self.host_claims, self.view);
            self.rest.push(placeholder);
        }

        let users = self.rest.extract_if(.., |pod| claims::of_pod(pod).contains(claim));
        let (stand_ins, mut pods): (Vec<Pod>, Vec<Pod>) = users.partition(|pod| templates::workload_of(pod).is_some());
        pods.extend(complete(stand_ins, self.view));
        pods
    }
}

/// The pod of each workload whose template uses one of these PVCs, which share a namespace. Such a workload need not be
/// a consumer: it may be scaled down, or wait for its schedule.
#[must_use]
pub fn idle_templates(view: &dyn ClusterView, claims: &[Claim]) -> Vec<Pod> {
    let namespace = claims.first().map_or("", Resource::namespace);
    let workloads = templates::KINDS.into_iter().flat_map(|kind| view.list(kind, namespace));
    let pod_of = |workload: SharedObject| {
        let mut likely = claims.iter().filter(|claim| may_use(&workload, claim.name()));
        likely.find_map(|claim| templates::pod_with_claim(&workload, claim.name()))
    };
    workloads.filter(|workload| templates::is_current(workload)).filter_map(pod_of).collect()
}

/// The scale-to-zero workload that protects a deleted PVC from removal, as `KIND/NAME`. It does so in every sleep
/// state, so that neither a wake-up nor a rollout lifts the protection. A PVC without data has nothing to protect.
#[must_use]
pub fn stopped_holder(view: &dyn ClusterView, claim: &Claim) -> Option<String> {
    claim.status.as_ref().filter(|status| status.phase == claims::BOUND)?;
    let holder = workloads_with_sleep(view, claim.namespace()).into_iter().find(|workload| {
        may_use(workload, claim.name())
            && templates::may_stop(workload)
            && templates::pods_of(workload).iter().any(|pod| claims::of_pod(pod).contains(claim.name()))
    })?;
    Some(format!("{}/{}", holder.kind_of()?.name().to_lowercase(), holder.meta().name))
}

/// The only node on which a placeholder can run, because of its template or its data.
#[must_use]
pub fn node_of(view: &dyn ClusterView, placeholder: &Pod) -> Option<String> {
    let of_claim = |name: &str| {
        let stored = view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", placeholder.namespace()))?;
        stored.as_claim().filter(|claim| !claim.is_lost())?.node().map(str::to_owned)
    };
    placeholder.node_name().map(str::to_owned).or_else(|| claims::of_pod(placeholder).into_iter().find_map(of_claim))
}

/// A namespace may have hundreds of workloads, so this cheap check runs before their pods are built.
fn may_use(workload: &SharedObject, claim: &str) -> bool {
    let is_of_set = claim.rsplit_once('-').is_some_and(|(stem, _)| stem.ends_with(&workload.meta().name));
    is_of_set || workload.decoded().workload().is_some_and(|fields| template::references_claim(fields.template, claim))
}
