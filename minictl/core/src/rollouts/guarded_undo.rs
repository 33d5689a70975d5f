//! `minictl rollout undo` for a Deployment with guarded rollouts: returns to the template, the ConfigMap and Secret
//! contents and the image versions of one revision.

use minipod_api_types::revision_choice::{UndoPlan, has_same_content, plan_undo};
use minipod_api_types::revision_record::RevisionRecord;
use minipod_client::ClientError;
use minipod_compose::real_files::{self, RealFile};
use minipod_proto::{Kind, templates};

use super::{CAUSE, check_not_paused};
use crate::connection::Connection;
use crate::console::{print, print_note, print_warning};
use crate::error::CliError;
use crate::images::loaded;
use crate::rollouts::view::guarded_rollout;
use crate::view::text::{self, in_namespace};
use crate::{targets, waiting};

/// How a revision relates to the cluster's present objects. It omits what the user may not read.
#[derive(Default)]
struct RevisionContent {
    /// The parts that no longer exist.
    lost: Vec<String>,
    /// The ConfigMaps and Secrets that have changed since.
    changed: Vec<String>,
    /// The host paths of a Compose service that have been edited since.
    edited: Vec<String>,
}

/// Returns to the revision with this number, or else to the last good one.
pub async fn run(connection: &Connection, name: &str, number: Option<i64>) -> Result<(), CliError> {
    // The controller may write the status at the same time.
    let (target, content) = waiting::retry_on_conflict(async || request(connection, name, number).await).await?;

    for part in &content.lost {
        print_warning!("{part} was deleted, so revision {} does not return exactly", target.number);
    }
    for path in &content.edited {
        print_warning!(
            "a rollback cannot restore {}, which has been edited. For the version of revision {}, wait for the \
             rollout, move yours aside, and run `minictl compose data recover` and `minictl compose restart`",
            text::line(path),
            target.number
        );
    }
    for source in &content.changed {
        print_note!(
            "the pods get the earlier content of {source}, which itself is unchanged. Correct it before the next \
             change, which rolls out its present content"
        );
    }
    if target.has_served == Some(false) {
        print_note!("no pod has proved revision {}", target.number);
    }

    print(&format!("deployment/{name} rolled back to revision {}\n", target.number))
}

async fn request(
    connection: &Connection,
    name: &str,
    number: Option<i64>,
) -> Result<(RevisionRecord, RevisionContent), CliError> {
    let stored = connection.get(Kind::Deployment, name).await?;
    check_not_paused(&stored)?;

    let argument = in_namespace(&format!("deployment/{name}"), &stored.meta().namespace);
    let sets = targets::owned(connection, &stored, Kind::ReplicaSet).await?;
    let Some(UndoPlan { target, mut deployment }) = plan_undo(&stored, &sets, number)? else {
        let what = number.map_or("earlier revision that has served".to_owned(), |number| format!("revision {number}"));
        let hint = format!("see: minictl rollout history {argument}");
        return Err(CliError::usage(format!("deployment/{name} has no {what}"), hint));
    };

    let present_pod = templates::pod_of(&stored).unwrap_or_default();
    let target_pod = templates::pod_of(&deployment).unwrap_or_default();
    let shared_files = real_files::shared_by(&target_pod, &present_pod);

    let content = content_of(connection, &target, &shared_files).await?;
    if let Some(part) = content.lost.first()
        && number.is_none()
    {
        return Err(CliError::failed(
            format!("revision {} cannot return as it has served: {part} was deleted", target.number),
            format!("to go back without it: minictl rollout undo {argument} --to-revision {}", target.number),
        ));
    }

    let set = sets.iter().find(|set| set.meta().name == target.set);
    let cause = set.and_then(|set| set.meta().annotations.get(CAUSE));
    if let Some(meta) = deployment.meta_mut() {
        meta.annotations.remove(CAUSE);
        meta.annotations.extend(cause.map(|cause| (CAUSE.to_owned(), cause.clone())));
    }

    connection.client.update_object(deployment, false).await?;
    Ok((target, content))
}

/// `shared_files` are the real files that the revision and the present template both mount.
async fn content_of(
    connection: &Connection,
    revision: &RevisionRecord,
    shared_files: &[RealFile<'_>],
) -> Result<RevisionContent, CliError> {
    let mut content = RevisionContent::default();
    for (source, copy) in revision.copy_names() {
        match connection.get(source.kind, &copy).await {
            Ok(copy) => {
                let original = connection.get(source.kind, &source.name).await;
                if original.is_ok_and(|original| !has_same_content(Some(&original), Some(&copy))) {
                    match shared_files.iter().find(|file| file.secret == source.name) {
                        Some(file) => content.edited.push(file.path.display().to_string()),
                        None => content.changed.push(source.to_string()),
                    }
                }
            }
            Err(ClientError::NotFound { .. }) => content.lost.push(format!("the earlier content of {source}")),
            Err(ClientError::Denied { .. }) => {}
            Err(error) => return Err(error.into()),
        }
    }

    for (image, pin) in &revision.pins.0 {
        if loaded::is_replaced(&connection.client, image, pin).await {
            content.lost.push(format!("version {} of {image}", guarded_rollout::version(pin)));
        }
    }

    Ok(content)
}
