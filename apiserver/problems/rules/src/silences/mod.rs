//! Marks the problems that a [silence](minipod_proto::silences) covers. They stay listed, but send no alert.
//!
//! A silence covers the problems of its object, namespace or cluster. *Planned work*, a silence of all kinds, also
//! covers its effects: a node's pods and datastore member, and the routes to a workload. It never spreads from a
//! namespace to anything outside, so a tenant silences only its own problems.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_proto::{
    Kind, Resource, claims, scheduling,
    silences::{ALL_KINDS, CLUSTER_NAMESPACE, HOLDER_KINDS, Silence, SilenceScope, SilenceState, parse_key},
    v1::{Node, Pod, ProblemSilence, Time},
};

use crate::{Problem, ProblemId, ProblemKind, ProblemObject, ProblemReport};

/// Whether objects of this kind can hold silences.
pub(crate) fn follows(kind: Kind) -> bool {
    kind == Kind::Custom || HOLDER_KINDS.contains(&kind)
}

/// Sets `silence` on the report's problems, and schedules an evaluation for when one of them starts or expires.
pub(crate) fn apply(report: &mut ProblemReport, view: &dyn ClusterView, now_ms: i64) {
    let mut problems: Vec<&mut Problem> =
        report.problems.iter_mut().chain(&mut report.pending).chain(&mut report.early_reports).collect();
    if problems.is_empty() {
        return;
    }

    let mut finder = SilenceFinder::new(view, now_ms);
    for problem in &mut problems {
        let of_node = finder.node_work_behind(problem);
        problem.silence = finder.direct(problem).or(of_node);
    }

    // This needs the workloads that the first pass has found to be affected by work on a node.
    for problem in problems.into_iter().filter(|problem| problem.silence.is_none()) {
        if matches!(problem.id.kind, ProblemKind::RouteFailing | ProblemKind::ServiceBroken) {
            problem.silence = finder.backend_work_behind(problem);
        }
    }

    // A caveat fails `problems --check`, and the age of a silenced problem does not matter.
    let silenced = report.pending.iter().filter(|problem| problem.silence.is_some());
    let silenced = BTreeSet::from_iter(silenced.map(|problem| &problem.id));
    report.unproven.retain(|id| !silenced.contains(id));

    let next_change = finder.next_change_ms.map(Time::from_unix_ms);
    report.reevaluate_at = report.reevaluate_at.into_iter().chain(next_change).min_by_key(Time::unix_ms);
}

/// Whether an active silence names the kind of a built-in object's problem.
pub(crate) fn names_kind_of(id: &ProblemId, view: &dyn ClusterView, now_ms: i64) -> bool {
    holders_for(&id.object).into_iter().any(|(holder, scope)| {
        let silence = holder.get(view).and_then(|stored| silence_on(&stored, scope, id.kind.name()));
        silence.is_some_and(|silence| silence.state(now_ms) == SilenceState::Active)
    })
}

/// Where the silences of an object's own problems can be.
fn holders_for(object: &ProblemObject) -> [(ProblemObject, SilenceScope); 3] {
    [
        (ProblemObject::of_cluster(Kind::Namespace.name(), CLUSTER_NAMESPACE), SilenceScope::Cluster),
        (ProblemObject::of_cluster(Kind::Namespace.name(), &object.namespace), SilenceScope::Object),
        (object.clone(), SilenceScope::Object),
    ]
}

/// The silence in one annotation, if it is valid.
fn silence_on(stored: &SharedObject, scope: SilenceScope, problem_kind: &str) -> Option<Silence> {
    let value = stored.meta().annotations.get(&scope.key(problem_kind))?;
    if !scope.is_valid_on(stored.kind_of()?, stored.meta()) {
        return None;
    }

    Silence::parse(problem_kind, value).ok()
}

struct SilenceFinder<'a> {
    view: &'a dyn ClusterView,
    now_ms: i64,
    next_change_ms: Option<i64>,
    nodes: Vec<SharedObject>,
    /// The planned work on nodes, by node name.
    node_work: BTreeMap<String, ProblemSilence>,
    /// The objects that suffer from that work.
    affected: BTreeMap<ProblemObject, ProblemSilence>,
    /// The custom resources with a silence. Read on first use.
    custom_resources: Option<BTreeMap<ProblemObject, SharedObject>>,
}

