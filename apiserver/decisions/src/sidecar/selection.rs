//! Finds the pods that a Sidecar object selects, and injects its container (a `helper` in the API types) into new pods.

use minipod_proto::{
    Kind, Resource,
    selector::{LabelSelector, Operator},
    sidecars::{Phase, Sidecar},
    v1::{self, Pod, PodSidecar, Time},
};

use super::{history, steps, versions};
use crate::{ClusterView, SharedObject};

const NAME_LABEL: &str = "kubernetes.io/metadata.name";
const SYSTEM_NAMESPACE: &str = "kube-system";

/// The parsed selectors of a Sidecar.
#[derive(Debug)]
pub struct Selection {
    /// Empty for a ClusterSidecar.
    namespace: String,
    /// `None` selects nothing.
    namespaces: Option<LabelSelector>,
    pods: Option<LabelSelector>,
}

impl Selection {
    /// Parses the selectors.
    pub fn of(sidecar: &Sidecar) -> Selection {
        let parse = |selector: &v1::LabelSelector| LabelSelector::from_message(selector).ok();
        Selection {
            namespace: sidecar.metadata.namespace.clone(),
            namespaces: parse(&sidecar.spec.namespace_selector.clone().unwrap_or_default()),
            pods: sidecar.spec.selector.as_ref().and_then(parse),
        }
    }

    /// Whether the Sidecar selects a pod.
    pub fn has(&self, pod: &Pod, view: &dyn ClusterView) -> bool {
        self.pods.as_ref().is_some_and(|selector| selector.matches(&pod.meta().labels))
            && self.has_namespace(pod.namespace(), view)
    }

    fn has_namespace(&self, name: &str, view: &dyn ClusterView) -> bool {
        if !self.namespace.is_empty() {
            return self.namespace == name;
        }
        let Some(selector) = &self.namespaces else { return false };
        let lists_names = selector.requirements().iter().any(|it| it.key == NAME_LABEL && it.operator == Operator::In);
        (name != SYSTEM_NAMESPACE || lists_names)
            && view.get(Kind::Namespace, name).is_some_and(|namespace| selector.matches(&namespace.meta().labels))
    }

    /// The pods that the Sidecar selects.
    pub fn pods(&self, view: &dyn ClusterView) -> Vec<SharedObject> {
        let Some(labels) = &self.pods else { return Vec::new() };
        if !self.namespace.is_empty() {
            return view.select(Kind::Pod, &self.namespace, labels);
        }
        let namespaces = view.list(Kind::Namespace, "");
        let names = namespaces.iter().map(|namespace| &namespace.meta().name);
        let selected = names.filter(|name| self.has_namespace(name, view));
        selected.flat_map(|name| view.select(Kind::Pod, name, labels)).collect()
    }
}

/// The part of a Sidecar that new pods need.
#[derive(Debug)]
pub struct Injector {
    selection: Selection,
    helper: Option<PodSidecar>,
}

impl Injector {
    /// New pods get the stable revision, so that a broken rollout does not keep apps from starting. In the last rollout
    /// step they get the new one. Otherwise a stream of new pods would keep the rollout from finishing.
    pub fn of(sidecar: &Sidecar) -> Injector {
        let Sidecar { spec, status, metadata, .. } = sidecar;
        // A revision that no node has accepted yet may fit on none.
        let has_begun =
            status.phase == Phase::Complete || status.find(status.revision).is_some_and(|it| it.image.is_some());
        let is_last_step = status.step >= steps::of(&spec.rollout).len() && has_begun;
        let takes_newest =
            history::failure(status).is_none() && !spec.paused && (is_last_step || status.stable_revision == 0);
        let revision = status.find(if takes_newest { status.revision } else { status.stable_revision });
        let revision = revision.filter(|_| metadata.deletion_timestamp.is_none());
        Injector { selection: Selection::of(sidecar), helper: revision.map(|it| versions::of(sidecar, it, false)) }
    }

    /// Adds the injected sidecar to a new pod, if the Sidecar selects it.
    ///
    /// # Errors
    /// The warning for the pod's author, when the pod is skipped.
    pub fn inject(&self, pod: &mut Pod, view: &dyn ClusterView, now: Time) -> Result<(), String> {
        let Some(injected) = self.helper.as_ref().filter(|_| self.selection.has(pod, view)) else { return Ok(()) };
        *pod = versions::new_pod_with(pod, PodSidecar { since: Some(now), ..injected.clone() })
            .map_err(|blocker| format!("the pod gets no sidecar from {}: {}", injected.source, blocker.message))?;
        Ok(())
    }
}

/// The Sidecars that apply to one namespace, for pods that do not exist yet.
#[derive(Debug)]
pub struct Injectors(Vec<Injector>);

impl Injectors {
    /// Reads the ClusterSidecars, and the Sidecars of the namespace.
    pub fn of(view: &dyn ClusterView, namespace: &str) -> Injectors {
        let mut objects = view.list(Kind::ClusterSidecar, "");
        objects.extend(view.list(Kind::Sidecar, namespace));
        sort_by_precedence(&mut objects);
        Injectors(objects.iter().filter_map(|it| Some(Injector::of(&Sidecar::read(it.as_document()?)?))).collect())
    }

    /// Leaves out one Sidecar, such as `Sidecar/logs`.
    pub fn without(mut self, source: &str) -> Injectors {
        self.0.retain(|injector| injector.helper.as_ref().is_some_and(|injected| injected.source != source));
        self
    }

    /// Gives a pod the injected sidecars that it would get if it were created now.
    pub fn add_sidecars(&self, pod: &mut Pod, view: &dyn ClusterView) {
        for injector in &self.0 {
            // A skipped pod starts without that injected sidecar.
            _ = injector.inject(pod, view, Time::default());
        }
    }
}

/// Sorts Sidecars by precedence in name conflicts: ClusterSidecars first, then oldest first.
pub fn sort_by_precedence(sidecars: &mut [SharedObject]) {
    sidecars.sort_by_key(|object| (!object.meta().namespace.is_empty(), crate::owner::created_ms(object)));
}
