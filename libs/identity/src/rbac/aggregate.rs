//! Aggregated ClusterRoles, such as `admin`, `edit` and `view`. The label selectors in a role's `aggregationRule`
//! choose its *sources*, the roles whose rules it collects.

use std::collections::{BTreeMap, HashSet};

use minipod_proto::selector::LabelSelector;

use super::types::{ClusterRole, PolicyRule};

/// Computes the rules of each role that has an aggregation rule, and returns them by role name. The function ignores
/// the rules that are stored in such a role. An invalid selector selects nothing.
#[must_use]
pub fn aggregate(roles: &[ClusterRole]) -> BTreeMap<String, Vec<PolicyRule>> {
    let mut sorted: Vec<&ClusterRole> = roles.iter().collect();
    sorted.sort_unstable_by(|one, other| one.metadata.name.cmp(&other.metadata.name));
    let sources: Vec<(&str, Vec<&ClusterRole>)> = sorted
        .iter()
        .filter(|role| role.aggregation_rule.is_some())
        .map(|role| (role.metadata.name.as_str(), selected(role, &sorted)))
        .collect();
    let mut found: BTreeMap<String, Vec<PolicyRule>> =
        sources.iter().map(|(name, _)| ((*name).to_owned(), Vec::new())).collect();

    // A source can have an aggregation rule too, and such roles can select each other. The rules of a role only grow
    // from round to round, so the loop terminates.
    loop {
        let mut grown = false;
        for (name, sources) in &sources {
            let rules = sources.iter().flat_map(|role| found.get(&role.metadata.name).unwrap_or(&role.rules));
            let mut seen = HashSet::new();
            let rules: Vec<PolicyRule> = rules.filter(|rule| seen.insert(*rule)).cloned().collect();
            if let Some(known) = found.get_mut(*name)
                && known.len() < rules.len()
            {
                *known = rules;
                grown = true;
            }
        }

        if !grown {
            return found;
        }
    }
}

/// The other roles that the aggregation rule of `role` selects, ordered by selector and then by role name.
fn selected<'a>(role: &ClusterRole, sorted: &[&'a ClusterRole]) -> Vec<&'a ClusterRole> {
    let selectors = role.aggregation_rule.iter().flat_map(|rule| &rule.cluster_role_selectors);
    let selectors = selectors.filter_map(|selector| LabelSelector::from_message(selector).ok());
    let others = |selector: LabelSelector| {
        let fits = move |other: &&&ClusterRole| {
            other.metadata.name != role.metadata.name && selector.matches(&other.metadata.labels)
        };
        sorted.iter().filter(fits).copied().collect::<Vec<_>>()
    };
    selectors.flat_map(others).collect()
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::LabelSelector as Message;

    use super::{super::types::AggregationRule, *};

    fn labels(text: &str) -> BTreeMap<String, String> {
        text.split_whitespace().map(|key| (key.to_owned(), "true".to_owned())).collect()
    }

    /// A role with a label for each word of `has`, a rule for each word of `verbs`, and a selector for each word of
    /// `collects`.
    fn role(name: &str, has: &str, verbs: &str, collects: &str) -> ClusterRole {
        let mut role = ClusterRole::new(name, verbs.split_whitespace().map(verb).collect());
        role.metadata.labels = labels(has);
        let selector = |key| Message { match_labels: labels(key), ..Message::default() };
        let cluster_role_selectors: Vec<Message> = collects.split_whitespace().map(selector).collect();
        role.aggregation_rule =
            (!cluster_role_selectors.is_empty()).then_some(AggregationRule { cluster_role_selectors });
        role
    }

    fn verb(verb: &str) -> PolicyRule {
        PolicyRule { verbs: vec![verb.to_owned()], ..PolicyRule::default() }
    }

    #[test]
    fn rules_come_from_the_selected_roles() {
        let roles = [
            role("admin", "", "stale", "to-admin"),
            role("edit", "to-admin", "", "to-edit"),
            role("view", "to-edit", "", "to-view"),
            role("b", "to-view", "list get", ""),
            role("a", "to-view to-edit", "get watch", ""),
            role("z", "to-admin", "bind", ""),
            role("other", "unrelated", "delete", ""),
            role("one", "two-selects", "", "one-selects"),
            role("two", "one-selects", "", "two-selects"),
            role("own", "two-selects", "update", ""),
            role("self", "self-selects", "patch", "self-selects"),
        ];
        let found = aggregate(&roles);

        for (name, expected) in [
            ("view", "get watch list"),
            ("edit", "get watch list"),
            ("admin", "get watch list bind"),
            ("one", "update"),
            ("two", "update"),
            ("self", ""),
        ] {
            let expected: Vec<PolicyRule> = expected.split_whitespace().map(verb).collect();
            assert_eq!(found[name], expected, "{name}");
        }

        assert_eq!(found.len(), 6);
    }

    #[test]
    fn an_invalid_selector_selects_nothing_and_an_empty_one_everything() {
        let mut bad = role("bad", "", "", "-");
        let mut all = role("all", "", "", "x");
        if let Some(rule) = &mut all.aggregation_rule {
            rule.cluster_role_selectors = vec![Message::default()];
        }
        bad.metadata.labels.clear();
        let found = aggregate(&[bad, all, role("a", "", "get", "")]);
        assert_eq!((found["bad"].len(), found["all"].len()), (0, 1));
    }
}
