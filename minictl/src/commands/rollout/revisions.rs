//! `rollout history` and `rollout undo`. The earlier templates of a Deployment are in its ReplicaSets, and those of the
//! other kinds in their ControllerRevisions.

use minipod_client::ClientError;
use minipod_kube_schema::{elements, text};
use minipod_proto::Kind;
use minipod_proto::v1::Object;
use serde_json::Value as Json;

use super::{KINDS, check_not_paused};
use crate::connection::Connection;
use crate::console::print;
use crate::error::CliError;
use crate::objects;
use crate::targets::{self, OneObjectArgs};
use crate::view::table::Table;

/// The annotation in which users say why they have changed a template.
const CAUSE: &str = "kubernetes.io/change-cause";
/// Maximum number of attempts to update the workload. An update conflicts if the controller writes the status at the
/// same time.
const ATTEMPTS: usize = 20;

struct Revision {
    number: i64,
    template: Json,
    cause: Option<String>,
}

/// The revisions of a workload, oldest first.
async fn list(connection: &Connection, kind: Kind, workload: &Object) -> Result<Vec<Revision>, CliError> {
    let holder = if kind == Kind::Deployment { Kind::ReplicaSet } else { Kind::ControllerRevision };
    let revision = |object: Object| {
        let (mut json, annotations) = (object.to_json(), &object.meta().annotations);
        let annotated = annotations.get("deployment.kubernetes.io/revision").and_then(|number| number.parse().ok());
        let number = json["revision"].as_i64().or(annotated)?;
        let mut template =
            json.pointer_mut(if kind == Kind::Deployment { "/spec/template" } else { "/data/spec/template" })?.take();
        objects::remove_field(&mut template, &["$patch"]);
        objects::remove_field(&mut template, &["metadata", "labels", "pod-template-hash"]);
        Some(Revision { number, template, cause: annotations.get(CAUSE).cloned() })
    };
    let mut all: Vec<Revision> =
        targets::owned(connection, workload, holder).await?.into_iter().filter_map(revision).collect();
    all.sort_by_key(|revision| revision.number);
    Ok(all)
}

pub async fn history(connection: &Connection, workload: &OneObjectArgs) -> Result<(), CliError> {
    let (kind, object) = workload.get(connection, &KINDS).await?;
    let mut table = Table::new(&["REVISION", "IMAGES", "CHANGE-CAUSE"]);
    for Revision { number, template, cause } in list(connection, kind, &object).await? {
        let images: Vec<&str> = elements(&template["spec"]["containers"]).iter().map(|it| text(&it["image"])).collect();
        table.row([number.to_string(), images.join(","), cause.unwrap_or("<none>".to_owned())]);
    }
    print(&table.render(true))
}

pub async fn undo(connection: &Connection, workload: &OneObjectArgs, wanted: Option<i64>) -> Result<(), CliError> {
    let (kind, mut object) = workload.get(connection, &KINDS).await?;
    let (name, present, all) = (objects::name(&object), object.to_json(), list(connection, kind, &object).await?);
    check_not_paused(&object, &present)?;
    let found = match wanted.filter(|number| *number != 0) {
        Some(number) => all.iter().find(|it| it.number == number).ok_or(format!("revision {number}")),
        None => all.iter().rfind(|it| it.template != present["spec"]["template"]).ok_or("earlier revision".to_owned()),
    };
    let found = found.map_err(|what| {
        CliError::usage(format!("{name} has no {what}"), format!("see: minictl rollout history {name}"))
    })?;
    for attempt in 1.. {
        let mut json = objects::json(&object);
        json["spec"]["template"] = found.template.clone();
        objects::remove_field(&mut json, &["metadata", "annotations", CAUSE]);
        found.cause.iter().for_each(|cause| json["metadata"]["annotations"][CAUSE] = cause.as_str().into());
        match connection.client.update_object(objects::document(&json)?, false).await {
            Err(ClientError::Conflict { .. }) if attempt < ATTEMPTS => {
                object = workload.get(connection, &KINDS).await?.1
            }
            result => {
                result?;
                break;
            }
        }
    }
    print(&format!("{name} rolled back to revision {}\n", found.number))
}
