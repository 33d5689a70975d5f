//! Writes data to a repository: splits it into chunks, and stores them with their directories. `volume` saves a volume.

pub(crate) mod chunker;
pub(crate) mod rabin;
pub(crate) mod tree_builder;
#[cfg(target_os = "linux")]
pub(crate) mod volume;
pub(crate) mod writer;

use std::sync::atomic::{AtomicBool, Ordering};

use crate::error::Error;

fn check_stop(stop: &AtomicBool) -> Result<(), Error> {
    if stop.load(Ordering::Relaxed) { Err(Error::new("the backup was stopped")) } else { Ok(()) }
}
