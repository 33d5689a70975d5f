//! The stages in which a cluster turns WireGuard encryption on or off, and a node's encryption status.

use minipod_proto::v1::{EncryptionStage, NodePath};
use serde::{Deserialize, Serialize};

use super::PublicKey;

/// A step between an unencrypted and an encrypted pod network. Nodes in adjacent stages can reach each other.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Stage {
    /// The node sends and accepts unencrypted packets.
    #[default]
    Off,
    /// The node sends unencrypted packets, and accepts encrypted ones too.
    Prepared,
    /// The node sends encrypted packets, and accepts unencrypted ones too.
    Sending,
    /// The node sends and accepts only encrypted packets.
    On,
}

impl Stage {
    /// `None` if the API server has not sent a stage.
    #[must_use]
    pub fn from_api(stage: EncryptionStage) -> Option<Self> {
        match stage {
            EncryptionStage::Unspecified => None,
            EncryptionStage::Off => Some(Self::Off),
            EncryptionStage::Prepared => Some(Self::Prepared),
            EncryptionStage::Sending => Some(Self::Sending),
            EncryptionStage::On => Some(Self::On),
        }
    }
}

impl From<Stage> for EncryptionStage {
    fn from(stage: Stage) -> Self {
        match stage {
            Stage::Off => Self::Off,
            Stage::Prepared => Self::Prepared,
            Stage::Sending => Self::Sending,
            Stage::On => Self::On,
        }
    }
}

/// A node's encryption status, and the state of its paths to other nodes.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct EncryptionReport {
    /// The cluster's stage, as last received from an API server.
    pub wanted: Stage,
    /// The stage that the node has reached. It is [`Stage::Off`] while there is a problem.
    pub stage: Stage,
    /// Why the node has not reached `wanted`, and how to fix that. From [`Stage::Sending`] on, such a node drops the
    /// packets for other nodes.
    pub problem: Option<String>,
    /// "kernel" or "wireguard-go". Empty without a WireGuard device.
    pub implementation: &'static str,
    /// How often this agent has replaced a `wireguard-go` that did not respond.
    pub replacements: u64,
    /// The key that the node encrypts with. `None` until it has needed one.
    pub key: Option<PublicKey>,
    /// All paths that are broken, still being probed, relayed or MTU-limited, in that order. In [`Stage::Off`] these
    /// are unencrypted paths, and otherwise those of WireGuard.
    pub paths: Vec<NodePath>,
}
