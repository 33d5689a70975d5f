//! The Kubernetes release whose API minipod serves. The build script of minipod-kube-schema reads this file too, and
//! checks that it has the definitions of that release.

/// The minor version: the API is that of Kubernetes 1.`MINOR`.
pub const MINOR: u32 = 36;
