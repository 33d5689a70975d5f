//! `upgrade set-aside`: lists, prints or discards what migrations of the datastore have set aside. See
//! docs/design/migrations.md.

use clap::{Args, ValueEnum};
use minipod_proto::v1::{Object, SetAsideEntry};
use minipod_proto::{Kind, manifest};
use serde::Serialize;

use crate::connection::Connection;
use crate::console::{print, print_escaped, print_json_items, print_table_or, print_warning};
use crate::error::CliError;
use crate::view::json::non_empty;
use crate::view::set_aside;

#[derive(Debug, Args)]
pub(super) struct SetAsideArgs {
    /// One object, as the list shows it [default: all objects, in all namespaces].
    #[arg(value_name = "KIND/NAME")]
    object: Option<String>,
    /// Output format [default: a table].
    #[arg(short, long, value_enum)]
    output: Option<SetAsideFormat>,
    /// Delete what was set aside of this object, for good.
    #[arg(long, requires = "object", conflicts_with = "output")]
    discard: bool,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
enum SetAsideFormat {
    /// The manifests, for `minictl apply -f`.
    Yaml,
    /// The list, with the reasons and the manifests.
    Json,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct EntryJson<'a> {
    kind: &'a str,
    namespace: Option<&'a str>,
    name: &'a str,
    reasons: &'a [String],
    /// `null` if there is nothing to apply.
    manifest: Option<serde_json::Value>,
}

pub(super) async fn run(connection: &Connection, options: &SetAsideArgs) -> Result<(), CliError> {
    let mut entries = connection.client.list_set_aside().await?;
    if let Some(object) = &options.object {
        entries.retain(|entry| is_named(entry, object, &connection.namespace));
        if entries.is_empty() {
            let hint = "see the list, and name the object's namespace with -n: minictl upgrade set-aside";
            return Err(CliError::failed(format!("nothing of {object:?} is set aside"), hint));
        }
    }

    match options.output {
        None if options.discard => discard(connection, &entries).await,
        None => print_table_or(&set_aside::table(&entries), "nothing is set aside"),
        Some(SetAsideFormat::Json) => print_json_items(entries.iter().map(entry_json)),
        Some(SetAsideFormat::Yaml) => print_manifests(&entries, options.object.is_some()),
    }
}

fn is_named(entry: &SetAsideEntry, argument: &str, namespace: &str) -> bool {
    let Some((kind, name)) = argument.split_once('/') else { return false };
    let is_in_namespace = entry.namespace.is_empty() || entry.namespace == namespace;
    let kind = Kind::parse(kind).map_or(kind, |known| known.name());

    kind.eq_ignore_ascii_case(&entry.kind) && name == entry.name && is_in_namespace
}

fn entry_json(entry: &SetAsideEntry) -> EntryJson<'_> {
    EntryJson {
        kind: &entry.kind,
        namespace: non_empty(&entry.namespace),
        name: &entry.name,
        reasons: &entry.reasons,
        manifest: entry.object.as_ref().map(Object::to_json),
    }
}

fn print_manifests(entries: &[SetAsideEntry], are_named: bool) -> Result<(), CliError> {
    let mut documents = Vec::new();
    for entry in entries {
        match manifest_of(entry, are_named) {
            Some(object) => documents.push(manifest::to_yaml(object)),
            None => print_warning!("nothing is printed for {}: {}", set_aside::name(entry), entry.reasons.join(". ")),
        }
    }

    print(&documents.join("---\n"))
}

/// Applying all entries must not overwrite a newer object, so an entry with a namesake is printed only by name.
fn manifest_of(entry: &SetAsideEntry, is_named: bool) -> Option<&Object> {
    if is_named || !entry.has_namesake { entry.object.as_ref() } else { None }
}

async fn discard(connection: &Connection, entries: &[SetAsideEntry]) -> Result<(), CliError> {
    for entry in entries {
        connection.client.discard_set_aside(&entry.id).await?;
        print_escaped(&format!("discarded what was set aside of {}\n", set_aside::name(entry)))?;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_with_a_namesake_is_printed_only_by_name() {
        for (has_namesake, is_named, is_printed) in [(false, false, true), (true, false, false), (true, true, true)] {
            let entry = SetAsideEntry { object: Some(Object::default()), has_namesake, ..SetAsideEntry::default() };

            assert_eq!(manifest_of(&entry, is_named).is_some(), is_printed, "{has_namesake} {is_named}");
        }
    }

    #[test]
    fn an_argument_names_only_the_entry_with_its_kind_name_and_namespace() {
        for (namespace, argument, expected) in [
            ("shop", "role/admin", true),
            ("shop", "Role/admin", true),
            ("shop", "roles/admin", true),
            ("", "role/admin", true),
            ("bank", "role/admin", false),
            ("shop", "clusterrole/admin", false),
            ("shop", "role/Admin", false),
            ("shop", "admin", false),
        ] {
            let entry = SetAsideEntry {
                kind: "Role".into(),
                namespace: namespace.into(),
                name: "admin".into(),
                ..SetAsideEntry::default()
            };

            assert_eq!(is_named(&entry, argument, "shop"), expected, "{namespace} {argument}");
        }
    }
}
