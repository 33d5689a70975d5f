//! Reads the top level of a Compose project, and selects the active services by profile. Keys that the model has no
//! field for are kept as untyped keys.

use std::collections::{BTreeMap, BTreeSet};

use super::{
    checks::{self, EntryReference},
    field::{FieldReader, KeyOwner, MapReader},
    service::read_service,
};
use crate::{
    inputs::ComposeOptions,
    load_context::LoadContext,
    model::{
        ComposeContent, ComposeNetwork, ComposeProject, ComposeVolume, ContentSource, Located, UNTYPED_SERVICE_KEYS,
    },
    problem::{FileLocation, quoted, suggestion},
    tree::{YamlNode, YamlValue},
};

/// The maximum length of a DNS name.
const MAX_NAME_BYTES: usize = 253;
const UNTYPED_NETWORK_KEYS: &[&str] = &["attachable", "driver_opts", "enable_ipv4", "enable_ipv6", "ipam", "labels"];
const UNTYPED_CONTENT_KEYS: &[&str] = &["driver", "driver_opts", "labels", "template_driver"];

/// Fills all fields of the project except its name, its paths and its warnings.
pub(crate) fn read_project(loading: &LoadContext, tree: &YamlNode, options: &ComposeOptions) -> Option<ComposeProject> {
    let owner = KeyOwner::new(loading, &["models"]);
    let mut project = owner.reader(tree, "").fields(|fields| {
        let mut project = ComposeProject { minipod: fields.minipod(), ..ComposeProject::default() };
        read_services(fields, options, &mut project);
        let references = checks::references(&project.services);
        project.volumes = used_entries(fields, "volumes", &[], &references, &|fields, _| volume(fields));
        project.networks =
            used_entries(fields, "networks", UNTYPED_NETWORK_KEYS, &references, &|fields, _| network(fields));
        project.configs = used_entries(fields, "configs", UNTYPED_CONTENT_KEYS, &references, &content);
        project.secrets = used_entries(fields, "secrets", UNTYPED_CONTENT_KEYS, &references, &content);
        if references.iter().any(is_default_network) {
            let implied = ComposeNetwork { location: tree.origin.location.clone(), ..ComposeNetwork::default() };
            project.networks.entry("default".to_owned()).or_insert(implied);
        }

        // The name is known already, `include` is resolved, and `version` has had no meaning for years.
        fields.text("name");
        fields.get("include");
        fields.get("version");
        project.untyped = fields.untyped();
        Some(project)
    })?;
    checks::check_dependencies(loading, &mut project);
    checks::check_container_names(loading, &project.services);
    Some(project)
}

fn is_default_network(reference: &EntryReference) -> bool {
    (reference.section, reference.name) == ("networks", "default")
}

/// The entries of a section whose names are valid.
fn named_entries<'a>(fields: &MapReader<'a>, section: &'static str) -> Vec<(&'a str, FieldReader<'a>)> {
    let mut entries = fields.entries(section);
    entries.retain(|(name, field)| {
        let is_valid = (1..=MAX_NAME_BYTES).contains(&name.len())
            && name.chars().all(|character| character.is_ascii_alphanumeric() || "._-".contains(character));
        if !is_valid {
            let message =
                format!("found the name {}, want at most {MAX_NAME_BYTES} letters, digits, ., _ and -", quoted(name));
            field.owner.loading.error(&field.node.location(), section, message);
        }
        is_valid
    });
    entries
}

fn read_services(fields: &MapReader, options: &ComposeOptions, project: &mut ComposeProject) {
    let loading = fields.field.owner.loading;
    let entries = named_entries(fields, "services");
    if entries.is_empty() && !loading.has_errors() {
        fields.field.report("found no service, want the key services with at least one");
    }

    let profiles = active_profiles(&fields.field, options, &entries);
    let is_active =
        |own: &[String]| own.is_empty() || profiles.contains("*") || own.iter().any(|name| profiles.contains(name));
    for (name, field) in entries {
        let owner = KeyOwner::new(loading, UNTYPED_SERVICE_KEYS);
        let service = owner.reader(field.node, &field.key).fields(|fields| Some(read_service(fields, &is_active)));
        let service = service.unwrap_or_default();
        if is_active(&service.profiles) {
            project.services.insert(name.to_owned(), service);
        } else {
            project.inactive_services.push(name.to_owned());
        }
    }
}

