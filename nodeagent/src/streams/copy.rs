//! Copies files to and from a running container.
//!
//! Each copy runs on a separate thread with the user and the capabilities of the container. It works below the root
//! directory of the container's main process. So it sees the container's mounts, and no symlink leads out of the
//! container.
//!
//! The files travel on a tunnel, the connection to the API server for this request, as a series of `Part`s. In this
//! file, `users` is the range of host ids that the pod's user namespace maps to, if the pod has one.

use std::os::fd::OwnedFd;

use minipod_podshim::protocol::{IdRange, User};
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::copy_frame::Frame as Part;
use minipod_proto::v1::tunnel_frame::Frame;
use minipod_proto::v1::{CopyFrame, CopyStart};
use minipod_transfer::{PathRoot, TransferError, UnpackPolicy, Unpacker, pack};
use nix::fcntl::{OFlag, open};
use nix::sys::stat::Mode;
use prost::Message as _;
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use super::RunningContainer;
use super::tunnel::{FRAME_QUEUE, Tunnel, frame};
use crate::pod::shim::ShimError;
use crate::security::identity::Identity;
use crate::volumes::fill::image::{NOBODY, stored_id};

pub(super) async fn copy(
    tunnel: &mut Tunnel,
    container: &RunningContainer,
    users: Option<IdRange>,
    mut start: CopyStart,
) -> Result<(), Status> {
    if start.path.is_empty() {
        return Err(Status::invalid_argument("path: it is empty"));
    }

    let not_running = || {
        ErrorReason::NotRunning
            .attach(Status::failed_precondition(format!("container {:?} is not running", container.name)))
    };
    let (root, identity, cwd) = process_of(container).await?.ok_or_else(not_running)?;
    if !start.path.starts_with(b"/") {
        start.path = [b"/", cwd.as_bytes(), b"/", &start.path].concat().into();
    }

    let identity = to_node_identity(users, identity)?;
    if start.upload {
        upload(tunnel, (root, identity, users), start).await
    } else {
        download(tunnel, (root, identity, users), start).await
    }
}

/// The container's root directory, its user and its working directory. `None` if the container is not running.
pub(super) async fn process_of(container: &RunningContainer) -> Result<Option<(OwnedFd, Identity, String)>, Status> {
    let failed = |error: ShimError| Status::unavailable(crate::report::chain(&error));
    let RunningContainer { shim, name, attempt } = container;
    let find = async || {
        let runs = shim.state().await.map_err(failed)?.runs;
        Ok::<_, Status>(runs.into_iter().find_map(|run| {
            let started = run.started.as_ref()?;
            let pid = started.pid;
            let is_wanted = started.name == *name && started.attempt == *attempt;
            (is_wanted && run.ended.is_none()).then_some((pid, run))
        }))
    };
    let Some((pid, run)) = find().await? else { return Ok(None) };
    let path = format!("/proc/{pid}/root");
    let root = open(path.as_str(), OFlag::O_PATH | OFlag::O_DIRECTORY | OFlag::O_CLOEXEC, Mode::empty());

    // Checks that the pid was not reused before `open`. The pod's supervisor process (`shim`) is the parent and reaps
    // the process. So while it still reports the process, no other process can have this pid.
    if find().await?.is_none_or(|(pid_now, _)| pid_now != pid) {
        return Ok(None);
    }

    let root = root.map_err(|errno| Status::internal(format!("open the container's root: {}", errno.desc())))?;
    let too_old_message =
        "the pod's supervisor is of a version that does not know cp: delete the pod and create it again";
    let User { uid, gid, groups } = run.user.ok_or_else(|| Status::failed_precondition(too_old_message))?;
    Ok(Some((root, Identity { uid, gid, groups, root: uid == 0, capabilities: run.capabilities }, run.cwd)))
}

/// The container's user and groups as host ids. The copying thread stays in the node's user namespace, because a
/// process with several threads cannot enter another user namespace.
fn to_node_identity(users: Option<IdRange>, identity: Identity) -> Result<Identity, Status> {
    let Some(users) = users else { return Ok(identity) };
    let id = |id: u32| {
        users.outside(id).ok_or_else(|| Status::internal(format!("the pod's own users do not have the id {id}")))
    };
    let groups = identity.groups.iter().map(|group| id(*group)).collect::<Result<_, _>>()?;
    Ok(Identity { uid: id(identity.uid)?, gid: id(identity.gid)?, groups, ..identity })
}

/// Converts an entry's owner from the host id to the id that the container sees.
fn owner_to_container(users: Option<IdRange>, part: Part) -> Part {
    convert_owner(users, part, |users, id| users.inside(id).unwrap_or(NOBODY))
}

/// Converts an entry's owner from the id that the container sees to the host id. An id outside of the pod's range
/// becomes `NOBODY`.
pub(super) fn owner_to_node(users: Option<IdRange>, part: Part) -> Part {
    convert_owner(users, part, |users, id| stored_id(Some(users), id))
}

fn convert_owner(users: Option<IdRange>, mut part: Part, convert: fn(IdRange, u32) -> u32) -> Part {
    if let (Some(users), Part::Entry(entry)) = (users, &mut part) {
        (entry.uid, entry.gid) = (convert(users, entry.uid), convert(users, entry.gid));
    }
    part
}

