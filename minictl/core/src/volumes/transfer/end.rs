//! This machine's end of an import or export. [`LocalEnd::run`] blocks.

use std::io::{Read, Write};
use std::path::PathBuf;
use std::sync::atomic::AtomicU64;

use minipod_proto::v1::{VolumeTransferReady, VolumeTransferResult};

use super::local::{LocalSource, LocalTarget};
use crate::error::CliError;

pub enum LocalEnd {
    Source(LocalSource),
    Target(LocalTarget),
}

/// What this machine's end adds to the server's result.
#[cfg_attr(not(target_os = "linux"), allow(dead_code, reason = "only Linux has a local end"))]
pub enum LocalOutcome {
    /// Only the totals are set.
    Sent(VolumeTransferResult),
    /// `aside` is the new path of the data that was replaced.
    Received { is_complete: bool, aside: Option<PathBuf> },
}

/// The bytes of the tree. A total of 0 is unknown.
#[derive(Default)]
pub struct ByteCounts {
    pub done: AtomicU64,
    pub total: AtomicU64,
}

impl LocalEnd {
    pub fn run(
        &self,
        ready: &VolumeTransferReady,
        input: impl Read,
        output: impl Write,
        counts: &ByteCounts,
    ) -> Result<LocalOutcome, CliError> {
        match self {
            LocalEnd::Source(source) => source.send(ready.is_privileged, input, output, counts),
            LocalEnd::Target(target) => target.receive(&ready.origin, input, output),
        }
    }
}