impl<'a> SilenceFinder<'a> {
    fn new(view: &'a dyn ClusterView, now_ms: i64) -> SilenceFinder<'a> {
        let mut finder = SilenceFinder {
            view,
            now_ms,
            next_change_ms: None,
            nodes: Vec::new(),
            node_work: BTreeMap::new(),
            affected: BTreeMap::new(),
            custom_resources: None,
        };

        let nodes = view.list(Kind::Node, "");
        for stored in nodes.iter().filter(|stored| has_silence(stored)) {
            let node = ProblemObject::of(Kind::Node, stored.meta());
            if let Some(work) = finder.active(&node, SilenceScope::Object, ALL_KINDS) {
                finder.node_work.insert(node.name, work);
            }
        }

        SilenceFinder { nodes, ..finder }
    }

    fn stored(&mut self, object: &ProblemObject) -> Option<SharedObject> {
        if object.namespace.is_empty() || Kind::from_name(&object.kind).is_some() {
            return object.get(self.view);
        }

        // A problem does not have the API group, which the key of a custom resource contains.
        self.custom_resources.get_or_insert_with(|| custom_resources_with_silences(self.view)).get(object).cloned()
    }

    /// The silence in one annotation, if it is valid and in effect.
    fn active(&mut self, holder: &ProblemObject, scope: SilenceScope, problem_kind: &str) -> Option<ProblemSilence> {
        let silence = silence_on(&self.stored(holder)?, scope, problem_kind)?;
        self.next_change_ms = self.next_change_ms.into_iter().chain(silence.next_change_ms(self.now_ms)).min();
        if silence.state(self.now_ms) != SilenceState::Active {
            return None;
        }

        Some(ProblemSilence { until: silence.until, comment: silence.comment, source: Some(holder.to_message()) })
    }

    /// The longest silence of the problem's object, its namespace and the cluster.
    fn direct(&mut self, problem: &Problem) -> Option<ProblemSilence> {
        let mut found = Vec::new();
        for (holder, scope) in holders_for(&problem.id.object) {
            found.extend(self.active(&holder, scope, problem.id.kind.name()));
            found.extend(self.active(&holder, scope, ALL_KINDS));
        }
        found.into_iter().max_by_key(|silence| silence.until.map_or(i64::MAX, |until| until.seconds))
    }

    /// The planned work on a node that explains a problem. Records the objects that it affects.
    fn node_work_behind(&mut self, problem: &Problem) -> Option<ProblemSilence> {
        if self.node_work.is_empty() {
            return None;
        }

        let object = &problem.id.object;
        if object.kind == Kind::Node.name() && object.namespace.is_empty() {
            let work = self.node_work.get(&object.name)?;
            self.affected.extend(problem.related.iter().map(|workload| (workload.clone(), work.clone())));
            return Some(work.clone());
        }

        let of_kind =
            |kind: Kind| problem.related.iter().chain([object]).filter(move |other| other.kind == kind.name());
        let work = if of_kind(Kind::Pod).next().is_some() {
            if_all(of_kind(Kind::Pod).map(|pod| self.work_on_node_of(pod.get(self.view)?.as_pod()?)))
        } else {
            if_all(of_kind(Kind::Node).map(|node| self.node_work.get(&node.name).cloned()))
        }?;
        self.affected.insert(object.clone(), work.clone());
        Some(work)
    }

    /// The planned work on the node that a pod runs on, or that it waits for after a drain.
    fn work_on_node_of(&self, pod: &Pod) -> Option<ProblemSilence> {
        if let Some(node) = pod.node_name() {
            return self.node_work.get(node).cloned();
        }

        let of_volume = claims::all_of_pod(pod).into_iter().find_map(|name| {
            let stored = self.view.get(Kind::PersistentVolumeClaim, &format!("{}/{name}", pod.meta().namespace))?;
            self.node_work.get(stored.as_claim()?.node()?).cloned()
        });
        let is_allowed = |node: &&Node| scheduling::node_matches(pod.spec(), &node.meta().labels, node.name());
        let allowed = self.nodes.iter().filter_map(|stored| stored.as_node()).filter(is_allowed);
        of_volume.or_else(|| if_all(allowed.map(|node| self.node_work.get(node.name()).cloned())))
    }

    /// The planned work that affects all failing Services, or all failing workloads, behind a route or a Service.
    fn backend_work_behind(&mut self, problem: &Problem) -> Option<ProblemSilence> {
        let workloads = [Kind::Deployment, Kind::StatefulSet, Kind::DaemonSet, Kind::ReplicaSet];
        let layers: [&[Kind]; 3] = [&[Kind::Service], &workloads, &[Kind::Pod]];
        layers.into_iter().find_map(|layer| {
            let kinds: BTreeSet<&str> = layer.iter().map(|kind| kind.name()).collect();
            let backends = problem.related.iter().filter(|other| kinds.contains(other.kind.as_str()));
            if_all(backends.map(|backend| self.work_on_backend(backend, &problem.id.object.namespace)))
        })
    }

    fn work_on_backend(&mut self, backend: &ProblemObject, namespace: &str) -> Option<ProblemSilence> {
        if backend.namespace != namespace {
            return None;
        }

        self.active(backend, SilenceScope::Object, ALL_KINDS).or_else(|| self.affected.get(backend).cloned())
    }
}

/// The first silence, if every item has one.
fn if_all(mut silences: impl Iterator<Item = Option<ProblemSilence>>) -> Option<ProblemSilence> {
    let first = silences.next()??;
    silences.all(|silence| silence.is_some()).then_some(first)
}

fn has_silence(stored: &SharedObject) -> bool {
    stored.meta().annotations.keys().any(|key| parse_key(key).is_some())
}

fn custom_resources_with_silences(view: &dyn ClusterView) -> BTreeMap<ProblemObject, SharedObject> {
    let mut found = BTreeMap::new();
    for stored in view.list(Kind::Custom, "").into_iter().filter(has_silence) {
        let Some(document) = stored.as_document() else { continue };
        let object = ProblemObject { kind: document.kind.clone(), ..ProblemObject::of(Kind::Custom, stored.meta()) };
        found.insert(object, stored);
    }

    found
}
