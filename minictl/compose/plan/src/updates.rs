//! Translates `x-minipod.update` into the annotations of automatic image updates.
//!
//! The annotations are on the Deployment and not on its pod template, so changing them restarts nothing. `up` removes
//! only those that an earlier `up` has written.

use std::collections::BTreeMap;

use minipod_api_types::image_updates::{BACKUP_TO, MIN_AGE, SCHEDULE, TIME_ZONE, UpdateSettings};
use minipod_compose_file::{ComposeProject, UntypedValue};

use crate::{
    diagnostics::Diagnostics,
    draft::{PodMember, ProjectDraft},
    extension::{SectionReader, UntypedEntry, is_schedule, is_subdomain},
    groups::ServiceGroup,
};

const KEY: &str = "x-minipod.update";

type Annotations = BTreeMap<&'static str, String>;

/// The annotations of a group's workload. A service's keys replace those of the project one by one.
pub(crate) fn annotations(draft: &mut ProjectDraft, group: &ServiceGroup) -> Annotations {
    let diagnostics = &mut draft.diagnostics;
    let of_project = section(draft.project.minipod.as_ref());
    let mut annotations = read(of_project, KEY.to_owned(), diagnostics);

    let leader = group.leader();
    for member in group.members.iter().filter(|member| member.name != leader.name) {
        if let Some(own) = section(member.service.minipod.as_ref()) {
            let message = format!("the services of one pod are updated together: move it to {}", leader.name);
            diagnostics.refuse(&own.location, member.key(KEY), message);
        }
    }

    let own = section(leader.service.minipod.as_ref());
    if own.is_some_and(is_false) {
        return Annotations::new();
    }
    annotations.extend(read(own, leader.key(KEY), diagnostics));

    if let Some(reason) = obstacle(group) {
        if let Some(own) = own {
            diagnostics.refuse(&own.location, leader.key(KEY), format!("{reason}: remove it"));
        }
        return Annotations::new();
    }

    if annotations.contains_key(SCHEDULE) {
        return annotations;
    }
    if let Some(own) = own {
        let wanted = "want a schedule here or in the project's x-minipod.update, as in {schedule: \"0 4 * * 0\"}";
        diagnostics.refuse(&own.location, leader.key(KEY), wanted);
    }
    Annotations::new()
}

/// Whether the project or one of its services has the key.
pub(crate) fn are_used(project: &ComposeProject) -> bool {
    let of_services = project.services.values().map(|service| service.minipod.as_ref());
    of_services.chain([project.minipod.as_ref()]).any(|extension| section(extension).is_some())
}

/// Why a group cannot follow its image tags.
fn obstacle(group: &ServiceGroup) -> Option<&'static str> {
    let is_fixed = |member: &PodMember| {
        let service = member.service;
        service.build.is_some()
            || service.image.as_ref().is_some_and(|image| image.value.contains('@'))
            || service.pull_policy.as_ref().is_some_and(|policy| policy.value == "never")
    };

    if group.is_one_off {
        Some("a one-off service gets the version of the other services at its next run")
    } else if group.members.iter().all(is_fixed) {
        Some("an image with `build`, a digest or `pull_policy: never` has no tag to follow")
    } else {
        None
    }
}

/// The value of `update` in an `x-minipod` section.
fn section(extension: Option<&UntypedEntry>) -> Option<&UntypedEntry> {
    let UntypedValue::Map(entries) = &extension?.value else { return None };
    let (_, entry) = entries.iter().find(|(key, _)| key == "update")?;
    (entry.value != UntypedValue::Null).then_some(entry)
}

fn is_false(entry: &UntypedEntry) -> bool {
    matches!(&entry.value, UntypedValue::Text(text) if text == "false")
}

fn is_min_age(text: &str) -> bool {
    UpdateSettings::parse(&BTreeMap::from([(MIN_AGE.to_owned(), text.to_owned())])).is_ok()
}

fn read(section: Option<&UntypedEntry>, key: String, diagnostics: &mut Diagnostics) -> Annotations {
    let section = section.filter(|entry| !is_false(entry));
    let mut reader = SectionReader::open(section, key, &["schedule", "time_zone", "min_age", "backup_to"], diagnostics);

    let values = [
        (SCHEDULE, reader.text("schedule", "the five fields of cron, such as \"0 4 * * 0\"", is_schedule)),
        (TIME_ZONE, reader.text("time_zone", "a time zone such as Europe/Berlin", |text| !text.is_empty())),
        (MIN_AGE, reader.text("min_age", "a duration up to 365d, such as 12h or 3d", is_min_age)),
        (BACKUP_TO, reader.text("backup_to", "the name of a backup destination", is_subdomain)),
    ];
    values.into_iter().filter_map(|(annotation, text)| Some((annotation, text?.value))).collect()
}
