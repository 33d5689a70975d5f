//! Selects the problems with which `minictl why` begins: those of the object, and of the objects that it depends on.

use std::collections::BTreeSet;

use minipod_proto::data_kinds::BackupPlan;
use minipod_proto::v1::{Object, ObjectMeta, Pod, Problem, ProblemList, ProblemSubject};
use minipod_proto::{Kind, Resource, claims};

/// The object kind of a backup repository's problems. The name is that of its BackupDestination.
const REPOSITORY: &str = "Backups";
/// The object kind of the scheduler's problems.
const SCHEDULER: &str = "Scheduler";
/// The object kind of the problem of a cluster that is closed after a restore.
const RESTORE: &str = "Restore";

/// Refers to an object by name.
pub fn subject(kind: &str, namespace: &str, name: &str) -> ProblemSubject {
    ProblemSubject { kind: kind.to_owned(), namespace: namespace.to_owned(), name: name.to_owned() }
}

/// Refers to a stored object, which may be a custom resource.
pub fn subject_of(object: &Object) -> ProblemSubject {
    let kind = object.as_document().map_or_else(|| object.kind_of().map_or("", Kind::name), |document| &document.kind);
    subject(kind, &object.meta().namespace, &object.meta().name)
}

/// Refers to the controller of an object.
pub fn controller_of(meta: &ObjectMeta) -> Option<ProblemSubject> {
    meta.controller().map(|owner| subject(&owner.kind, &meta.namespace, &owner.name))
}

/// The objects whose problems explain the state of one object or URL.
#[derive(Debug, Default)]
pub struct ProblemScope {
    /// Their own problems count, and those that name them as related.
    pub subjects: Vec<ProblemSubject>,
    /// Only their own problems count. Each is a kind and a name, in `namespace` or cluster-scoped.
    dependencies: BTreeSet<(String, String)>,
    /// Empty for a cluster-scoped object.
    namespace: String,
}

impl ProblemScope {
    /// The scope of objects that are known only by name.
    pub fn of_subjects(subjects: Vec<ProblemSubject>) -> ProblemScope {
        ProblemScope { subjects, ..ProblemScope::default() }
    }

    /// The scope of an object and its `pods`. `owners` are their direct and indirect controllers.
    pub fn of_object(object: &Object, pods: &[Pod], owners: &[ProblemSubject]) -> ProblemScope {
        let namespace = object.meta().namespace.clone();
        let mut scope = ProblemScope { namespace, ..ProblemScope::of_subjects(vec![subject_of(object)]) };
        for owner in owners {
            scope.depend_on(&owner.kind, &owner.name);
        }
        for pod in pods {
            scope.depend_on_pod(pod);
        }

        // The problem of the node that an unscheduled pod waits for names only the pod's workload.
        if object.as_pod().is_some_and(|pod| pod.node_name().is_none()) {
            scope.subjects.extend_from_slice(owners);
        }
        if let Some(node) = object.as_claim().and_then(|claim| claim.node()) {
            scope.depend_on(Kind::Node.name(), node);
        }

        match object.kind_of() {
            Some(Kind::Service) => scope.depend_on(RESTORE, ""),
            Some(Kind::BackupDestination) => scope.depend_on(REPOSITORY, &object.meta().name),
            Some(Kind::BackupPlan | Kind::ClusterBackupPlan) => {
                if let Some(plan) = BackupPlan::read(object) {
                    scope.depend_on(Kind::BackupDestination.name(), &plan.spec.destination);
                    scope.depend_on(REPOSITORY, &plan.spec.destination);
                }
            }
            _ => {}
        }

        scope
    }

    fn depend_on(&mut self, kind: &str, name: &str) {
        self.dependencies.insert((kind.to_owned(), name.to_owned()));
    }

    fn depend_on_pod(&mut self, pod: &Pod) {
        self.depend_on(Kind::Pod.name(), pod.name());
        if pod.is_terminal() {
            return;
        }

        match pod.node_name() {
            Some(node) => self.depend_on(Kind::Node.name(), node),
            None => self.depend_on(SCHEDULER, ""),
        }
        for claim in &claims::all_of_pod(pod) {
            self.depend_on(Kind::PersistentVolumeClaim.name(), claim);
        }
        for (kind, name) in pod.spec().helpers.iter().filter_map(|sidecar| sidecar.source.split_once('/')) {
            self.depend_on(kind, name);
        }
    }

