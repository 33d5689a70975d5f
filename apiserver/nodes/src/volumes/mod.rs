//! The logic behind the `NodeVolumes` gRPC service. Nodes cannot read PersistentVolumes or CSI Secrets directly: they
//! get only those for their own pods' volumes.

pub mod describe;
pub mod drivers;
pub mod expansion;
#[cfg(test)]
mod tests;
