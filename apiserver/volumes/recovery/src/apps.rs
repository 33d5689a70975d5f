//! Groups workloads, pods and PVCs into apps. An app is a Compose project, a top-level
//! workload, a pod without one, or a PVC that none of these uses.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_proto::{
    Kind, Resource, claims,
    network_names::PROJECT_LABEL,
    templates,
    v1::{Object, ObjectMeta, PersistentVolumeClaim as Claim, Pod, ProblemSubject, Time},
};
use minipod_volume_binding::host_claims::{HostClaim, is_unused, may_concern, show_use};

/// The kind of an app that is a Compose project. Its name is that of its namespace.
pub const PROJECT_KIND: &str = "Project";

/// One app.
#[derive(Default)]
pub(crate) struct App {
    pub subject: ProblemSubject,
    /// The workloads of a project.
    pub members: Vec<ProblemSubject>,
    pods: Vec<SharedObject>,
    pub claims: Vec<Claim>,
    /// When the newest of its workloads and PVCs was created. An older backup lacks that object.
    pub created: Time,
}

impl App {
    pub fn namespace(&self) -> &str {
        &self.subject.namespace
    }

    /// The pods that have not terminated, and placeholders for those that the workloads would create.
    pub fn pods(&self) -> impl Iterator<Item = &Pod> {
        self.pods.iter().filter_map(|object| object.as_pod())
    }

    fn note_creation(&mut self, meta: &ObjectMeta) {
        if let Some(created) = meta.creation_timestamp.filter(|created| created.seconds > self.created.seconds) {
            self.created = created;
        }
    }

    fn add_claim(&mut self, claim: &Claim) {
        self.note_creation(claim.meta());
        self.claims.push(claim.clone());
    }
}

/// The apps by namespace, name and kind.
#[derive(Default)]
struct AppIndex {
    apps: BTreeMap<(String, String, String), App>,
    /// The app of each workload, by the workload's uid.
    owners: HashMap<String, ProblemSubject>,
}

/// The apps of a namespace, or of all if it is empty.
pub(crate) fn list(view: &dyn ClusterView, namespace: &str) -> Vec<App> {
    let mut index = AppIndex::default();
    index.add_workloads(view, namespace);
    index.add_pods(view, namespace);

    let host_claims = HostClaim::list(view, namespace);
    index.show_host_claims(&host_claims, view);
    index.add_claims(view, namespace, &host_claims);

    index.apps.into_values().collect()
}

pub(crate) fn subject(kind: Kind, meta: &ObjectMeta) -> ProblemSubject {
    ProblemSubject { kind: kind.name().to_owned(), namespace: meta.namespace.clone(), name: meta.name.clone() }
}

/// The project that has created an object.
pub(crate) fn project_of(meta: &ObjectMeta) -> Option<ProblemSubject> {
    let name = meta.labels.get(PROJECT_LABEL).filter(|name| **name == meta.namespace)?;

    Some(ProblemSubject { kind: PROJECT_KIND.to_owned(), namespace: name.clone(), name: name.clone() })
}

impl AppIndex {
    fn app(&mut self, subject: ProblemSubject) -> &mut App {
        let key = (subject.namespace.clone(), subject.name.clone(), subject.kind.clone());

        self.apps.entry(key).or_insert_with(|| App { subject, ..App::default() })
    }

    fn owner_of(&self, meta: &ObjectMeta) -> Option<ProblemSubject> {
        let owner = self.owners.get(&meta.controller()?.uid)?;

        (owner.namespace == meta.namespace).then(|| owner.clone())
    }

