//! Reads the snapshots of a project's [real files](minipod_compose::real_files), and finds the edits that a rollback
//! leaves in place.

use minictl_core::connection::Connection;
use minictl_core::error::CliError;
use minictl_core::view::text;
use minipod_api_types::revision_record::RevisionRecord;
use minipod_compose::real_files::{self, FileSnapshot, RealFile, SnapshotFacts};
use minipod_proto::v1::Object;
use minipod_proto::{Kind, templates};
use ring::rand::{SecureRandom, SystemRandom};

use crate::changes::ServiceGroup;
use crate::handover::last_good_revision;

/// How a user gets the content of the last good revision back.
pub const RECOVERY_ADVICE: &str =
    "For the version of the last good `up`, move yours aside and run `minictl compose data recover`";

/// `stored` are the project's objects.
pub fn facts(stored: &[Object]) -> Result<SnapshotFacts, CliError> {
    let mut salt = [0; 16];
    if SystemRandom::new().fill(&mut salt).is_err() {
        return Err(CliError::FailedWithoutHint("the operating system gives no random numbers".to_owned()));
    }

    let snapshots =
        stored.iter().filter_map(|object| Some((object.meta().name.clone(), FileSnapshot::of_secret(object)?)));
    Ok(SnapshotFacts { stored: snapshots.collect(), new_salt: hex::encode(salt) })
}

/// The snapshot of a real file among the project's objects.
pub fn find<'a>(objects: impl IntoIterator<Item = &'a Object>, file: &RealFile<'_>) -> Option<FileSnapshot> {
    objects.into_iter().filter(|object| object.meta().name == file.secret).find_map(FileSnapshot::of_secret)
}

/// The snapshot that a Deployment's last good revision has of a real file. `None` if that revision mounts another path,
/// or its snapshot cannot be read.
pub async fn of_last_good_revision(
    connection: &Connection,
    deployment: &Object,
    sets: &[Object],
    file: &RealFile<'_>,
) -> Option<FileSnapshot> {
    let set = last_good_revision(deployment, sets).ok()??;
    if !real_files::of_pod(&templates::pod_of(set)?).contains(file) {
        return None;
    }

    let revision = RevisionRecord::of(set).ok()?;
    let (_, copy) =
        revision.copy_names().find(|(source, _)| source.kind == Kind::Secret && source.name == file.secret)?;
    let secret = connection.client.get_object(Kind::Secret, &deployment.meta().namespace, &copy).await.ok()?;
    FileSnapshot::of_secret(&secret)
}

/// Describes each real file of a failed group that differs from its last good version. `deployment` is its workload as
/// it is stored now.
pub async fn unrestored_edits(
    connection: &Connection,
    group: &ServiceGroup<'_>,
    deployment: &Object,
    sets: &[Object],
) -> Vec<String> {
    let template = templates::pod_of(group.workload).unwrap_or_default();
    let mut lines = Vec::new();

    for file in real_files::of_pod(&template) {
        let Some(good) = of_last_good_revision(connection, deployment, sets, &file).await else { continue };
        if find(group.needs.iter().copied(), &file).is_some_and(|present| present.files != good.files) {
            let line = format!(
                "service {}: a rollback cannot restore {}, which has been edited. The old pods get the edit too, at \
                 the latest when they restart. {RECOVERY_ADVICE}",
                file.container,
                file.path.display()
            );
            lines.push(text::line(&line).into_owned());
        }
    }

    lines
}
