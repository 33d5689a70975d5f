//! Finds the endpoints whose pods were removed from lost nodes. Such a pod cannot close its connections, so the other
//! nodes reset them.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::{Duration, Instant},
};

use minipod_api_types::{ClusterView, Endpoint, EndpointSlice, SharedObject};
use minipod_proto::{Kind, node_loss};

/// How long an address stays listed, for agents that are reconnecting.
const LISTED_FOR: Duration = Duration::from_secs(60);

struct LostPod {
    node: String,
    listed_until: Instant,
}

/// The pods that were recently removed from lost nodes, by address.
#[derive(Default)]
pub struct LostPods(BTreeMap<String, LostPod>);

impl LostPods {
    /// Follows a change of an EndpointSlice. `after` is `None` if it was deleted.
    pub fn follow_slice(
        &mut self,
        before: &SharedObject,
        after: Option<&SharedObject>,
        view: &dyn ClusterView,
        now: Instant,
    ) {
        let remaining: BTreeSet<&str> = after.into_iter().flat_map(endpoints_of).filter_map(pod_uid).collect();

        for endpoint in endpoints_of(before) {
            let has_left = pod_uid(endpoint).is_some_and(|uid| !remaining.contains(uid));
            if has_left && is_lost(endpoint.node_name(), view) && !has_pod(endpoint, view) {
                let pod = LostPod { node: endpoint.node_name().to_owned(), listed_until: now + LISTED_FOR };
                self.0.insert(endpoint.address().to_owned(), pod);
            }
        }
    }

    /// Forgets the old addresses, and those of nodes that have returned and may give them to new pods.
    pub fn expire(&mut self, view: &dyn ClusterView, now: Instant) {
        self.0.retain(|_, pod| now < pod.listed_until && is_lost(&pod.node, view));
    }

    /// When [`LostPods::expire`] is due.
    #[must_use]
    pub fn next_expiry(&self) -> Option<Instant> {
        self.0.values().map(|pod| pod.listed_until).min()
    }

    /// The pods' addresses.
    #[must_use]
    pub fn addresses(&self) -> BTreeSet<String> {
        self.0.keys().cloned().collect()
    }
}

fn endpoints_of(slice: &SharedObject) -> impl Iterator<Item = &Endpoint> {
    slice.content::<EndpointSlice>().into_iter().flat_map(|slice| &slice.endpoints)
}

fn pod_uid(endpoint: &Endpoint) -> Option<&str> {
    let target = endpoint.target_ref.as_ref()?;
    (target.kind == Kind::Pod.name()).then_some(target.uid.as_str())
}

/// Whether the endpoint's pod still exists. A pod that has failed over keeps its name, but not its uid.
fn has_pod(endpoint: &Endpoint, view: &dyn ClusterView) -> bool {
    let Some(target) = &endpoint.target_ref else { return false };
    let pod = view.get(Kind::Pod, &format!("{}/{}", target.namespace, target.name));
    pod.is_some_and(|pod| pod.meta().uid == target.uid)
}

/// Whether a node is unreachable or deleted.
fn is_lost(node: &str, view: &dyn ClusterView) -> bool {
    !node.is_empty()
        && view.get(Kind::Node, node).is_none_or(|object| object.as_node().is_some_and(node_loss::is_marked_silent))
}

#[cfg(test)]
mod tests {
    use minipod_decisions::fake::Objects;
    use minipod_proto::{manifest, v1::Object};

    use super::*;

    fn object(kind: Kind, yaml: &str) -> SharedObject {
        let mut json = manifest::parse_value(yaml).expect(yaml);
        json["kind"] = kind.name().into();
        Object::from_json(kind, json).expect("an object").into()
    }

    /// The node `a` with this readiness, and the pod `p` with this uid. An empty string leaves the object out.
    fn cluster(readiness: &str, uid: &str) -> Objects {
        let mut objects = Objects::default();
        if !readiness.is_empty() {
            let node =
                format!("{{metadata: {{name: a}}, status: {{conditions: [{{type: Ready, status: '{readiness}'}}]}}}}");
            objects.0.insert((Kind::Node, "a".to_owned()), object(Kind::Node, &node));
        }
        if !uid.is_empty() {
            let pod = format!("{{metadata: {{namespace: shop, name: p, uid: {uid}}}}}");
            objects.0.insert((Kind::Pod, "shop/p".to_owned()), object(Kind::Pod, &pod));
        }
        objects
    }

    fn slice() -> SharedObject {
        let yaml = "{metadata: {namespace: shop, name: s}, addressType: IPv4, endpoints: [{addresses: [10.42.1.2], \
                    nodeName: a, targetRef: {kind: Pod, namespace: shop, name: p, uid: first}}]}";
        object(Kind::EndpointSlice, yaml)
    }

    #[test]
    fn only_a_pod_that_is_removed_from_a_lost_node_is_listed() {
        for (case, readiness, uid, stays_in_slice, is_listed) in [
            ("removed", "Unknown", "", false, true),
            ("failed over", "Unknown", "second", false, true),
            ("its node is deleted", "", "", false, true),
            ("only unready", "Unknown", "first", true, false),
            ("no longer selected", "Unknown", "first", false, false),
            ("ended gracefully", "True", "", false, false),
            ("ended in a node's shutdown", "False", "", false, false),
        ] {
            let mut lost = LostPods::default();
            let after = stays_in_slice.then(slice);
            lost.follow_slice(&slice(), after.as_ref(), &cluster(readiness, uid), Instant::now());
            assert_eq!(lost.addresses().contains("10.42.1.2"), is_listed, "{case}");
        }
    }

    #[test]
    fn a_lost_pod_is_forgotten_after_a_minute_or_when_its_node_returns() {
        let start = Instant::now();
        for (seconds, readiness, is_listed) in [(59, "Unknown", true), (60, "Unknown", false), (1, "True", false)] {
            let mut lost = LostPods::default();
            lost.follow_slice(&slice(), None, &cluster("Unknown", ""), start);
            lost.expire(&cluster(readiness, ""), start + Duration::from_secs(seconds));
            assert_eq!(lost.next_expiry(), is_listed.then_some(start + LISTED_FOR), "{seconds} s, {readiness}");
        }
    }
}
