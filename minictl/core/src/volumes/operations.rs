//! Starts and tracks *operations* on PVC data: VolumeMoves, VolumeRestores and one-off BackupPlans. The API server does
//! the work, so an operation continues if minictl exits.

use std::hash::{BuildHasher, RandomState};
use std::io::IsTerminal;
use std::time::Duration;

use minipod_client::{ClientError, DeleteOptions, Query};
use minipod_proto::data_kinds::{
    MoveSpec, PLACEMENT_WARNING, Phase, Progress, RestoreSet, RestoreSpec, SECRETS_NAMESPACE, Typed, VolumeMove,
    VolumeRestore, new_object,
};
use minipod_proto::v1::{Node, Object, ObjectMeta, PersistentVolumeClaim, Secret};
use minipod_proto::{Kind, Resource};
use serde::de::IgnoredAny;
use tokio::time::{Instant, sleep};

use crate::connection::Connection;
use crate::console::{ProgressLine, print_stderr, print_warning};
use crate::error::{CliError, if_found};
use crate::view::text;
use crate::volumes::view::copying::{self, Speed};
use crate::{objects, targets, waiting};

/// How long the API servers may be unavailable before minictl gives up. A machine reboots within this time.
const MAX_OUTAGE: Duration = Duration::from_secs(300);
const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The interval between progress lines when standard error is not a terminal.
const NON_TERMINAL_INTERVAL: Duration = Duration::from_secs(5);
/// How many times to try creating an operation: one attempt may find a finished object, and another may lose a race
/// with another client.
const ATTEMPTS: usize = 3;

/// The metadata of a new object.
pub fn named(namespace: &str, name: &str) -> ObjectMeta {
    ObjectMeta { namespace: namespace.to_owned(), name: name.to_owned(), ..ObjectMeta::default() }
}

/// The status fields common to all operations.
pub fn progress(object: &Object) -> Progress {
    Typed::<IgnoredAny, Progress>::read(object).map(|typed| typed.status).unwrap_or_default()
}

/// Reads an object; `None` if it does not exist.
pub async fn find(connection: &Connection, kind: Kind, meta: &ObjectMeta) -> Result<Option<Object>, ClientError> {
    if_found(connection.client.get_object(kind, &meta.namespace, &meta.name).await)
}

/// Reads a Secret from the system namespace that holds the credentials for backup storage and alert receivers.
pub async fn find_system_secret(connection: &Connection, name: &str) -> Result<Option<Secret>, ClientError> {
    let found = find(connection, Kind::Secret, &named(SECRETS_NAMESPACE, name)).await?;
    Ok(found.and_then(|object| Secret::try_from(object).ok()))
}

/// Deletes exactly this object. Succeeds if it was already deleted or replaced.
pub async fn delete(connection: &Connection, kind: Kind, meta: &ObjectMeta) -> Result<(), ClientError> {
    let only_this = DeleteOptions { uid: meta.uid.clone(), ..DeleteOptions::default() };
    match connection.client.delete_object(kind, &meta.namespace, &meta.name, &only_this).await {
        Err(ClientError::NotFound { .. } | ClientError::Refused { .. }) => Ok(()),
        deleted => deleted.map(drop),
    }
}

/// Creates an operation, replacing a finished one with the same name. If one with that name is still running, returns
/// it instead; its spec may differ.
pub async fn start(connection: &Connection, kind: Kind, object: &Object) -> Result<Object, ClientError> {
    for _ in 1..ATTEMPTS {
        match connection.client.create_object(object.clone(), false).await {
            Err(error) if error.is_already_exists() => {}
            created => return created,
        }
        match find(connection, kind, object.meta()).await? {
            Some(old) if progress(&old).phase.is_finished() => delete(connection, kind, old.meta()).await?,
            Some(running) => return Ok(running),
            None => {}
        }
    }

    connection.client.create_object(object.clone(), false).await
}

/// The unfinished moves that include a PVC.
pub(crate) async fn moves_of(
    connection: &Connection,
    namespace: &str,
    claim: &str,
) -> Result<Vec<VolumeMove>, ClientError> {
    let all = connection.client.list_objects(Kind::VolumeMove, &Query::namespace(namespace)).await?.items;
    let has_claim = |it: &VolumeMove| it.spec.claim == claim || it.status.claims.iter().any(|name| name == claim);
    Ok(all.iter().filter_map(VolumeMove::read).filter(|it| !it.status.phase.is_finished() && has_claim(it)).collect())
}

