//! The built-in admission steps that read other objects. Kubernetes calls them admission plugins. [`crate::chain`]
//! defines their order. User-defined webhooks and policies are in [`crate::extensions`].

pub mod addresses;
pub(crate) mod claim_placement;
pub mod editors;
pub mod escalation;
pub mod exposure;
pub mod ingress;
pub mod ingress_class;
pub mod levels;
pub mod limit_range;
pub mod pod_additions;
pub mod pod_security;
pub mod priority;
pub(crate) mod publishing;
pub mod quota;
pub(crate) mod resize;
pub mod runtime_class;
pub mod service_account;
pub mod service_links;
pub mod sidecars;
pub(crate) mod signers;
pub(crate) mod silences;
pub mod storage_class;
