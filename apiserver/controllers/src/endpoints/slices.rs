//! Spreads endpoints over EndpointSlices. An endpoint stays in its slice, so a change to one pod rewrites only one
//! slice.

use std::collections::BTreeMap;

use minipod_api_types::service_traffic::HEADLESS;
use minipod_api_types::{AddressType, Endpoint, EndpointPort, EndpointSlice};
use minipod_apiserver_network_rules::services::SERVICE_NAME;
use minipod_proto::{
    Kind,
    annotation_record::AnnotationRecord,
    planned_gaps::{self, PlannedGap},
    sleep::WAKE_TIMEOUT,
    sleep_ignore::{OF_SLICE, ServiceSleep},
    v1::ObjectMeta,
};
use serde_json::json;

use super::{Group, Groups, StoredService};
use crate::{
    ControllerPlan, MetadataChange, PlanContext, PlannedWrite,
    owner::{StoredDocument, document, is_same_but_for_zeros},
};

const MANAGED_BY: &str = "endpointslice.kubernetes.io/managed-by";
const ENDPOINTS_PER_SLICE: usize = 100;

/// The labels of a Service's slices and of its Endpoints.
pub(super) fn labels(service: &StoredService) -> BTreeMap<String, String> {
    let mut labels = service.meta().labels.clone();
    labels.extend(service.spec().is_headless().then(|| (HEADLESS.into(), String::new())));
    labels
}

/// The value of [`MANAGED_BY`] for the slices of a Service or of an Endpoints object, as in Kubernetes.
fn manager(owner: &StoredDocument) -> &'static str {
    if owner.kind == Kind::Service {
        "endpointslice-controller.k8s.io"
    } else {
        "endpointslicemirroring-controller.k8s.io"
    }
}

/// The slices that this controller has created for an owner.
pub(super) fn stored(owner: &StoredDocument, context: &PlanContext) -> Vec<StoredDocument> {
    let mut stored = owner.children(context.view, Kind::EndpointSlice);
    stored.retain(|slice| slice.meta().labels.get(MANAGED_BY).is_some_and(|its| its == manager(owner)));
    stored.into_iter().filter_map(StoredDocument::of).filter(|slice| !slice.is_terminating()).collect()
}

pub(super) fn delete(owner: &StoredDocument, context: &PlanContext, plan: &mut ControllerPlan) {
    stored(owner, context).iter().for_each(|slice| plan.delete(&slice.object));
}

/// A slice's contents, and the stored object that holds or will hold them.
#[derive(Default)]
struct Slice {
    stored: Option<StoredDocument>,
    ports: Vec<EndpointPort>,
    endpoints: Vec<Endpoint>,
}

impl Slice {
    fn read(stored: StoredDocument) -> Slice {
        let EndpointSlice { ports, endpoints, .. } = stored.object.content().cloned().unwrap_or_default();
        Slice { stored: Some(stored), ports, endpoints }
    }
}

/// What all slices of a Service tell nodes and gateways (the built-in ingress proxies), besides the endpoints.
#[derive(Default)]
pub(super) struct SliceAnnotations {
    /// While there is no endpoint, connections wake a workload that is scaled to zero, and wait for this long.
    pub wake_timeout_s: Option<u32>,
    /// The requests that do not count as activity for sleep.
    pub ignored: Option<ServiceSleep>,
    /// Connections wait for the next ready pod.
    pub gap: Option<PlannedGap>,
}

