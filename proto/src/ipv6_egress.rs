//! The cluster setting that lets pods open IPv6 connections to the outside. Pods and Services keep their IPv4 addresses.
//!
//! The setting is an annotation, so that all API servers follow it without a restart.

use crate::{problem::Problem, v1::ObjectMeta};

/// The namespace that has the [`ANNOTATION`].
pub const NAMESPACE: &str = "kube-system";
/// Its value is an [`Ipv6Egress::name`].
pub const ANNOTATION: &str = "minipod.dev/ipv6-egress";

/// The nodes whose pods get outgoing IPv6 connections.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Ipv6Egress {
    /// The nodes that have only IPv6.
    #[default]
    Auto,
    /// All nodes that have IPv6.
    On,
    /// No node.
    Off,
}

impl Ipv6Egress {
    const ALL: [Self; 3] = [Self::Auto, Self::On, Self::Off];

    /// The value of the annotation.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Auto => "auto",
            Self::On => "on",
            Self::Off => "off",
        }
    }

    /// The setting with this [name](Self::name).
    #[must_use]
    pub fn parse(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|setting| setting.name() == name)
    }

    /// Reads the setting from a namespace. Only [`NAMESPACE`] can have one.
    ///
    /// # Errors
    /// When the annotation has an unknown value.
    pub fn of(namespace: &ObjectMeta) -> Result<Self, Problem> {
        match namespace.annotations.get(ANNOTATION) {
            Some(value) if namespace.name == NAMESPACE => Self::parse(value).ok_or_else(|| {
                Problem::found(format!("metadata.annotations[{ANNOTATION}]"), value, "want auto, on or off")
            }),
            _ => Ok(Self::default()),
        }
    }
}
