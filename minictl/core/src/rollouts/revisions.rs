//! `minictl rollout history` and `rollout undo`. A Deployment's earlier templates are in its ReplicaSets. A Sidecar
//! (which injects a container into pods) keeps them in its status, and the other kinds use ControllerRevisions.

use minipod_api_types::image_pins::ImagePins;
use minipod_api_types::image_updates::{SIDECAR_UNDO, UpdateRecord};
use minipod_api_types::revision_record::{FAILED_AS, NUMBER, has_served, pins_of, set_superseded};
use minipod_api_types::{ControllerRevision, DecodedObject, ReplicaSet};
use minipod_kube_schema::{elements, text};
use minipod_proto::Kind;
use minipod_proto::guarded_rollouts::{GuardVerdict, is_guarded};
use minipod_proto::sidecars::Sidecar;
use minipod_proto::v1::{Object, ObjectMeta, Time};
use serde::Serialize;
use serde_json::{Value as Json, json};

use super::{CAUSE, KINDS, check_not_paused, guarded_undo};
use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{print, print_json_items, print_note};
use crate::error::CliError;
use crate::rollouts::view::{guarded_rollout, sidecar};
use crate::targets::{self, OneObjectArgs};
use crate::view::table::Table;
use crate::{objects, view, waiting};

const NONE: &str = "<none>";

#[derive(Clone)]
struct Revision {
    number: i64,
    template: Json,
    cause: Option<String>,
    /// The metadata of the ReplicaSet or the ControllerRevision.
    holder: ObjectMeta,
}

/// The revisions of a workload, oldest first.
async fn list(connection: &Connection, kind: Kind, workload: &Object) -> Result<Vec<Revision>, CliError> {
    let holder = if kind == Kind::Deployment { Kind::ReplicaSet } else { Kind::ControllerRevision };
    let revision = |object: Object| {
        let annotations = &object.meta().annotations;
        let (number, mut template) = if holder == Kind::ReplicaSet {
            (annotations.get(NUMBER)?.parse().ok()?, ReplicaSet::of(&object).spec.template)
        } else {
            let ControllerRevision { revision, mut data, .. } = ControllerRevision::of(&object);
            (revision, data.pointer_mut("/spec/template")?.take())
        };
        objects::remove_field(&mut template, &["$patch"]);
        objects::remove_field(&mut template, &["metadata", "labels", "pod-template-hash"]);
        set_superseded(&mut template, false);
        Some(Revision { number, template, cause: annotations.get(CAUSE).cloned(), holder: object.meta().clone() })
    };
    let mut all: Vec<Revision> =
        targets::owned(connection, workload, holder).await?.into_iter().filter_map(revision).collect();
    all.sort_by_key(|revision| revision.number);
    Ok(all)
}

/// A revision in the history. For a Deployment, only guarded rollouts (automatic rollback) record a status and the
/// changed sources, because their revisions may differ only in ConfigMaps and Secrets.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct HistoryEntry {
    revision: i64,
    images: Vec<String>,
    change_cause: Option<String>,
    created_at: Option<Time>,
    status: Option<String>,
    changed_sources: Vec<String>,
    /// All pinned images, including those of init containers and volumes.
    pins: ImagePins,
}

pub async fn history(connection: &Connection, workload: &OneObjectArgs, output: JsonArgs) -> Result<(), CliError> {
    let (kind, object) = workload.get(connection, &KINDS).await?;
    if let Some(sidecar) = objects::sidecar(&object)? {
        if output.is_json() {
            return print_json_items(sidecar_history(&sidecar));
        }
        return print(&sidecar::history(&sidecar.status, minipod_clock::now().into()).render(true));
    }

    let verdict = GuardVerdict::of(object.meta())?;
    let mut entries = Vec::new();
    let mut previous = ObjectMeta::default();
    for Revision { number, template, cause, holder } in list(connection, kind, &object).await? {
        let containers = elements(&template["spec"]["containers"]).iter();
        let pins = pins_of(&holder)?;
        entries.push(HistoryEntry {
            revision: number,
            images: containers.map(|container| pinned_image(text(&container["image"]), &pins, output)).collect(),
            change_cause: cause,
            created_at: holder.creation_timestamp,
            status: verdict.as_ref().and_then(|verdict| rollout_status(verdict, &holder)),
            changed_sources: if verdict.is_some() { changed_sources(&previous, &holder)? } else { Vec::new() },
            pins,
        });
        previous = holder;
    }

    if output.is_json() {
        print_json_items(entries)
    } else {
        print(&history_table(entries, verdict.is_some()).render(true))
    }
}

fn sidecar_history(Sidecar { status, .. }: &Sidecar) -> impl Iterator<Item = HistoryEntry> {
    status.revisions.iter().map(move |revision| HistoryEntry {
        revision: revision.number,
        images: vec![revision.template.container.image.clone()],
        change_cause: view::json::non_empty(&revision.change_cause).map(str::to_owned),
        created_at: revision.created_at,
        status: Some(sidecar::outcome(status, revision).to_owned()),
        changed_sources: Vec::new(),
        pins: ImagePins(revision.image.iter().map(|pinned| (pinned.name.clone(), pinned.into())).collect()),
    })
}

fn history_table(entries: Vec<HistoryEntry>, is_guarded: bool) -> Table {
    let width = if is_guarded { 5 } else { 3 };
    let mut table = Table::new(&["REVISION", "IMAGES", "CHANGE-CAUSE", "RELEASE", "CHANGED-SOURCES"][..width]);
    for entry in entries {
        let cells = [
            entry.revision.to_string(),
            entry.images.join(","),
            entry.change_cause.unwrap_or(NONE.to_owned()),
            entry.status.unwrap_or(NONE.to_owned()),
            if entry.changed_sources.is_empty() { NONE.to_owned() } else { entry.changed_sources.join(",") },
        ];
        table.row(cells.into_iter().take(width));
    }
    table
}