fn active_profiles(top: &FieldReader, options: &ComposeOptions, services: &[(&str, FieldReader)]) -> BTreeSet<String> {
    let mut profiles: BTreeSet<String> = options.profiles.iter().cloned().collect();
    if profiles.is_empty() {
        // If the variable is unset, the profile with the empty name is active. Some files use it as a default profile.
        let listed = top.variable("COMPOSE_PROFILES").unwrap_or_default();
        profiles.extend(listed.value.split(',').map(|name| name.trim().to_owned()));
    }

    for wanted in &options.services {
        let Some((_, service)) = services.iter().find(|(name, _)| name == wanted) else {
            let hint = suggestion(wanted, services.iter().map(|(name, _)| *name)).unwrap_or_default();
            let message = format!("the project has no service {}{hint}", quoted(wanted));
            top.owner.loading.error(&FileLocation::default(), "", message);
            continue;
        };

        if let Some(YamlValue::List(own)) = service.node.get("profiles").map(|node| &node.value) {
            let own: Vec<String> = own.iter().filter_map(YamlNode::text).map(str::to_owned).collect();
            if !own.iter().any(|name| profiles.contains(name)) {
                profiles.extend(own);
            }
        }
    }

    profiles
}

/// Checks all entries of a section, and returns those that a service uses. `read` is told whether the entry is used.
fn used_entries<T>(
    fields: &MapReader,
    section: &'static str,
    untyped: &'static [&'static str],
    references: &[EntryReference],
    read: &dyn Fn(&MapReader, bool) -> Option<T>,
) -> BTreeMap<String, T> {
    let loading = fields.field.owner.loading;
    let entries: BTreeMap<&str, FieldReader> = named_entries(fields, section).into_iter().collect();
    let mut used = BTreeSet::new();
    for reference in references.iter().filter(|reference| reference.section == section) {
        if !entries.contains_key(reference.name) && !is_default_network(reference) {
            reference.report_undefined(loading, entries.keys().copied());
        }
        used.insert(reference.name);
    }

    let mut kept = BTreeMap::new();
    for (name, field) in entries {
        let owner = KeyOwner::new(loading, untyped);
        let is_used = used.contains(name);
        let entry = owner.reader(field.node, &field.key).fields(|fields| read(fields, is_used));
        kept.extend(entry.filter(|_| is_used).map(|entry| (name.to_owned(), entry)));
    }

    kept
}

/// Reads `name` and `external`. In older files `external` is a map with the name.
fn name_and_external(fields: &MapReader) -> (Option<Located<String>>, bool) {
    let name = fields.text("name");
    if fields.get("external").is_none_or(|external| external.node.map().is_none()) {
        return (name, fields.is_set("external"));
    }
    let older = fields.nested("external", |external| external.text("name")).flatten();
    if name.as_ref().zip(older.as_ref()).is_some_and(|(name, older)| name.value != older.value) {
        fields.field.report("name and external.name differ, want only name");
    }
    (name.or(older), true)
}

fn volume(fields: &MapReader) -> Option<ComposeVolume> {
    let (name, external) = name_and_external(fields);
    let driver = fields.text("driver");
    let driver_opts = fields.pairs("driver_opts");
    let labels = fields.pairs("labels");
    if external && (driver.is_some() || !driver_opts.is_empty() || !labels.is_empty()) {
        fields.field.report("an external volume exists already, want no driver, driver_opts or labels");
    }

    Some(ComposeVolume {
        location: fields.field.node.location(),
        name,
        external,
        driver,
        driver_opts,
        labels,
        minipod: fields.minipod(),
    })
}

fn network(fields: &MapReader) -> Option<ComposeNetwork> {
    let (name, external) = name_and_external(fields);
    let internal = fields.is_set("internal");
    let driver = fields.text("driver");
    Some(ComposeNetwork {
        location: fields.field.node.location(),
        name,
        external,
        internal,
        driver,
        minipod: fields.minipod(),
        untyped: fields.untyped(),
    })
}

/// Reads a config or a secret. Its environment variable is required only if a service uses it.
fn content(fields: &MapReader, is_used: bool) -> Option<ComposeContent> {
    let (node, (name, external)) = (fields.field.node, name_and_external(fields));
    let source = match (fields.get("file"), fields.get("content"), fields.get("environment")) {
        _ if external => node.located(ContentSource::External),
        (None, None, None) if node.get("driver").is_some() => node.located(ContentSource::External),
        (Some(file), None, None) => file.node.located(ContentSource::File(file.path()?)),
        (None, Some(text), None) => text.node.located(ContentSource::Text(text.text()?)),
        (None, None, Some(_)) if !is_used => return None,
        (None, None, Some(variable)) => {
            let Located { value, location, from_variable } = variable.variable(&variable.text()?).or_else(|| {
                variable.fail(format!(
                    "the variable {} needs a value, in the environment or in .env",
                    variable.node.shown()
                ))
            })?;
            Located { value: ContentSource::Text(value), location, from_variable }
        }
        _ => return fields.field.fail("want exactly one of the keys file, content, environment and external"),
    };
    Some(ComposeContent { location: node.location(), name, source, untyped: fields.untyped() })
}
