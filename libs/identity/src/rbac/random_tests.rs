//! Compares [`Policy`] with a naive reference implementation, on random roles, bindings and requests.

use std::collections::BTreeSet;

use minipod_proto::v1::LabelSelector;

use super::*;
use crate::User;

const NAMESPACES: &[&str] = &["x", "y"];
const USERS: &[&str] = &["eve", "ann", "system:serviceaccount:x:bot", "system:serviceaccount:y:bot"];
const GROUPS: &[&str] = &["devs", "ops"];
const ROLES: &[&str] = &["a", "b", "c", "d"];

/// Random numbers from a seed (SplitMix64).
struct Random(u64);

impl Random {
    fn below(&mut self, limit: usize) -> usize {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut bits = self.0;
        bits = (bits ^ (bits >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        bits = (bits ^ (bits >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        usize::try_from((bits ^ (bits >> 31)) % limit as u64).unwrap()
    }

    fn pick(&mut self, words: &[&'static str]) -> &'static str {
        words[self.below(words.len())]
    }

    /// One or two of the words.
    fn some(&mut self, words: &[&'static str]) -> Vec<String> {
        (0..=self.below(2)).map(|_| self.pick(words).to_owned()).collect()
    }

    fn rule(&mut self) -> PolicyRule {
        let verbs = self.some(&["get", "get", "list", "create", "*"]);
        if self.below(5) == 0 {
            let non_resource_urls = self.some(&["/a", "/a/*", "/b*", "*"]);
            return PolicyRule { verbs, non_resource_urls, ..PolicyRule::default() };
        }

        PolicyRule {
            verbs,
            api_groups: self.some(&["", "", "apps", "*"]),
            resources: self.some(&["pods", "pods", "secrets", "pods/log", "pods/*", "*/log", "*"]),
            resource_names: if self.below(3) == 0 { self.some(&["n", "m"]) } else { Vec::new() },
            non_resource_urls: Vec::new(),
        }
    }

    fn rules(&mut self) -> Vec<PolicyRule> {
        (0..self.below(3)).map(|_| self.rule()).collect()
    }

    fn cluster_role(&mut self, name: &str) -> ClusterRole {
        let mut role = ClusterRole::new(name, self.rules());
        let label = |key: &str| [(key.to_owned(), "true".to_owned())].into();
        role.metadata.labels = label(self.pick(&["k", "l", "m"]));
        if self.below(3) == 0 {
            let match_labels = label(self.pick(&["k", "l", "m"]));
            let selector = LabelSelector { match_labels, ..LabelSelector::default() };
            role.aggregation_rule = Some(AggregationRule { cluster_role_selectors: vec![selector] });
        }
        role
    }

    fn subjects(&mut self) -> Vec<Subject> {
        let one = |random: &mut Random| match random.below(3) {
            0 => Subject::user(random.pick(USERS)),
            1 => Subject::group(random.pick(GROUPS)),
            _ => Subject::service_account(random.pick(&["", "x", "y"]), "bot"),
        };
        (0..=self.below(2)).map(|_| one(self)).collect()
    }

    fn objects(&mut self) -> Objects {
        // Some of the roles that bindings refer to do not exist.
        let roles = ROLES[..3].iter().map(|name| self.cluster_role(name)).collect();
        let bindings =
            (0..self.below(4)).map(|_| ClusterRoleBinding::new("", self.pick(ROLES), self.subjects())).collect();
        let binding = |random: &mut Random| {
            let name = random.pick(ROLES);
            let role = if random.below(2) == 0 { RoleRef::role(name) } else { RoleRef::cluster_role(name) };
            RoleBinding::new(random.pick(NAMESPACES), "", role, random.subjects())
        };
        Objects {
            cluster: ClusterObjects { roles, bindings },
            roles: [("x", "a"), ("x", "b"), ("y", "a")].map(|(home, name)| Role::new(home, name, self.rules())).into(),
            bindings: (0..self.below(12)).map(|_| binding(self)).collect(),
        }
    }

    fn user(&mut self) -> User {
        let groups = self.some(GROUPS);
        User::new(self.pick(USERS), groups)
    }
}

/// The requested action: verb, group, resource, subresource and name, or verb and path.
#[derive(Debug, Clone, Copy)]
enum Action {
    Object([&'static str; 5]),
    Path(&'static str, &'static str),
}

fn all_requests() -> Vec<Action> {
    let mut all = Vec::new();
    for verb in ["get", "list", "create"] {
        all.extend(["/a", "/a/b", "/bc", "/c"].map(|path| Action::Path(verb, path)));
        for group in ["", "apps"] {
            for resource in ["pods", "secrets"] {
                for subresource in ["", "log"] {
                    all.extend(["", "n"].map(|name| Action::Object([verb, group, resource, subresource, name])));
                }
            }
        }
    }

    all
}

fn fast(policy: &Policy, user: &User, namespace: &str, action: Action) -> bool {
    match action {
        Action::Path(verb, path) => policy.allows_path(&PathRequest { user, verb, path }),
        Action::Object([verb, group, resource, subresource, name]) => {
            policy.allows(&Request { user, verb, group, resource, subresource, namespace, name })
        }
    }
}

/// Whether a rule allows the action. Compares each field directly, without an index.
fn rule_allows(rule: &PolicyRule, action: Action) -> bool {
    let has = |list: &[String], words: &[&str]| list.iter().any(|own| words.contains(&own.as_str()));
    match action {
        Action::Path(verb, path) => {
            let fits = |own: &String| match own.strip_suffix('*') {
                Some(beginning) => path.starts_with(beginning),
                None => own == path,
            };
            has(&rule.verbs, &["*", verb]) && rule.non_resource_urls.iter().any(fits)
        }
        Action::Object([verb, group, resource, subresource, name]) => {
            let resource = match subresource {
                "" => has(&rule.resources, &["*", resource]),
                sub => has(&rule.resources, &["*", &format!("{resource}/{sub}"), &format!("*/{sub}")]),
            };
            let name = rule.resource_names.is_empty() || has(&rule.resource_names, &[name]);
            has(&rule.verbs, &["*", verb]) && has(&rule.api_groups, &["*", group]) && resource && name
        }
    }
}

/// A cluster role's rules, including those of all roles that it aggregates.
fn collect<'a>(objects: &'a Objects, name: &'a str, seen: &mut BTreeSet<&'a str>) -> Vec<&'a PolicyRule> {
    let Some(role) = objects.cluster.roles.iter().find(|role| role.metadata.name == name) else { return Vec::new() };
    let Some(rule) = &role.aggregation_rule else { return role.rules.iter().collect() };
    seen.insert(name);
    let labels = &rule.cluster_role_selectors[0].match_labels;
    let sources = objects.cluster.roles.iter().filter(|other| other.metadata.labels == *labels);
    let names: Vec<&str> = sources.map(|other| other.metadata.name.as_str()).collect();
    let mut rules = Vec::new();
    for name in names {
        if !seen.contains(name) {
            rules.extend(collect(objects, name, seen));
        }
    }

    rules
}

fn slow(objects: &Objects, user: &User, namespace: &str, action: Action) -> bool {
    let is_user = |subject: &Subject, home: &str| match subject.kind.as_str() {
        "User" => subject.name == user.name,
        "Group" => user.groups.contains(&subject.name),
        _ => {
            let home = if subject.namespace.is_empty() { home } else { &subject.namespace };
            !home.is_empty() && user.name == format!("system:serviceaccount:{home}:{}", subject.name)
        }
    };

    let cluster_role = |name| collect(objects, name, &mut BTreeSet::new());
    let mut rules = Vec::new();
    for binding in &objects.cluster.bindings {
        if binding.subjects.iter().any(|subject| is_user(subject, "")) {
            rules.extend(cluster_role(&binding.role_ref.name));
        }
    }

    let here = |home: &str| home == namespace && matches!(action, Action::Object(_));
    for binding in objects.bindings.iter().filter(|binding| here(&binding.metadata.namespace)) {
        if !binding.subjects.iter().any(|subject| is_user(subject, namespace)) {
            continue;
        }

        let name = &binding.role_ref.name;
        if binding.role_ref.kind == "ClusterRole" {
            rules.extend(cluster_role(name));
        } else {
            let role = objects
                .roles
                .iter()
                .find(|role| (role.metadata.namespace.as_str(), &role.metadata.name) == (namespace, name));
            rules.extend(role.iter().flat_map(|role| &role.rules));
        }
    }

    rules.into_iter().any(|rule| rule_allows(rule, action))
}

#[test]
fn a_policy_matches_the_reference_implementation() {
    let all = all_requests();
    let mut allowed = 0;
    let mut total = 0;
    for seed in 0..400 {
        let mut random = Random(seed);
        let objects = random.objects();
        let policy = Policy::new(&objects);
        let user = random.user();
        for namespace in ["", "x", "y"] {
            for action in &all {
                let expected = slow(&objects, &user, namespace, *action);
                let found = fast(&policy, &user, namespace, *action);
                assert_eq!(found, expected, "seed {seed}: {user:?} {namespace:?} {action:?}\n{objects:#?}");
                (allowed, total) = (allowed + usize::from(found), total + 1);
            }
        }
    }

    assert!((total / 20..total / 2).contains(&allowed), "{allowed} of {total} allowed: the cases say little");
}

#[test]
fn covered_rules_grant_nothing_new() {
    let all = all_requests();
    let mut covered = 0;
    for seed in 0..4000 {
        let mut random = Random(seed);
        let policy = Policy::new(&random.objects());
        let user = random.user();
        let rule = random.rule();
        let namespace = random.pick(&["", "x", "y"]);
        let found = policy.covers(&user, namespace, std::slice::from_ref(&rule));
        covered += usize::from(found.is_ok());

        let missing = found.err().unwrap_or_default();
        // A RoleBinding never grants access to non-resource URLs, whatever its role allows.
        let counts = |action: &&Action| namespace.is_empty() || matches!(action, Action::Object(_));
        for action in all.iter().filter(counts).filter(|action| rule_allows(&rule, **action)) {
            let known =
                fast(&policy, &user, namespace, *action) || missing.iter().any(|rule| rule_allows(rule, *action));
            assert!(known, "seed {seed}: {user:?} {namespace:?} {rule} {action:?} {missing:?}");
        }
    }

    assert!(covered > 100, "{covered} covered: the cases say little");
}
