//! The PersistentVolume controllers: they execute the writes that [`plan`] computes. Every API
//! server runs them while the built-in controllers are enabled.

mod attachments;
mod binder;
mod deleted_nodes;
mod ephemeral;
mod host_claims;
pub(crate) mod plan;
mod reporter;

pub(crate) use attachments::AttachmentController;
pub(crate) use binder::VolumeBindingController;
pub(crate) use ephemeral::EphemeralClaimController;
pub(crate) use host_claims::HostClaimController;