/// Runs `work` on a separate thread that accesses files as `identity`.
fn spawn_as_user<T: Send + 'static>(
    identity: Identity,
    work: impl FnOnce() -> Result<T, TransferError> + Send + 'static,
) -> Result<oneshot::Receiver<Result<T, Status>>, Status> {
    let (sender, receiver) = oneshot::channel();
    let thread = std::thread::Builder::new().name("copy".to_owned()).spawn(move || {
        let become_user = |error: std::io::Error| Status::internal(format!("become the container's user: {error}"));
        let outcome = identity.assume().map_err(become_user).and_then(|()| work().map_err(|error| status(&error)));
        // An error means that the caller has stopped waiting.
        let _ = sender.send(outcome);
    });
    thread.map_err(|error| Status::resource_exhausted(format!("no thread to copy with: {error}")))?;
    Ok(receiver)
}

fn status(error: &TransferError) -> Status {
    let text = crate::report::chain(error);
    match error {
        TransferError::Io { source, .. } => match source.kind() {
            std::io::ErrorKind::NotFound => Status::not_found(text),
            std::io::ErrorKind::PermissionDenied | std::io::ErrorKind::ReadOnlyFilesystem => {
                Status::permission_denied(text)
            }
            std::io::ErrorKind::StorageFull | std::io::ErrorKind::QuotaExceeded => Status::resource_exhausted(text),
            _ => Status::failed_precondition(text),
        },
        TransferError::UnsupportedFileType { .. }
        | TransferError::Blocked { .. }
        | TransferError::PseudoFileSystem { .. } => Status::failed_precondition(text),
        TransferError::Refused { .. } => Status::invalid_argument(text),
        TransferError::TooManyDirectories => Status::resource_exhausted(text),
        TransferError::Disconnected => Status::cancelled(text),
    }
}

fn thread_lost_error<E>(_: E) -> Status {
    Status::internal("the copying ended without a word")
}

fn part(part: Part) -> Frame {
    Frame::Copy(CopyFrame { frame: Some(part) })
}

async fn download(
    tunnel: &mut Tunnel,
    (root, identity, users): (OwnedFd, Identity, Option<IdRange>),
    start: CopyStart,
) -> Result<(), Status> {
    // If the user reads slowly, the queue becomes full, and the copying thread waits.
    let (sender, mut parts) = mpsc::channel::<Part>(FRAME_QUEUE);
    let outcome = spawn_as_user(identity, move || {
        pack(&PathRoot::Container(root), &start.path, &mut |part| {
            sender.blocking_send(owner_to_container(users, part)).is_ok()
        })
    })?;

    loop {
        tokio::select! {
            // Cancel safe: the next part stays in the channel.
            next = parts.recv() => match next {
                Some(next) => {
                    let sent = tunnel.sender.send(frame(part(next))).await;
                    sent.map_err(|_| Status::cancelled("the user is gone"))?;
                }
                None => return outcome.await.map_err(thread_lost_error)?,
            },
            // Cancel safe: a closed channel stays closed. Dropping the queue stops the thread.
            () = tunnel.sender.closed() => return Err(Status::cancelled("the user is gone")),
        }
    }
}

async fn upload(
    tunnel: &mut Tunnel,
    (root, identity, users): (OwnedFd, Identity, Option<IdRange>),
    start: CopyStart,
) -> Result<(), Status> {
    let (sender, mut parts) = mpsc::channel::<Part>(FRAME_QUEUE);
    let policy = if start.fresh { UnpackPolicy::new_files() } else { UnpackPolicy::into_container() };
    let outcome = spawn_as_user(identity, move || {
        let mut unpack = Unpacker::begin(&PathRoot::Container(root), &start.path, &start.name, policy)?;
        while let Some(part) = parts.blocking_recv() {
            // `process` may return the name of a file that the sender left out. It is ignored here, because the sender
            // has reported it to the user.
            unpack.process(owner_to_node(users, part))?;
        }
        unpack.finish().map(|()| true)
    })?;
    receive(tunnel, sender, outcome).await
}

/// Passes the user's parts to the thread that writes them, and responds with its `outcome`: whether it has accepted
/// them.
pub(super) async fn receive(
    tunnel: &mut Tunnel,
    sender: mpsc::Sender<Part>,
    mut outcome: oneshot::Receiver<Result<bool, Status>>,
) -> Result<(), Status> {
    loop {
        tokio::select! {
            // Cancel safe: a oneshot channel keeps its value. If the copying thread exits before the user has sent
            // everything, it has failed or needs no files.
            ended = &mut outcome => return tunnel.send(part(Part::Done(ended.map_err(thread_lost_error)??))).await,
            // Cancel safe: `message` keeps a partly read frame.
            message = tunnel.incoming.message() => {
                let disconnected = || Status::cancelled("the copy was broken off");
                let Some(Frame::Copy(copy)) = message.ok().flatten().ok_or_else(disconnected)?.frame else {
                    return Err(disconnected());
                };
                let bytes = copy.encoded_len();
                let Some(part) = copy.frame else { continue };
                let complete = matches!(part, Part::Complete(_));
                // An error means that the thread has exited. Its result gives the reason.
                let sent = sender.send(part).await;
                if complete || sent.is_err() {
                    break;
                }
                tunnel.taken(bytes).await?;
            }
        }
    }

    drop(sender);
    let is_taken = outcome.await.map_err(thread_lost_error)??;
    tunnel.send(part(Part::Done(is_taken))).await
}