    /// `templates::KINDS` lists each kind before the kinds that it controls.
    fn add_workloads(&mut self, view: &dyn ClusterView, namespace: &str) {
        for kind in templates::KINDS {
            for workload in view.list(kind, namespace) {
                let meta = workload.meta();
                if let Some(owner) = self.owner_of(meta) {
                    self.owners.insert(meta.uid.clone(), owner);
                    continue;
                }

                let project = project_of(meta);
                let own = subject(kind, meta);
                let app_subject = project.clone().unwrap_or_else(|| own.clone());
                self.owners.insert(meta.uid.clone(), app_subject.clone());

                // A Job is an app only while it has a pod.
                if templates::is_current(&workload) {
                    let app = self.app(app_subject);
                    app.note_creation(meta);
                    app.pods.extend(templates::pods_of(&workload).into_iter().map(|pod| Object::from(pod).into()));
                    app.members.extend(project.is_some().then_some(own));
                }
            }
        }
    }

    fn add_pods(&mut self, view: &dyn ClusterView, namespace: &str) {
        let mut pods = view.list(Kind::Pod, namespace);
        pods.retain(|object| object.as_pod().is_some_and(|pod| !pod.is_terminal() && !pod.is_terminating()));

        for pod in pods {
            let meta = pod.meta();
            let app = match (self.owner_of(meta).or_else(|| project_of(meta)), meta.controller()) {
                (Some(owner), _) => self.app(owner),
                (None, Some(custom)) => self.app(ProblemSubject {
                    kind: custom.kind.clone(),
                    namespace: meta.namespace.clone(),
                    name: custom.name.clone(),
                }),
                (None, None) => {
                    let app = self.app(subject(Kind::Pod, meta));
                    app.note_creation(meta);
                    app
                }
            };

            app.pods.push(pod);
        }
    }

    fn show_host_claims(&mut self, host_claims: &[HostClaim], view: &dyn ClusterView) {
        if host_claims.is_empty() {
            return;
        }

        for object in self.apps.values_mut().flat_map(|app| &mut app.pods) {
            if let Some(mut pod) = object.as_pod().filter(|pod| may_concern(pod)).cloned() {
                show_use(&mut pod, host_claims, view);
                *object = Object::from(pod).into();
            }
        }
    }

    /// A `local` volume is assessed as a part of its host claim.
    fn add_claims(&mut self, view: &dyn ClusterView, namespace: &str, host_claims: &[HostClaim]) {
        let objects = view.list(Kind::PersistentVolumeClaim, namespace);
        let all = objects.iter().filter_map(|object| object.as_claim());
        let all = all.filter(|claim| !is_unused(claim) && HostClaim::of_local_claim(host_claims, claim).is_none());
        let all: BTreeMap<String, &Claim> = all.map(|claim| (claim.key(), claim)).collect();

        let mut used = BTreeSet::new();
        for app in self.apps.values_mut() {
            let names = app.pods().flat_map(claims::of_pod);
            let keys: BTreeSet<String> = names.map(|name| format!("{}/{name}", app.namespace())).collect();
            for claim in keys.iter().filter_map(|key| all.get(key)) {
                app.add_claim(claim);
            }
            used.extend(keys);
        }

        for (key, claim) in &all {
            let meta = claim.meta();
            let ends_with_pod = meta.controller().is_some_and(|owner| owner.kind == Kind::Pod.name());
            if !used.contains(key) && !ends_with_pod && meta.deletion_timestamp.is_none() {
                let owner = project_of(meta).unwrap_or_else(|| subject(Kind::PersistentVolumeClaim, meta));
                self.app(owner).add_claim(claim);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::selector::LabelSelector;

    use super::*;

    struct OnePod(SharedObject);

    impl ClusterView for OnePod {
        fn get(&self, _: Kind, _: &str) -> Option<SharedObject> {
            None
        }

        fn select(&self, kind: Kind, _: &str, _: &LabelSelector) -> Vec<SharedObject> {
            if kind == Kind::Pod { vec![self.0.clone()] } else { Vec::new() }
        }

        fn dependents(&self, _: &str) -> Vec<SharedObject> {
            Vec::new()
        }
    }

    #[test]
    fn apps_share_their_pods_with_the_view() {
        let view = OnePod(Object::empty(Kind::Pod).into());

        let apps = list(&view, "");

        assert!(std::ptr::eq(apps[0].pods().next().expect("a pod"), view.0.as_pod().expect("a pod")));
    }
}
