//! Moves a volume that is a plain directory between nodes: sends it in incremental passes, and receives those passes.
//! The finished copy is *sealed*: renamed to the directory of the volume's next epoch (generation number).

use std::io;
use std::path::PathBuf;
use std::sync::atomic::Ordering;

use minipod_fs::file_error;
use minipod_proto::claim_work::{CopyName, Order, Report};
use minipod_tree_copy::{Pass, Sender, Totals};
use tonic::Status;

use super::channel::{OperationChannel, failed, report};
use super::copies::{ClaimCopies, rename_new};

pub(super) fn send(claim_copies: &ClaimCopies, claim: &CopyName, link: OperationChannel) -> Result<(), Status> {
    let OperationChannel { input, output, mut orders, progress, .. } = link;
    let dir = claim_copies.existing(claim)?;
    let mut sender = Sender::start(&dir, &claim_copies.scratch(), input, output.clone()).map_err(failed)?;
    while let Order::Pass { is_last } = orders.next().map_err(failed)? {
        let check_unused = || if is_last { claim_copies.check_unused(&dir) } else { Ok(()) };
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
    let partial = claim_copies.partial(claim)?;
    std::fs::create_dir_all(&partial).map_err(file_error("create", &partial)).map_err(failed)?;
    let mut sealed = PathBuf::new();
    let seal = || {
        sealed = claim_copies.directory(&claim.at(orders.seal()?)).map_err(io::Error::other)?;
        rename_new(&partial, &sealed).map_err(|error| error.source)
    };

    match minipod_tree_copy::receive(&partial, &claim_copies.scratch(), input, output.clone(), seal) {
        Ok(()) => report(&output, &Report::Sealed { path: sealed.to_string_lossy().into_owned() }),
        Err(error) if error.is_disk_full() => {
            // The node's own pods need the space more than a retry does.
            crate::volumes::claims::discard(&partial).map_err(failed)?;
            Err(Status::resource_exhausted(crate::report::chain(&error)))
        }
        Err(error) => Err(failed(error)),
    }
}
