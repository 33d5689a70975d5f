//! Reads the `x-minipod` of a network, which says who owns it and who may join.

use minipod_compose_file::{ComposeNetwork, Located, UntypedValue};
use minipod_proto::names::dns_label;

use crate::{
    diagnostics::Diagnostics,
    extension::{SectionReader, UntypedEntry},
    names::object_name,
};

/// `x-minipod` of a network. Projects are given by their namespaces.
#[derive(Default)]
pub(crate) struct NetworkExtension {
    /// The project that owns an external network.
    pub owner: Option<String>,
    /// The projects that may join, sorted.
    pub members: Vec<String>,
}

impl NetworkExtension {
    pub fn read(name: &str, network: &ComposeNetwork, diagnostics: &mut Diagnostics) -> Self {
        let key = format!("networks.{name}.x-minipod");
        let section = network.minipod.as_ref();
        let mut reader = SectionReader::open(section, key.clone(), &["owner", "members"], diagnostics);
        let owner = reader.text("owner", "the name of a project", is_project);
        if let Some(owner) = &owner
            && !network.external
        {
            let message = "a network that is not external belongs to this project: remove it, or add `external: true`";
            diagnostics.refuse(&owner.location, format!("{key}.owner"), message);
        }

        let listed = section.and_then(|section| entry_of(section, "members"));
        let members = listed.map(|list| projects_in(list, &format!("{key}.members"), diagnostics));
        Self { owner: owner.map(|owner| object_name(&owner.value)), members: members.unwrap_or_default() }
    }
}

fn is_project(name: &str) -> bool {
    dns_label(&object_name(name)).is_ok()
}

fn entry_of<'a>(section: &'a UntypedEntry, name: &str) -> Option<&'a UntypedEntry> {
    let UntypedValue::Map(entries) = &section.value else { return None };
    entries.iter().find(|(key, entry)| key == name && entry.value != UntypedValue::Null).map(|(_, entry)| entry)
}

fn projects_in(list: &UntypedEntry, key: &str, diagnostics: &mut Diagnostics) -> Vec<String> {
    const WANTED: &str = "a list of project names, such as [wiki, blog]";
    let UntypedValue::List(entries) = &list.value else {
        diagnostics.refuse(&list.location, key, format!("want {WANTED}"));
        return Vec::new();
    };

    let mut projects = Vec::new();
    for Located { value, location, from_variable } in entries {
        match value {
            UntypedValue::Text(name) if is_project(name) => projects.push(object_name(name)),
            UntypedValue::Text(name) => {
                let found = Located { value: name.clone(), location: location.clone(), from_variable: *from_variable };
                diagnostics.want(&found, key, WANTED);
            }
            _ => diagnostics.refuse(location, key, format!("want {WANTED}")),
        }
    }

    projects.sort();
    projects.dedup();
    projects
}
