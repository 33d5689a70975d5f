//! Filters the list of cluster problems (persistent failures) by a user's RBAC permissions. No I/O.

use minipod_apiserver_problem_rules::ProblemId;
use minipod_identity::{
    User,
    rbac::{Policy, Request},
};
use minipod_proto::{
    Kind,
    v1::{Problem, ProblemList, ProblemSilence, ProblemSubject},
};

/// The maximum number of problems in a response.
const MAX_PROBLEMS: usize = 1_000;

/// A user who requests the problems of one namespace, or of all.
pub(super) struct Viewer<'a> {
    pub policy: &'a Policy,
    pub user: &'a User,
    /// Empty for all.
    pub namespace: &'a str,
    /// The only object whose own and related problems are requested.
    pub subject: Option<&'a ProblemSubject>,
}

impl Viewer<'_> {
    pub fn may_list(&self, kind: Kind, namespace: &str) -> bool {
        let namespace = if kind.namespaced() { namespace } else { "" };
        let request = Request::new(self.user, "list", kind.plural());
        self.policy.allows(&Request { group: kind.group(), namespace, ..request })
    }

    /// Whether the user may run `minictl store status`.
    fn may_see_store(&self) -> bool {
        self.policy.allows(&Request { group: "minipod.dev", ..Request::new(self.user, "get", "stores") })
    }

    fn gets(&self, object_kind: &str, namespace: &str) -> bool {
        // A cluster-level problem can concern an object in a namespace.
        let is_requested = self.asks_for(namespace) || self.subject.is_some();
        is_requested && self.may_see(object_kind, namespace)
    }

    fn may_see(&self, object_kind: &str, namespace: &str) -> bool {
        let kind = match object_kind {
            "Backups" if namespace.is_empty() => Some(Kind::ClusterBackupPlan),
            "Backups" => Some(Kind::BackupPlan),
            "Clock" | "Network" | "Scheduler" => Some(Kind::Node),
            // A custom resource's problems are really those of its pods.
            other => Kind::from_name(other).or((!namespace.is_empty()).then_some(Kind::Pod)),
        };
        kind.map_or_else(|| self.may_see_store(), |kind| self.may_list(kind, namespace))
    }

    fn asks_for(&self, namespace: &str) -> bool {
        self.namespace.is_empty() || self.namespace == namespace
    }

    /// Whether the user may see the common kinds of problems in the requested scope.
    fn has_usual_permissions(&self) -> bool {
        let kinds = [Kind::Pod, Kind::Deployment, Kind::PersistentVolumeClaim];
        kinds.into_iter().all(|kind| self.may_list(kind, self.namespace))
            && (!self.namespace.is_empty() || (self.may_list(Kind::Node, "") && self.may_see_store()))
    }

    /// A caveat about the states that are visible to the user and may turn out to be problems.
    pub fn caveat_about(&self, unproven: &[ProblemId]) -> Option<String> {
        let requested =
            unproven.iter().filter(|id| self.subject.is_none_or(|subject| id.object.to_message() == *subject));
        let mut visible = requested.filter(|id| self.gets(&id.object.kind, &id.object.namespace));
        let ProblemId { object, kind } = visible.next()?;
        let others = match visible.count() {
            0 => String::new(),
            count => format!(", as may {count} more"),
        };
        Some(format!("{object} may have the problem {}{others}; its start is not known", kind.name()))
    }

    /// The problems that are visible to the user.
    pub fn select(&self, all: &[Problem]) -> ProblemList {
        let mut list = ProblemList { is_partial: !self.has_usual_permissions(), ..ProblemList::default() };
        // The result would reveal which problems have the subject as a related object.
        if self.subject.is_some_and(|subject| !self.may_see(&subject.kind, &subject.namespace)) {
            return ProblemList { is_partial: true, ..list };
        }

        for problem in all.iter().filter(|problem| self.subject.is_none_or(|subject| problem.concerns(subject))) {
            if self.gets(&problem.object_kind, &problem.namespace) {
                self.add(&mut list, || Some(problem.clone()));
                continue;
            }

            list.is_partial |= self.asks_for(&problem.namespace);
            for namespace in problem.affected_pods.keys() {
                if self.asks_for(namespace) && self.may_list(Kind::Pod, namespace) {
                    self.add(&mut list, || in_namespace(problem, namespace));
                }
            }
        }

        list
    }

    fn add(&self, list: &mut ProblemList, problem: impl FnOnce() -> Option<Problem>) {
        if list.problems.len() >= MAX_PROBLEMS {
            list.left_out += 1;
        } else if let Some(mut problem) = problem() {
            problem.related.retain(|related| self.may_see(&related.kind, &related.namespace));
            list.problems.push(problem);
        }
    }
}

