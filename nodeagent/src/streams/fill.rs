//! Receives the upload of a volume's initial content, for a pod that is waiting for the volume to be filled. The files
//! arrive on a tunnel, the gRPC stream to the API server for this request. The response `Done(false)` means that the
//! volume is already populated, and may arrive before the user has sent everything.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use minipod_proto::fill::{ANNOTATION, AWAITS_UPLOAD, FillSource};
use minipod_proto::v1::Pod;
use minipod_proto::v1::copy_frame::Frame as Part;
use minipod_transfer::{PathRoot, UnpackPolicy, Unpacker};
use tokio::sync::{mpsc, oneshot};
use tonic::Status;

use super::copy::{owner_to_node, receive};
use super::tunnel::{FRAME_QUEUE, Tunnel};
use crate::manifest::Uid;
use crate::pod::host::PodHost;
use crate::volumes::fill::empty::EmptyVolume;
use crate::volumes::fill::image::stored_id;
use crate::volumes::fill::{has_run, volumes_to_fill};
use crate::volumes::{fs_group, is_in_memory};

/// The agent writes these files as root. A set-uid bit would give the user more privileges than a copy into a container
/// does.
const POLICY: UnpackPolicy = UnpackPolicy { owners: true, bits: 0o1777, outside_links: true };

pub(super) async fn upload(
    tunnel: &mut Tunnel,
    host: &Arc<PodHost>,
    (uid, pod): (&Uid, &Pod),
    name: &str,
) -> Result<(), Status> {
    let Some(volume) = volumes_to_fill(pod, FillSource::Upload).into_iter().find(|volume| volume.name == name) else {
        return Err(Status::invalid_argument(format!("volume {name:?}: the pod's {ANNOTATION} has no Upload for it")));
    };
    let paths = host.paths.pod(uid);
    let is_late = has_run(pod);
    let users = host.security.users_of(uid).filter(|_| is_in_memory(volume));
    let group = fs_group(pod).map(|group| stored_id(users, group));
    let (sender, mut parts) = mpsc::channel::<Part>(FRAME_QUEUE);
    let dir = paths.volume(name);
    let stop = Arc::new(AtomicBool::new(false));
    let mut fill = {
        let stop = Arc::clone(&stop);
        move || {
            let Some(empty) = EmptyVolume::open(&dir, group, &stop)? else { return Ok(false) };
            empty.fill(|new| {
                let root = PathRoot::Container(new.try_clone()?.into());
                let mut unpack = Unpacker::begin(&root, b"/", b"", POLICY).map_err(io::Error::other)?;
                while let Some(part) = parts.blocking_recv() {
                    unpack.process(owner_to_node(users, part)).map_err(io::Error::other)?;
                }
                unpack.finish().map_err(io::Error::other)
            })
        }
    };

    let ending = host.states.ending(uid);
    let (host, name, (report, outcome)) = (Arc::clone(host), name.to_owned(), oneshot::channel());
    tokio::task::spawn_blocking(move || {
        let failed = |error: io::Error| {
            Status::failed_precondition(format!("fill volume {name:?}: {}", crate::report::chain(&error)))
        };
        let filled = if is_late {
            Ok(false)
        } else if paths.upload_ready_marker().exists() {
            fill().map_err(failed).inspect(|_| host.notify_volume_filled())
        } else {
            Err(Status::unavailable(format!("the pod has no volumes yet: wait until it shows {AWAITS_UPLOAD}")))
        };

        // An error means that the caller has stopped waiting.
        let _ = report.send(filled);
    });

    let received = tokio::select! {
        // If the other branch wins, the upload is abandoned: the thread discards the files when its queue closes.
        received = receive(tunnel, sender, outcome) => received,
        // The volume may go to another pod or node now, so it must not stay locked, open and written to.
        () = ending => Err(Status::failed_precondition("the pod is ending: send the files to its successor")),
    };
    stop.store(true, Ordering::Relaxed);
    received
}
