//! Decides the answers to the calls of the service NodeVolumes. A node reads no PersistentVolume and no Secret of a
//! driver by itself: it gets only those of the volumes of its own pods.

pub mod describe;
pub mod drivers;
pub mod expansion;
#[cfg(test)]
mod tests;
