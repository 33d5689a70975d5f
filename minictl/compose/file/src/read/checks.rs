//! Validates the references from a Compose project's active services (those enabled by the selected profiles) to its
//! other entries.

use std::collections::{BTreeMap, BTreeSet};

use crate::{
    load_context::LoadContext,
    model::{ComposeProject, ComposeService, ContentMount, Located, MountSource},
    problem::{FileLocation, quoted, suggestion},
};

/// A service's reference to a top-level entry.
pub(super) struct EntryReference<'a> {
    /// The top-level section that must define the name.
    pub section: &'static str,
    pub name: &'a str,
    service: &'a str,
    location: &'a FileLocation,
    from_variable: bool,
}

/// The volumes, networks, configs and secrets that the services use.
pub(super) fn references(services: &BTreeMap<String, ComposeService>) -> Vec<EntryReference<'_>> {
    let mut found = Vec::new();
    for (service_name, service) in services {
        let mut add = |section, name, location, from_variable| {
            found.push(EntryReference { section, name, service: service_name, location, from_variable });
        };
        for mount in &service.mounts {
            if let MountSource::Volume { name: Some(name), .. } = &mount.value.source {
                add("volumes", name, &mount.location, mount.from_variable);
            }
        }

        for (name, network) in &service.networks {
            add("networks", name, &network.location, network.from_variable);
        }

        let of_build: &[Located<ContentMount>] = service.build.as_ref().map_or(&[], |build| &build.value.secrets);
        for (section, mounts) in
            [("configs", &service.configs[..]), ("secrets", &service.secrets), ("secrets", of_build)]
        {
            for mount in mounts {
                add(section, &mount.value.source, &mount.location, mount.from_variable);
            }
        }
    }

    found
}

fn shown(name: &str, from_variable: bool) -> String {
    if from_variable { "a name from a variable".to_owned() } else { quoted(name) }
}

impl EntryReference<'_> {
    pub fn report_undefined<'k>(&self, loading: &LoadContext, known: impl Iterator<Item = &'k str>) {
        let Self { section, name, .. } = self;
        let hint = match suggestion(name, known) {
            _ if *section == "volumes" && name.contains('/') => "; a path begins with ./ or /".to_owned(),
            Some(hint) => hint,
            None => format!(": add it to {section} at the top level of the file"),
        };
        let message = format!("found {}, want one of the project's {section}{hint}", shown(name, self.from_variable));
        loading.error(self.location, &format!("services.{}.{section}", self.service), message);
    }
}

/// Checks `depends_on`, and removes the entries for inactive services that are not required.
pub(super) fn check_dependencies(loading: &LoadContext, project: &mut ComposeProject) {
    let active: BTreeSet<String> = project.services.keys().cloned().collect();
    for (service_name, service) in &mut project.services {
        service.depends_on.retain(|name, dependency| {
            if active.contains(name) {
                return true;
            }

            let found = shown(name, dependency.from_variable);
            let message = match project.inactive_services.binary_search(name) {
                Ok(_) if !dependency.value.required => return false,
                Ok(_) => format!(
                    "found {found}, whose profile is not active: name it with --profile, or add required: false"
                ),
                Err(_) => {
                    let hint = suggestion(name, active.iter().map(String::as_str)).unwrap_or_default();
                    format!("found {found}, want a service of the project{hint}")
                }
            };
            loading.error(&dependency.location, &format!("services.{service_name}"), message);
            false
        });
    }

    check_cycles(loading, &project.services);
}

/// Reports the first dependency cycle. Uses an explicit stack, because chains can be arbitrarily long.
fn check_cycles(loading: &LoadContext, services: &BTreeMap<String, ComposeService>) {
    let mut is_finished: BTreeMap<&str, bool> = BTreeMap::new();
    for (start, service) in services {
        let mut chain = vec![(start.as_str(), service.depends_on.iter())];
        is_finished.entry(start).or_insert(false);
        while let Some((current, dependencies)) = chain.last_mut() {
            let current = *current;
            let Some((next, dependency)) = dependencies.next() else {
                is_finished.insert(current, true);
                chain.pop();
                continue;
            };

            match is_finished.get(next.as_str()) {
                Some(true) => {}
                Some(false) => {
                    let cycle: Vec<&str> =
                        chain.iter().map(|(name, _)| *name).skip_while(|name| name != next).collect();
                    let message =
                        format!("the services wait for each other in a circle: {} -> {next}", cycle.join(" -> "));
                    return loading.error(&dependency.location, &format!("services.{current}"), message);
                }
                None => {
                    is_finished.insert(next, false);
                    chain.extend(services.get(next).map(|service| (next.as_str(), service.depends_on.iter())));
                }
            }
        }
    }
}

/// Checks that each `container_name` is used by only one container.
pub(super) fn check_container_names(loading: &LoadContext, services: &BTreeMap<String, ComposeService>) {
    let mut owners = BTreeMap::new();
    for (service_name, service) in services {
        let Some(name) = &service.container_name else { continue };
        let key = format!("services.{service_name}.container_name");
        if let Some(other) = owners.insert(&name.value, service_name) {
            loading.error(&name.location, &key, format!("the service {other} has the same name, want another one"));
        }

        if service.replicas.as_ref().is_some_and(|replicas| replicas.value > 1) {
            loading.error(
                &name.location,
                &key,
                "a name fits only one container, want no container_name with several replicas",
            );
        }
    }
}
