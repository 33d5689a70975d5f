//! The parts of `minictl describe` for roles and bindings.

use minipod_identity::rbac::{ClusterRole, RoleBinding};
use minipod_proto::Kind;
use minipod_proto::selector::LabelSelector;
use minipod_proto::v1::Document;

use super::Page;
use crate::view::table::Table;

/// Adds the content of a role or a role binding to the output. Returns `None` for other objects, and if the
/// JSON-encoded object (`Document`) cannot be parsed.
pub(super) fn add(page: &mut Page, document: &Document) -> Option<()> {
    match document.kind_of()? {
        Kind::Role | Kind::ClusterRole => role(page, document.read().ok()?),
        Kind::RoleBinding | Kind::ClusterRoleBinding => binding(page, document.read().ok()?),
        _ => return None,
    }
    Some(())
}

fn role(page: &mut Page, role: ClusterRole) {
    let selectors = role.aggregation_rule.iter().flat_map(|rule| &rule.cluster_role_selectors);
    for selector in selectors.filter_map(|selector| LabelSelector::from_message(selector).ok()) {
        page.field("Collects", &selector.to_string());
    }

    let mut table = Table::new(&["Resource", "Names", "Verbs"]);
    for rule in &role.rules {
        let names = if rule.resource_names.is_empty() { "<all>".to_owned() } else { rule.resource_names.join(",") };
        for target in rule.targets() {
            table.row([target, names.clone(), rule.verbs.join(",")]);
        }
    }

    page.within("Rules", |page| page.table(&table));
}

fn binding(page: &mut Page, binding: RoleBinding) {
    page.field("Role", &format!("{}/{}", binding.role_ref.kind, binding.role_ref.name));
    let mut table = Table::new(&["Kind", "Name", "Namespace"]);
    for subject in binding.subjects {
        table.row([subject.kind, subject.name, subject.namespace]);
    }
    page.within("Subjects", |page| page.table(&table));
}
