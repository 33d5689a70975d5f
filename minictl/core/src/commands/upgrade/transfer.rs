//! Sends a release's archive to the machines, over the connections that their daemons have to the API servers.

use futures_util::{StreamExt, TryStreamExt};
use minipod_client::Client;
use minipod_proto::v1::ReleaseChunk;
use minipod_proto::v1::machine_request::Action;

use super::plan::Wave;
use super::source::Release;
use super::survey::Machine;
use crate::console::print_progress;
use crate::error::CliError;
use crate::view::text;

/// Well below the limit for a request, and sent within a call's timeout even at 50 kbit/s.
const CHUNK_BYTES: usize = 1 << 20;
/// The uploads share minictl's uplink, so more at a time gain nothing.
const MAX_UPLOADS: usize = 4;

/// Whether the machine lacks this release. It may have another build with the same version.
pub(super) fn is_needed(machine: &Machine, release: &Release) -> bool {
    let version = release.version().as_str();
    let checksum = release.checksums.archive_checksum(&machine.status.architecture);
    let is_unpacked = machine
        .status
        .releases
        .iter()
        .any(|unpacked| unpacked.version == version && Some(&*unpacked.checksum) == checksum);

    !is_unpacked && machine.status.current != version
}

/// Returns once every machine has verified and unpacked the release.
pub(super) async fn send(client: &Client, release: &Release, waves: &[Wave]) -> Result<(), CliError> {
    let machines = waves.iter().flatten().map(|switch| &switch.machine).filter(|machine| is_needed(machine, release));
    let uploads = futures_util::stream::iter(machines).map(|machine| upload(client, release, machine));

    uploads.buffer_unordered(MAX_UPLOADS).try_collect().await.map_err(|error: CliError| {
        CliError::failed(error.message_with_causes(), "no machine has switched; run the command again to continue")
    })
}

async fn upload(client: &Client, release: &Release, machine: &Machine) -> Result<(), CliError> {
    let archive = release.archive(&machine.status.architecture);
    let name = text::line(&machine.name);
    print_progress!("{name}: sending {} MB", archive.len() / 1_000_000);

    for offset in (0..archive.len()).step_by(CHUNK_BYTES) {
        let chunk = ReleaseChunk {
            signed: Some(release.signed.clone()),
            offset: offset as u64,
            data: archive.slice(offset..archive.len().min(offset + CHUNK_BYTES)),
            total_bytes: archive.len() as u64,
        };
        machine.call(client, &Action::Chunk(chunk)).await?;
    }

    print_progress!("{name}: has verified and unpacked {}", release.version());
    Ok(())
}