impl SliceAnnotations {
    /// Each key, with its value if the annotation is set.
    fn entries(&self) -> [(&'static str, Option<String>); 3] {
        [
            (WAKE_TIMEOUT, self.wake_timeout_s.map(|seconds| format!("{seconds}s"))),
            (OF_SLICE, self.ignored.as_ref().map(|ignored| json!(ignored).to_string())),
            (planned_gaps::ANNOTATION, self.gap.as_ref().map(PlannedGap::to_annotation)),
        ]
    }
}

/// Makes the slices of `owner` have exactly these endpoints. The owner is the Service, or its Endpoints object.
pub(super) fn write(
    service: &StoredService,
    owner: &StoredDocument,
    groups: Groups,
    annotations: &SliceAnnotations,
    context: &PlanContext,
    plan: &mut ControllerPlan,
) {
    let mut unused: Vec<Slice> = stored(owner, context).into_iter().map(Slice::read).collect();
    let mut wanted: Vec<Slice> = Vec::new();
    for Group { ports, endpoints } in groups.into_values() {
        let first = wanted.len();
        let mut homeless: BTreeMap<String, Endpoint> = endpoints.into_iter().map(|one| (identity(&one), one)).collect();
        for slice in unused.extract_if(.., |slice| slice.ports == ports) {
            let kept = slice.endpoints.iter().filter_map(|one| homeless.remove(&identity(one))).collect();
            wanted.push(Slice { endpoints: kept, ..slice });
        }

        let mut homeless = homeless.into_values().peekable();
        for Slice { endpoints, .. } in &mut wanted[first..] {
            endpoints.extend(homeless.by_ref().take(ENDPOINTS_PER_SLICE.saturating_sub(endpoints.len())));
        }
        while homeless.peek().is_some() {
            let endpoints = homeless.by_ref().take(ENDPOINTS_PER_SLICE).collect();
            wanted.push(Slice { stored: None, ports: ports.clone(), endpoints });
        }
    }

    unused.extend(wanted.extract_if(.., |slice| slice.endpoints.is_empty()));
    let mut unused: Vec<StoredDocument> = unused.into_iter().filter_map(|slice| slice.stored).collect();

    // An empty slice shows clients that the Service has no endpoints. Without any slice, the controller might just be
    // late.
    if owner.kind == Kind::Service && wanted.is_empty() {
        wanted.push(Slice::default());
    }

    let mut labels = labels(service);
    labels.extend([(SERVICE_NAME.into(), service.name().into()), (MANAGED_BY.into(), manager(owner).into())]);
    let annotations = annotations.entries();
    for Slice { stored, ports, endpoints } in wanted {
        let content = json!(EndpointSlice { address_type: AddressType::IPv4, ports, endpoints, ..Default::default() });
        let labels = labels.clone();
        let slice_of = |mut meta: ObjectMeta, content| {
            for (key, value) in annotations.clone() {
                MetadataChange::Annotate(key, value).apply(&mut meta);
            }
            document(Kind::EndpointSlice, meta, content)
        };

        let has_meta = |meta: &ObjectMeta| {
            meta.labels == labels && annotations.iter().all(|(key, value)| meta.annotations.get(*key) == value.as_ref())
        };

        match stored.or_else(|| unused.pop()) {
            Some(slice) if has_meta(slice.meta()) && is_same_but_for_zeros(slice.json(), &content) => {}
            Some(slice) => {
                plan.writes.push(PlannedWrite::Update(slice_of(ObjectMeta { labels, ..slice.meta().clone() }, content)))
            }
            None => {
                let meta =
                    ObjectMeta { generate_name: format!("{}-", service.name()), labels, ..owner.child_metadata() };
                plan.writes.push(PlannedWrite::Create(slice_of(meta, content)));
            }
        }
    }

    unused.iter().for_each(|slice| plan.delete(&slice.object));
}

fn identity(endpoint: &Endpoint) -> String {
    let name = endpoint.target_ref.as_ref().map_or("", |target| &target.name);
    format!("{name} {}", endpoint.address())
}

#[cfg(test)]
mod tests {
    use crate::fake::{Cluster, TEMPLATE};

    #[test]
    fn a_change_of_one_pod_writes_one_slice() {
        let service = "kind: Service\nmetadata: {name: s}\nspec: {selector: {app: a}, ports: [{port: 80}]}";
        let set = format!("kind: ReplicaSet\nmetadata: {{name: a}}\nspec: {{replicas: 230, {TEMPLATE}}}");
        let mut cluster = Cluster::with(&format!("{set}\n---\n{service}"));
        let before = cluster.set_phase("", "Ready").all("EndpointSlice");
        let sizes: Vec<usize> =
            before.iter().map(|slice| minipod_kube_schema::elements(&slice["endpoints"]).len()).collect();
        assert_eq!(sizes, [100, 100, 30]);
        let after = cluster.delete("Pod a-100").all("EndpointSlice");
        assert_eq!(after.iter().filter(|slice| !before.contains(slice)).count(), 1);
    }
}
