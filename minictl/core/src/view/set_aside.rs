//! Describes the objects and fields that a migration of the datastore has set aside.

use minipod_identity::rbac::shell_quote;
use minipod_proto::v1::SetAsideEntry;

use super::table::Table;

/// Such as `persistentvolume/nfs`.
pub fn name(entry: &SetAsideEntry) -> String {
    format!("{}/{}", entry.kind.to_ascii_lowercase(), entry.name)
}

/// The warning of `minictl check`, with the command that shows the entry.
pub fn warning(entry: &SetAsideEntry) -> String {
    let namespace = if entry.namespace.is_empty() { String::new() } else { format!(" -n {}", entry.namespace) };
    format!(
        "a migration has set aside {}{namespace}, or a part of it: {}. See: minictl upgrade set-aside {}{namespace}",
        name(entry),
        entry.reasons.join(". "),
        shell_quote(&name(entry)),
    )
}

/// One row for each reason.
pub fn table(entries: &[SetAsideEntry]) -> Table {
    let mut table = Table::new(&["NAMESPACE", "OBJECT", "REASON"]);
    for entry in entries {
        let namespace = if entry.namespace.is_empty() { "-" } else { &entry.namespace };
        for reason in &entry.reasons {
            table.row([namespace.to_owned(), name(entry), reason.clone()]);
        }
    }
    table
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_warning_has_a_command_that_is_safe_to_paste() {
        for (kind, namespace, name, command) in [
            ("Service", "shop", "web", "set-aside service/web -n shop"),
            ("Role", "shop", "a$(id)", "set-aside 'role/a$(id)' -n shop"),
            ("StorageClass", "", "fast", "set-aside storageclass/fast"),
        ] {
            let entry = SetAsideEntry {
                kind: kind.into(),
                namespace: namespace.into(),
                name: name.into(),
                reasons: vec!["one".into(), "two".into()],
                ..SetAsideEntry::default()
            };

            assert!(warning(&entry).ends_with(&format!(": one. two. See: minictl upgrade {command}")), "{entry:?}");
        }
    }
}