/// An image with the digest to which a revision pins it. The table shortens the digest.
fn pinned_image(image: &str, pins: &ImagePins, output: JsonArgs) -> String {
    match pins.get(image) {
        Some(pin) if output.is_json() => format!("{image}@{}", pin.keys().next().unwrap_or_default()),
        Some(pin) => format!("{image}@{}", guarded_rollout::version(pin)),
        None => image.to_owned(),
    }
}

fn rollout_status(verdict: &GuardVerdict, set: &ObjectMeta) -> Option<String> {
    match &set.name {
        name if *name == verdict.set => Some(verdict.phase.reason().to_owned()),
        name if *name == verdict.stable => Some("LastGood".to_owned()),
        _ => set.annotations.get(FAILED_AS).cloned().or_else(|| has_served(set)?.then(|| "Served".to_owned())),
    }
}

fn changed_sources(previous: &ObjectMeta, set: &ObjectMeta) -> Result<Vec<String>, CliError> {
    let sources = guarded_rollout::changed_sources(previous, set).into_iter().map(|(source, _)| source.to_string());
    let images = guarded_rollout::changed_images(previous, set)?.into_iter().map(|(image, _)| format!("Image/{image}"));
    Ok(sources.chain(images).collect())
}

/// The revision whose template `undo` restores. `guarded_undo` handles guarded Deployments.
async fn workload_target(
    connection: &Connection,
    kind: Kind,
    workload: &Object,
    wanted: Option<i64>,
) -> Result<Option<Revision>, CliError> {
    let all = list(connection, kind, workload).await?;
    check_not_paused(workload)?;
    let decoded = DecodedObject::from(workload.clone());
    let present = decoded.workload().map(|fields| fields.template);

    let target = match wanted {
        Some(number) => all.iter().find(|revision| revision.number == number),
        None => all.iter().rfind(|revision| Some(&revision.template) != present),
    };
    Ok(target.cloned())
}

/// The revision of a Sidecar to which `undo` rolls back. The Sidecar may be paused: a `resume` before the `undo` would
/// roll the unwanted revision out to more pods.
fn sidecar_target(Sidecar { status, .. }: &Sidecar, wanted: Option<i64>) -> Option<Revision> {
    let found = wanted.map_or_else(|| sidecar::undo_target(status), |number| status.find(number))?;
    let cause = Some(found.change_cause.clone()).filter(|cause| !cause.is_empty());
    Some(Revision { number: found.number, template: json!(found.template), cause, holder: ObjectMeta::default() })
}

pub async fn undo(connection: &Connection, workload: &OneObjectArgs, wanted: Option<i64>) -> Result<(), CliError> {
    let (kind, object) = workload.get(connection, &KINDS).await?;
    let name = objects::name(&object);
    let sidecar = objects::sidecar(&object)?;
    let wanted = wanted.filter(|number| *number != 0);
    if kind == Kind::Deployment && is_guarded(object.meta()) {
        return guarded_undo::run(connection, &object.meta().name, wanted).await;
    }

    let found = match &sidecar {
        Some(sidecar) => sidecar_target(sidecar, wanted),
        None => workload_target(connection, kind, &object, wanted).await?,
    };
    let found = found.ok_or_else(|| {
        let earlier = if sidecar.is_some() { "earlier revision that pods have proved" } else { "earlier revision" };
        let what = wanted.map_or(earlier.to_owned(), |number| format!("revision {number}"));
        let argument = view::text::in_namespace(&name, &object.meta().namespace);
        CliError::usage(format!("{name} has no {what}"), format!("see: minictl rollout history {argument}"))
    })?;

    let is_updated_automatically = sidecar.is_some() && UpdateRecord::of(object.meta())?.is_some();

    // The controller may write the status at the same time.
    let update = async || {
        let mut json = objects::json(&workload.get(connection, &KINDS).await?.1);
        match sidecar {
            Some(_) => set_sidecar_template(&mut json["spec"], &found.template),
            None => json["spec"]["template"] = found.template.clone(),
        }
        if is_updated_automatically {
            json["metadata"]["annotations"][SIDECAR_UNDO] = found.number.to_string().into();
        }
        objects::remove_field(&mut json, &["metadata", "annotations", CAUSE]);
        found.cause.iter().for_each(|cause| json["metadata"]["annotations"][CAUSE] = cause.as_str().into());
        Ok(connection.client.update_object(objects::document(&json)?, false).await?)
    };
    waiting::retry_on_conflict(update).await?;
    if sidecar.as_ref().and_then(|sidecar| sidecar.status.find(found.number)).is_some_and(|revision| !revision.released)
    {
        print_note!("no pod has proved revision {}", found.number);
    }
    if let Some(paused) = sidecar.filter(|sidecar| sidecar.spec.paused) {
        print_note!("{name} stays paused until: minictl rollout resume {}", sidecar::argument(&paused));
    }

    print(&format!("{name} rolled back to revision {}\n", found.number))
}

/// Overwrites a spec's fields with those of a serialized `Template`, which includes empty fields. All other spec fields
/// are preserved, even those that this minictl does not know.
fn set_sidecar_template(spec: &mut Json, template: &Json) {
    if let (Json::Object(spec), Json::Object(template)) = (spec, template) {
        spec.extend(template.clone());
        spec.retain(|_, value| !value.is_null());
    }
}
