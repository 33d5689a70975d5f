//! Creates VolumeMoves, VolumeRestores and BackupPlans, and waits until they finish.

use std::time::Duration;

use minipod_proto::Kind;
use minipod_proto::data_kinds::{MoveSpec, Phase, Progress, VolumeMove, new_object};
use minipod_proto::v1::{Object, ObjectMeta};
use minipod_tests::cluster::text;
use minipod_tests::wait;

use crate::run::Run;

/// Shorter than the usual wait timeout, so that a failure can show the [`state`].
pub const OPERATION_TIMEOUT: Duration = wait::WAIT_TIMEOUT.saturating_sub(Duration::from_secs(5));

/// The metadata of an object in the namespace `default`.
pub fn named(name: &str) -> ObjectMeta {
    ObjectMeta { namespace: "default".to_owned(), name: name.to_owned(), ..ObjectMeta::default() }
}

/// Creates an object, retrying while the cluster is unavailable.
pub async fn create(run: &Run, object: Object) {
    wait::until("the creation of an operation", || async {
        let created = run.client().create_object(object.clone(), false).await;
        created.map(drop).or_else(|error| if error.is_already_exists() { Ok(()) } else { Err(error) })
    })
    .await;
}

/// Creates a VolumeMove, and returns its name.
pub async fn begin_move(run: &mut Run, spec: &MoveSpec) -> String {
    let name = format!("{}-{}", spec.claim, run.next_number());
    create(run, new_object(Kind::VolumeMove, &named(&name), spec)).await;
    name
}

/// Waits for a VolumeMove to finish, and returns its status.
pub async fn wait_for_move(run: &Run, name: &str) -> Progress {
    let status = |object: &Object| VolumeMove::read(object).map(|it| (it.status.phase, it.status));
    end_of(run, Kind::VolumeMove, name, status).await
}

/// Waits for an operation to finish. `read` returns its phase and status.
pub async fn end_of<Status>(
    run: &Run,
    kind: Kind,
    name: &str,
    read: impl Fn(&Object) -> Option<(Phase, Status)>,
) -> Status {
    let end = wait::until("an end", || async {
        let object = run.client().get_object(kind, "default", name).await.map_err(|error| error.to_string())?;
        let (phase, status) = read(&object).expect("a valid object");
        if phase.is_finished() { Ok(status) } else { Err(format!("{phase:?}")) }
    });
    let ended = tokio::time::timeout(OPERATION_TIMEOUT, end).await;
    ended.unwrap_or_else(|_| panic!("C: the {} {name} does not end\n{}", kind.name(), state(run)))
}

/// Dumps the operations, PVCs, pods and events for a failure report.
pub fn state(run: &Run) -> String {
    let kinds = ["volumemoves", "volumerestores", "backupplans", "pvc", "pods", "events"];
    kinds.map(|kind| text(&run.cluster.minictl(&["get", kind, "-o", "wide"]).stdout)).join("\n")
}