    fn includes(&self, problem: &Problem) -> bool {
        let is_in =
            |subject: &ProblemSubject| subject.kind == Kind::Namespace.name() && subject.name == problem.namespace;
        if self.subjects.iter().any(|subject| problem.concerns(subject) || is_in(subject)) {
            return true;
        }

        // A user who may not read nodes gets a node's problem once for each namespace.
        let is_nearby =
            self.namespace.is_empty() || problem.namespace.is_empty() || problem.namespace == self.namespace;
        is_nearby && self.dependencies.contains(&(problem.object_kind.clone(), problem.name.clone()))
    }

    /// Keeps the problems in this scope, each once. Early reports become pending problems.
    pub fn select(&self, mut list: ProblemList) -> ProblemList {
        list.pending.append(&mut list.early_reports);

        let mut seen = BTreeSet::new();
        for problems in [&mut list.problems, &mut list.pending] {
            problems.retain(|problem| self.includes(problem) && seen.insert(problem.id.clone()));
        }

        list
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;

    /// `id` is `OBJECT_KIND/NAMESPACE/NAME`.
    fn problem(id: &str) -> Problem {
        let parts: Vec<&str> = id.split('/').collect();
        Problem {
            id: id.into(),
            object_kind: parts[0].into(),
            namespace: parts[1].into(),
            name: parts[2].into(),
            ..Problem::default()
        }
    }

    fn ids(problems: &[Problem]) -> String {
        Vec::from_iter(problems.iter().map(|problem| problem.id.as_str())).join(" ")
    }

    #[test]
    fn an_object_gets_its_own_problems_and_those_of_its_dependencies() {
        let web = subject("Deployment", "shop", "web");
        let all = "Deployment/shop/web Deployment/bank/web Node//a Node/bank/a PersistentVolumeClaim/shop/data \
                   Scheduler// Backups/bank/nas BackupDestination//nas Restore//";
        let mut problems: Vec<Problem> = all.split(' ').map(problem).collect();
        problems.push(Problem { related: vec![web.clone()], ..problem("Node//b") });

        let with_claim = "spec: {nodeName: a, volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}";
        let in_shop = "{namespace: shop, name: web}";
        for (kind, metadata, fields, expected) in [
            (Kind::Pod, in_shop, with_claim, "Deployment/shop/web Node//a PersistentVolumeClaim/shop/data"),
            (Kind::Pod, in_shop, "spec: {nodeName: a}, status: {phase: Succeeded}", "Deployment/shop/web"),
            (Kind::Pod, in_shop, "spec: {}", "Deployment/shop/web Scheduler// Node//b"),
            (Kind::Deployment, in_shop, "spec: {}", "Deployment/shop/web Node//b"),
            (Kind::Service, in_shop, "spec: {}", "Restore//"),
            (Kind::Node, "{name: a}", "spec: {}", "Node//a"),
            (Kind::Namespace, "{name: shop}", "spec: {}", "Deployment/shop/web PersistentVolumeClaim/shop/data"),
            (Kind::BackupPlan, in_shop, "spec: {destination: nas}", "BackupDestination//nas"),
            (Kind::BackupDestination, "{name: nas}", "spec: {}", "Backups/bank/nas BackupDestination//nas"),
        ] {
            let text = format!("{{apiVersion: {}, kind: {kind}, metadata: {metadata}, {fields}}}", kind.api_version());
            let object = Object::from_json(kind, manifest::parse_value(&text).expect("YAML")).expect("an object");
            let pods = Vec::from_iter(object.as_pod().cloned());
            let owners = vec![web.clone(); pods.len()];

            let list = ProblemList { problems: problems.clone(), ..ProblemList::default() };
            let selected = ProblemScope::of_object(&object, &pods, &owners).select(list);
            assert_eq!(ids(&selected.problems), expected, "{text}");
        }
    }

    #[test]
    fn early_reports_are_pending_and_no_problem_appears_twice() {
        let list = ProblemList {
            problems: vec![problem("Pod/shop/a")],
            pending: vec![problem("Pod/shop/b")],
            early_reports: ["Pod/shop/a", "Pod/shop/b", "Pod/shop/c"].map(problem).into(),
            ..ProblemList::default()
        };

        let selected = ProblemScope::of_subjects(vec![subject("Namespace", "", "shop")]).select(list);
        assert_eq!(ids(&selected.problems), "Pod/shop/a");
        assert_eq!(ids(&selected.pending), "Pod/shop/b Pod/shop/c");
    }
}
