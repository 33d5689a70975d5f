//! Matches one rule against a request, and finds the rules of one list that another list does not cover.
//!
//! A *permission* is one verb on one resource, named object or path. The rule `get,list pods` has two permissions. A
//! list of rules *covers* a rule if it allows each of that rule's permissions.

use std::{collections::BTreeMap, fmt, mem};

use super::{
    policy::{Request, impersonation::is_identity_verb},
    types::{ALL, PolicyRule},
};

/// Maximum number of permissions in a rule that [`missing`] checks one by one. A larger rule counts as missing unless a
/// single rule covers it. Without the limit, a rule with a thousand verbs, resources and names would keep the API
/// server busy.
const MAX_PERMISSIONS: usize = 10_000;

impl PolicyRule {
    /// The resources of the rule as kubectl writes them, and its paths.
    #[must_use]
    pub fn targets(&self) -> Vec<String> {
        let groups = self.api_groups.iter();
        let resources = groups.flat_map(|group| self.resources.iter().map(move |resource| qualified(group, resource)));
        resources.chain(self.non_resource_urls.iter().cloned()).collect()
    }

    /// Whether the rule allows a request. `resource`: the resource with its subresource, such as `pods/log`.
    pub(super) fn allows(&self, request: &Request, resource: &str) -> bool {
        self.has_verb(request.verb)
            && has(&self.api_groups, request.group)
            && self.resources.iter().any(|own| resource_matches(own, resource, request.subresource))
            && (self.resource_names.is_empty() || self.resource_names.iter().any(|name| name == request.name))
    }

    /// The verb `*` matches `impersonate:MODE` only in a rule that allows everything, and so includes `impersonate`
    /// anyway. An existing rule with `*` on token reviews, for example, must not start to allow impersonation.
    fn has_verb(&self, verb: &str) -> bool {
        let is_for_everything = || has(&self.api_groups, ALL) && has(&self.resources, ALL);
        self.verbs.iter().any(|own| own == verb || (own == ALL && (!is_identity_verb(verb) || is_for_everything())))
    }

    /// Whether the rule allows a non-resource request.
    pub(super) fn allows_path(&self, verb: &str, path: &str) -> bool {
        has(&self.verbs, verb) && self.non_resource_urls.iter().any(|own| path_covers(own, path))
    }

    /// Whether this rule alone allows everything that the other one allows.
    fn covers(&self, other: &PolicyRule) -> bool {
        let all = |own: &[String], wanted: &[String]| own.iter().any(|own| own == ALL) || contains_all(own, wanted);
        let resource = |wanted: &String| {
            let subresource = wanted.split_once('/').map_or("", |(_, subresource)| subresource);
            self.resources.iter().any(|own| resource_matches(own, wanted, subresource))
        };

        let names = self.resource_names.is_empty()
            || (!other.resource_names.is_empty() && contains_all(&self.resource_names, &other.resource_names));
        names
            && other.verbs.iter().all(|verb| self.has_verb(verb))
            && all(&self.api_groups, &other.api_groups)
            && other.resources.iter().all(resource)
            && other
                .non_resource_urls
                .iter()
                .all(|path| self.non_resource_urls.iter().any(|own| path_covers(own, path)))
    }

    /// The number of individual permissions in the rule.
    fn permission_count(&self) -> usize {
        let objects = [self.resources.len(), self.resource_names.len().max(1)];
        let objects = objects.into_iter().fold(self.api_groups.len(), usize::saturating_mul);
        objects.saturating_add(self.non_resource_urls.len()).saturating_mul(self.verbs.len())
    }

    /// Splits the rule into one rule for each of its permissions.
    fn break_down(&self) -> Vec<PolicyRule> {
        let one = |text: &String| vec![text.clone()];
        let names: Vec<Vec<String>> = if self.resource_names.is_empty() {
            vec![Vec::new()]
        } else {
            self.resource_names.iter().map(one).collect()
        };

        let mut permissions = Vec::new();
        for verb in &self.verbs {
            for group in &self.api_groups {
                for resource in &self.resources {
                    permissions.extend(names.iter().map(|names| PolicyRule {
                        verbs: one(verb),
                        api_groups: one(group),
                        resources: one(resource),
                        resource_names: names.clone(),
                        non_resource_urls: Vec::new(),
                    }));
                }
            }

            permissions.extend(self.non_resource_urls.iter().map(|path| PolicyRule {
                verbs: one(verb),
                non_resource_urls: one(path),
                ..PolicyRule::default()
            }));
        }

        permissions
    }
}

/// The permissions in `wanted` that no rule in `own` covers. Similar permissions are merged into one rule.
pub(super) fn missing(own: &[&PolicyRule], wanted: &[PolicyRule]) -> Vec<PolicyRule> {
    let covered = |rule: &PolicyRule| own.iter().any(|own| own.covers(rule));
    let mut missing = Vec::new();
    for rule in wanted.iter().filter(|rule| !covered(rule)) {
        if rule.permission_count() > MAX_PERMISSIONS {
            missing.push(rule.clone());
        } else {
            missing.extend(rule.break_down().into_iter().filter(|right| !covered(right)));
        }
    }

    // Names are not merged: a rule without names allows more than one with names.
    let missing = merge(missing, |rule| &mut rule.verbs);
    let missing = merge(missing, |rule| &mut rule.resources);
    merge(missing, |rule| &mut rule.non_resource_urls)
}