/// A cluster-level problem as shown to the users of one namespace. `None` if it affects no pod there.
///
/// The original cause mentions other tenants' workloads, and the original suggested command needs an administrator.
#[must_use]
pub fn in_namespace(problem: &Problem, namespace: &str) -> Option<Problem> {
    let count = *problem.affected_pods.get(namespace)?;
    let (pods, suffer) = if count == 1 { ("pod", "suffers") } else { ("pods", "suffer") };
    let culprit = problem.object_kind.to_lowercase();
    Some(Problem {
        id: format!("{}/{}/{namespace}/{}", problem.kind, problem.object_kind, problem.name),
        kind: problem.kind.clone(),
        severity: problem.severity.clone(),
        object_kind: problem.object_kind.clone(),
        namespace: namespace.to_owned(),
        name: problem.name.clone(),
        since: problem.since,
        cause: format!(
            "{count} {pods} of {namespace} {suffer} from a fault of this {culprit}, which an administrator must fix"
        ),
        // A selector for the node would miss the pods that wait for it.
        command: format!("minictl get pods -n {namespace} -o wide"),
        count,
        affected_pods: [(namespace.to_owned(), count)].into(),
        reason: problem.kind.clone(),
        related: problem.related.iter().filter(|related| related.namespace == namespace).cloned().collect(),
        // The administrator's comment is not meant for tenants.
        silence: problem.silence.as_ref().map(|silence| ProblemSilence { until: silence.until, ..Default::default() }),
        ..Problem::default()
    })
}

#[cfg(test)]
mod tests {
    use minipod_identity::{
        rbac::{ClusterRoleBinding, Objects, RoleBinding, RoleRef, Subject, defaults},
        user::MASTERS,
    };

    use super::*;

    fn problem(object_kind: &str, namespace: &str) -> Problem {
        Problem { object_kind: object_kind.into(), namespace: namespace.into(), ..Problem::default() }
    }

    fn select(user: &str, namespace: &str, all: &[Problem]) -> ProblemList {
        with_viewer(user, namespace, |viewer| viewer.select(all))
    }

    fn with_viewer<T>(user: &str, namespace: &str, ask: impl FnOnce(&Viewer) -> T) -> T {
        let mut objects = Objects { cluster: defaults(), roles: Vec::new(), bindings: Vec::new() };
        let view = RoleRef::cluster_role("view");
        objects.bindings.push(RoleBinding::new("a", "team", view, vec![Subject::user("team")]));
        objects.cluster.bindings.push(ClusterRoleBinding::new("viewer", "view", vec![Subject::user("viewer")]));
        let user = User::new(user, (user == "admin").then(|| MASTERS.to_owned()));
        ask(&Viewer { policy: &Policy::new(&objects), user: &user, namespace, subject: None })
    }

