//! Takes the place of `local.rs` outside of Linux, where `minipod-tree-copy` cannot walk or write a tree. Its types
//! have no values, so a transfer with a local path fails before it calls the API server.

use std::io::{Read, Write};
use std::path::Path;

use minipod_proto::v1::VolumeTransferStart;

use super::end::{ByteCounts, LocalOutcome};
use crate::error::CliError;

pub enum LocalSource {}

pub enum LocalTarget {}

impl LocalSource {
    pub fn import(path: &Path, _: &VolumeTransferStart) -> Result<LocalSource, CliError> {
        Err(needs_linux(path))
    }

    pub fn entry(path: &Path, _: &VolumeTransferStart) -> Result<LocalSource, CliError> {
        Err(needs_linux(path))
    }

    pub fn file_name(&self) -> Option<&str> {
        match *self {}
    }

    pub fn origin(&self) -> String {
        match *self {}
    }

    pub fn send(&self, _: bool, _: impl Read, _: impl Write, _: &ByteCounts) -> Result<LocalOutcome, CliError> {
        match *self {}
    }
}

impl LocalTarget {
    pub fn new(path: &Path, _: bool) -> Result<LocalTarget, CliError> {
        Err(needs_linux(path))
    }

    pub fn receive(&self, _: &str, _: impl Read, _: impl Write) -> Result<LocalOutcome, CliError> {
        match *self {}
    }
}

fn needs_linux(path: &Path) -> CliError {
    CliError::failed(
        format!("{}: copying between a volume and a path of this machine needs Linux", path.display()),
        "run the command on a Linux machine, or copy the files to or from a pod with minictl cp",
    )
}