/// Merges rules that differ only in the field that `field` returns.
fn merge(rules: Vec<PolicyRule>, field: fn(&mut PolicyRule) -> &mut Vec<String>) -> Vec<PolicyRule> {
    let mut merged: BTreeMap<PolicyRule, Vec<String>> = BTreeMap::new();
    for mut rule in rules {
        let mut values = mem::take(field(&mut rule));
        merged.entry(rule).or_default().append(&mut values);
    }

    let restore_field = |(mut rule, mut values): (PolicyRule, Vec<String>)| {
        values.sort_unstable();
        values.dedup();
        *field(&mut rule) = values;
        rule
    };
    merged.into_iter().map(restore_field).collect()
}

fn has(words: &[String], wanted: &str) -> bool {
    words.iter().any(|word| word == wanted || word == ALL)
}

fn contains_all(own: &[String], wanted: &[String]) -> bool {
    wanted.iter().all(|wanted| own.contains(wanted))
}

/// Whether `own`, an entry in a rule's resources, matches `resource`. `resource` includes the subresource, as in
/// `pods/log`.
fn resource_matches(own: &str, resource: &str, subresource: &str) -> bool {
    own == ALL || own == resource || (!subresource.is_empty() && own.strip_prefix("*/") == Some(subresource))
}

/// Whether the pattern `own`, such as `/healthz/*`, matches `path`. If `path` is a pattern too, `own` must match every
/// path that `path` matches.
fn path_covers(own: &str, path: &str) -> bool {
    own == path || (own.ends_with('*') && path.starts_with(own.trim_end_matches('*')))
}

/// A resource as kubectl writes it: `pods/log`, `deployments.apps/scale`.
pub(super) fn qualified(group: &str, resource: &str) -> String {
    let (resource, subresource) = resource.split_at(resource.find('/').unwrap_or(resource.len()));
    let dot = if group.is_empty() { "" } else { "." };
    format!("{resource}{dot}{group}{subresource}")
}

/// Formats the rule, as in `get,list pods,deployments.apps` or `get secrets named a`.
impl fmt::Display for PolicyRule {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.verbs.join(","), self.targets().join(","))?;
        if !self.resource_names.is_empty() {
            write!(f, " named {}", self.resource_names.join(","))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::{super::testing::rule, *};

    #[test]
    fn missing_permissions() {
        let cases: &[(&[&str], &str, &[&str])] = &[
            (&["* * * -"], "get,list apps deployments,deployments/scale a", &[]),
            (&["* * * -"], "get /metrics", &["get /metrics"]),
            (&["get,list - pods -"], "get,list,delete - pods -", &["delete - pods -"]),
            (&["get - pods -", "list - pods -"], "get,list - pods -", &[]),
            (&["get - pods -"], "get,list - pods,secrets -", &["get,list - secrets -", "list - pods -"]),
            (&["get - pods -"], "get - pods a", &[]),
            (&["get - pods a"], "get - pods a,b", &["get - pods b"]),
            (&["get - pods a"], "get - pods -", &["get - pods -"]),
            (&["get - */log -"], "get - pods/log -", &[]),
            (&["get - */log -"], "get - pods/status -", &["get - pods/status -"]),
            (&["get - pods/* -"], "get - pods/log -", &["get - pods/log -"]),
            (&["get - pods -"], "get - pods/log -", &["get - pods/log -"]),
            (&["get - pods -"], "* - pods -", &["* - pods -"]),
            (&["get - pods -"], "get * pods -", &["get * pods -"]),
            (&["get - pods,pods/log -"], "get - * -", &["get - * -"]),
            (&["get /api/*"], "get /api/v1,/apis", &["get /apis"]),
            (&["get /api/*"], "get /api/v1/*,/api*", &["get /api*"]),
            (&[], "get,list - pods,secrets -", &["get,list - pods,secrets -"]),
        ];
        for (own, wanted, expected) in cases {
            let own: Vec<PolicyRule> = own.iter().map(|text| rule(text)).collect();
            let expected: Vec<PolicyRule> = expected.iter().map(|text| rule(text)).collect();
            assert_eq!(missing(&own.iter().collect::<Vec<_>>(), &[rule(wanted)]), expected, "{own:?} {wanted}");
        }
    }

    #[test]
    fn a_huge_rule_is_covered_as_a_whole_or_not_at_all() {
        let many = |prefix: &str| (0..200).map(|n| format!("{prefix}{n:03}")).collect::<Vec<_>>();
        let names = PolicyRule { resource_names: many("n"), ..rule("get - pods -") };
        let huge = PolicyRule { verbs: many("v"), resources: many("r"), ..names };
        let huge = [huge];
        assert_eq!(missing(&[&rule("* - * -")], &huge), []);
        assert_eq!(missing(&[&rule("v000 - * -")], &huge), huge);
    }

    #[test]
    fn rules_are_formatted_as_readable_text() {
        for (text, expected) in [
            ("get,list - pods,pods/log -", "get,list pods,pods/log"),
            ("get apps deployments,deployments/scale a,b", "get deployments.apps,deployments.apps/scale named a,b"),
            ("* * * -", "* *.*"),
            ("get /metrics,/api/*", "get /metrics,/api/*"),
        ] {
            assert_eq!(rule(text).to_string(), expected);
        }
    }
}