/// Starts a move, unless the PVC is already being moved. In that case returns the running move, whose spec may differ.
pub async fn start_move(connection: &Connection, namespace: &str, spec: &MoveSpec) -> Result<VolumeMove, ClientError> {
    if let Some(running) = moves_of(connection, namespace, &spec.claim).await?.into_iter().next() {
        return Ok(running);
    }
    let object = new_object(Kind::VolumeMove, &named(namespace, &spec.claim), spec);
    let started = start(connection, Kind::VolumeMove, &object).await?;
    let metadata = started.meta().clone();
    Ok(VolumeMove::read(&started).unwrap_or(VolumeMove { metadata, ..VolumeMove::default() }))
}

/// Shows the progress of an operation until it has succeeded, and returns its last state.
pub async fn follow(
    connection: &Connection,
    kind: Kind,
    meta: &ObjectMeta,
    limit: TimeLimit,
) -> Result<Object, CliError> {
    let what = format!("{}/{}", kind.name().to_ascii_lowercase(), meta.name);
    let mut meter = ProgressMeter::new(&what, std::io::stderr().is_terminal());
    let mut outage_since = None;
    let ended = loop {
        let waited = waiting::within(connection, kind, (&meta.namespace, &meta.name), limit.deadline, |object| {
            outage_since = None;
            let Some(object) = object.filter(|object| object.meta().uid == meta.uid) else { return Some(None) };
            let status = progress(object);
            if status.phase.is_finished() {
                return Some(Some(object.clone()));
            }
            meter.show(&status);
            None
        });

        match waited.await {
            Err(CliError::Client(error)) if waiting::is_temporary(&error) => {
                let now = Instant::now();
                if now > limit.deadline.min(*outage_since.get_or_insert(now) + MAX_OUTAGE) {
                    return Err(error.into());
                }
                sleep(RETRY_DELAY).await;
            }
            ended => break ended?,
        }
    };

    meter.line.clear();
    match ended {
        Some(Some(object)) if progress(&object).phase == Phase::Succeeded => {
            print_warnings(&object);
            Ok(object)
        }
        Some(Some(object)) => Err(failure(&object)),
        Some(None) => Err(CliError::Lost { what, why: "it was deleted before its end".to_owned() }),
        None => Err(CliError::failed(
            format!("timed out after {} s: {what} is {}", limit.timeout.as_secs(), meter.state),
            "the API server goes on with it; the same command waits for it again",
        )),
    }
}

/// Warns about the writes that a move could not read from a failed disk, and about the node on which a move or a
/// restore has left the data.
pub(crate) fn print_warnings(operation: &Object) {
    if operation.kind_of() == Some(Kind::VolumeMove)
        && let Some(VolumeMove { spec, status, .. }) = VolumeMove::read(operation)
        && let Some(time) = status.data_time
        && !spec.promote
    {
        print_warning!(
            "the disk of node {} has failed, so writes to PVC {} since {time} may be missing. That node keeps its copy",
            status.from_node,
            spec.claim
        );
    }

    if let Some(warning) = operation.meta().annotations.get(PLACEMENT_WARNING) {
        print_warning!("{warning}");
    }
}

/// The error for an operation in the phase `Failed`.
pub fn failure(object: &Object) -> CliError {
    let name = objects::name(object);
    let namespace = &object.meta().namespace;
    let namespace_flag = if namespace.is_empty() { String::new() } else { format!(" -n {namespace}") };
    let message = format!("{name} has failed: {}", progress(object).message);
    CliError::failed(message, format!("see its events: minictl describe {name}{namespace_flag}"))
}

/// The `--timeout` flag, which limits a command's total waiting time.
#[derive(Debug, Clone, Copy)]
pub struct TimeLimit {
    timeout: Duration,
    deadline: Instant,
}

impl TimeLimit {
    /// A limit that expires after `timeout`. Zero means no limit.
    pub fn from_now(timeout: Duration) -> TimeLimit {
        TimeLimit { timeout, deadline: waiting::deadline(timeout) }
    }