    #[test]
    fn a_user_sees_the_problems_of_the_objects_that_it_may_list() {
        let affected_pods = [("a".to_owned(), 1), ("b".to_owned(), 2)].into();
        let lost = Problem { affected_pods, cause: "b/secret-app has no pod".into(), ..problem("Node", "") };
        let others = [("Store", ""), ("Future", "a"), ("Secret", "a"), ("Deployment", "a"), ("Pod", "b")];
        let all: Vec<Problem> = [lost].into_iter().chain(others.map(|(kind, home)| problem(kind, home))).collect();
        for (user, namespace, wanted, is_partial) in [
            ("admin", "", "Node: Store: Future:a Secret:a Deployment:a Pod:b", false),
            ("admin", "b", "Node:b Pod:b", false),
            ("viewer", "", "Node:a Node:b Future:a Deployment:a Pod:b", true),
            ("viewer", "b", "Node:b Pod:b", false),
            ("team", "", "Node:a Future:a Deployment:a", true),
            ("team", "a", "Node:a Future:a Deployment:a", true),
            ("team", "b", "", true),
            ("stranger", "", "", true),
        ] {
            let list = select(user, namespace, &all);
            let seen = list.problems.iter().map(|problem| format!("{}:{}", problem.object_kind, problem.namespace));
            let seen = seen.collect::<Vec<_>>().join(" ");
            assert_eq!((seen.as_str(), list.is_partial), (wanted, is_partial), "{user} in {namespace:?}");
        }

        let of_team = format!("{:?}", select("team", "", &all));
        assert!(!of_team.contains("secret-app") && !of_team.contains("\"b\""), "{of_team}");
    }

    #[test]
    fn a_state_of_unknown_age_makes_only_the_list_of_its_tenant_uncertain() {
        let ids =
            ["b/db", "a/web"].map(|key| ProblemId::parse(&format!("NoReadyPod/Deployment/{key}")).expect("an id"));
        let uncertainty = |user: &str| with_viewer(user, "", |viewer| viewer.caveat_about(&ids)).unwrap_or_default();
        assert!(uncertainty("admin").contains("b/db may have the problem NoReadyPod, as may 1 more;"));
        assert!(uncertainty("team").contains("a/web may have the problem NoReadyPod;"));
        assert_eq!(uncertainty("stranger"), "");
    }

    fn subject(kind: &str, namespace: &str) -> ProblemSubject {
        ProblemSubject { kind: kind.into(), namespace: namespace.into(), name: "x".into() }
    }

    fn select_for(user: &str, subject: &ProblemSubject, all: &[Problem]) -> ProblemList {
        with_viewer(user, &subject.namespace, |viewer| Viewer { subject: Some(subject), ..*viewer }.select(all))
    }

    #[test]
    fn related_objects_need_their_own_permission() {
        let related = vec![subject("Pod", "a"), subject("Secret", "a"), subject("Pod", "b"), subject("Node", "")];
        let of_app = Problem { related: related.clone(), ..problem("Deployment", "a") };
        let affected_pods = [("a".to_owned(), 1)].into();
        let all = [of_app, Problem { related: related.clone(), affected_pods, ..problem("Node", "") }];

        for index in 0..all.len() {
            assert_eq!(select("admin", "", &all).problems[index].related, related);
            assert_eq!(select("team", "", &all).problems[index].related, related[..1]);
        }
        assert_eq!(select_for("team", &related[0], &all).problems.len(), 2);
        assert!(select_for("team", &related[1], &all).problems.is_empty());
    }

    #[test]
    fn the_subject_is_selected_before_the_limit() {
        let wanted = subject("Deployment", "a");
        let own = Problem { name: wanted.name.clone(), ..problem("Deployment", "a") };
        let of_node = Problem { related: vec![wanted.clone()], ..problem("Node", "") };
        let all = [vec![problem("Pod", "a"); MAX_PROBLEMS], vec![own, of_node]].concat();

        let list = select_for("admin", &wanted, &all);
        assert_eq!(list.problems, all[MAX_PROBLEMS..]);
        assert_eq!(list.left_out, 0);
    }

    #[test]
    fn the_limit_counts_only_the_problems_that_the_user_may_see() {
        let all = [vec![problem("Pod", "b"); MAX_PROBLEMS], vec![problem("Pod", "a"); 3]].concat();
        let sizes = |user: &str| Some(select(user, "", &all)).map(|list| (list.problems.len(), list.left_out));
        assert_eq!((sizes("admin"), sizes("team")), (Some((MAX_PROBLEMS, 3)), Some((3, 0))));
    }
}
