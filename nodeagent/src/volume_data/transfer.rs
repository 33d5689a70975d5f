//! Moves the files of a volume between nodes: sends them in incremental passes, and receives those passes. The finished
//! copy is *sealed*: renamed to the directory of the volume's next epoch (generation number).
//!
//! The sender only reads. So a volume with a standby copy also goes this way if its node cannot take snapshots.

use std::path::Path;
use std::sync::atomic::Ordering;

use minipod_proto::volume_work::{CopyName, Order, Report};
use minipod_tree_copy::{Filter, Pass, Sender, Totals};
use tonic::Status;

use super::channel::{OperationChannel, failed, report};
use super::copies::ClaimCopies;
use crate::volumes::failed_disk::ReadableVolume;

pub(super) fn send(claim_copies: &ClaimCopies, claim: &CopyName, link: OperationChannel) -> Result<(), Status> {
    let dir = claim_copies.existing(claim)?;
    let volume = ReadableVolume::open(&dir).map_err(failed)?;
    if claim.disk_bytes.is_some() {
        let complete = Report::Passed { sent_bytes: 0 };
        report(&link.output, &volume.complete_until_ms.map_or(complete, |time_ms| Report::OlderData { time_ms }))?;
    }

    send_passes(&volume.root, Filter::default(), &claim_copies.scratch(), link, || claim_copies.check_unused(&dir))
}

/// Sends a tree in the passes that the API server orders. `check_unused` runs before and after the last one.
pub(super) fn send_passes(
    root: &Path,
    filter: Filter,
    scratch: &Path,
    link: OperationChannel,
    check_unused: impl Fn() -> Result<(), Status>,
) -> Result<(), Status> {
    let OperationChannel { input, output, mut orders, progress, .. } = link;
    let mut sender = Sender::start(root, scratch, input, output.clone()).map_err(failed)?.with_filter(filter);

    while let Order::Pass { is_last } = orders.next().map_err(failed)? {
        let check_unused = || if is_last { check_unused() } else { Ok(()) };
        check_unused()?;
        let mut count = |totals: &Totals| progress.store(totals.bytes, Ordering::Relaxed);
        let totals = sender.pass(if is_last { Pass::Last } else { Pass::Live }, &mut count).map_err(failed)?;

        // A pod that was bound and force-deleted just before the PVC was locked against new pods may have reached this
        // node only now.
        check_unused()?;
        report(&output, &Report::Passed { sent_bytes: totals.sent_bytes })?;
        if is_last {
            break;
        }
    }

    Ok(())
}

pub(super) fn receive(claim_copies: &ClaimCopies, claim: &CopyName, link: OperationChannel) -> Result<(), Status> {
    let OperationChannel { input, output, mut orders, .. } = link;
    let partial = claim_copies.provide_partial(claim)?;

    let mut epoch = 0;
    let await_order = || orders.seal().map(|ordered| epoch = ordered);

    match minipod_tree_copy::receive(&partial, &claim_copies.scratch(), input, output.clone(), await_order) {
        Ok(()) => {
            let sealed = claim_copies.seal_partial(claim, epoch)?;
            report(&output, &Report::Sealed { path: sealed.to_string_lossy().into_owned() })
        }
        Err(error) if error.is_disk_full() => {
            // The node's own pods need the space more than a retry does.
            claim_copies.discard_partial(claim)?;
            Err(Status::resource_exhausted(crate::report::chain(&error)))
        }
        Err(error) => Err(failed(error)),
    }
}