    /// The deadline, or `otherwise` from now if there is no timeout.
    pub fn deadline_or(self, otherwise: Duration) -> Instant {
        if self.timeout == Duration::MAX { waiting::deadline(otherwise) } else { self.deadline }
    }
}

/// Prints the progress of one operation on standard error.
pub(crate) struct ProgressMeter {
    name: String,
    /// Whether each progress line overwrites the previous one.
    overwrites: bool,
    line: ProgressLine,
    /// The last phase with its message.
    pub state: String,
    /// The time and byte count at the start of the speed measurement.
    origin: Option<(Instant, u64)>,
    printed_at: Option<Instant>,
}

impl ProgressMeter {
    pub fn new(name: &str, overwrites: bool) -> ProgressMeter {
        let name = text::line(name).into_owned();
        ProgressMeter {
            name,
            overwrites,
            line: ProgressLine::default(),
            state: String::new(),
            origin: None,
            printed_at: None,
        }
    }

    pub fn show(&mut self, status: &Progress) {
        let state = format!("{:?}: {}", status.phase, text::line(&status.message));
        let state = state.trim_end_matches([':', ' ']);
        if state != self.state {
            self.line.clear();
            print_stderr!("{}: {state}", self.name);
            state.clone_into(&mut self.state);
        }

        if status.phase != Phase::Copying || status.total_bytes == 0 {
            self.origin = None;
            return;
        }

        let now = Instant::now();
        // Each copy pass counts from 0 again.
        self.origin.take_if(|(_, bytes)| *bytes > status.done_bytes);
        let (since, bytes) = *self.origin.get_or_insert((now, status.done_bytes));
        let speed = Speed { bytes: status.done_bytes - bytes, time: now - since };
        let line = copying::line(status.done_bytes, status.total_bytes, speed);

        if self.overwrites {
            self.line.show(&line);
        } else if self.printed_at.is_none_or(|at| now - at >= NON_TERMINAL_INTERVAL) {
            print_stderr!("{}: {line}", self.name);
            self.printed_at = Some(now);
        }
    }
}

/// Reads a PVC that is backed by a node-local directory. `word` is `NAME` or `pvc/NAME`.
pub async fn directory_claim(connection: &Connection, word: &str) -> Result<PersistentVolumeClaim, CliError> {
    let name = targets::name_of(Kind::PersistentVolumeClaim, word)?;
    let claim: PersistentVolumeClaim = connection.client.get(&connection.namespace, name).await?;
    if claim.is_directory() {
        return Ok(claim);
    }
    Err(CliError::failed(
        format!("persistentvolumeclaim {name:?} is no directory of a node: its class is {:?}", claim.class()),
        "want a PVC of a class with the provisioner minipod.dev/local-path; use the tools of the volume's driver",
    ))
}

/// The set for restores with these specs, if there are several. A rerun continues that of an interrupted run.
pub async fn restore_set(
    connection: &Connection,
    namespace: &str,
    specs: &[&RestoreSpec],
) -> Result<Option<RestoreSet>, CliError> {
    if specs.len() < 2 {
        return Ok(None);
    }

    let all = connection.client.list_objects(Kind::VolumeRestore, &Query::namespace(namespace)).await?.items;
    let running = all.iter().filter_map(VolumeRestore::read).filter(|restore| !restore.status.phase.is_finished());
    let earlier =
        running.filter(|restore| specs.contains(&&restore.spec)).find_map(|restore| RestoreSet::of(&restore.metadata));

    let new = || RestoreSet { id: format!("{:016x}", RandomState::new().hash_one(namespace)), size: specs.len() };
    Ok(Some(earlier.unwrap_or_else(new)))
}

/// Fails if there is no such node. For a user who may not list nodes, the API server checks the name later.
pub async fn check_node(connection: &Connection, name: &str) -> Result<(), CliError> {
    let nodes = match connection.client.list::<Node>(&Query::all()).await {
        Err(ClientError::Denied { .. }) => return Ok(()),
        listed => listed?.items,
    };
    let names: Vec<&str> = nodes.iter().map(Resource::name).collect();
    if names.contains(&name) { Ok(()) } else { Err(CliError::unknown("node", name, &names, "minictl join")) }
}
