//! What an API server of the previous release, 0.1.3, needs from this one, during an upgrade.

use prost::Message;

use crate::ReplicaSummary;

/// The fields of a [`ReplicaSummary`] without which the previous release turns features off for the whole cluster.
#[derive(Message)]
struct Capabilities {
    #[prost(bool, tag = "20")]
    knows_additions: bool,
    #[prost(bool, tag = "21")]
    knows_encryption: bool,
    #[prost(bool, tag = "33")]
    knows_idle_standby: bool,
    #[prost(bool, tag = "40")]
    knows_publishing: bool,
}

impl ReplicaSummary {
    /// The value of the summary's datastore key.
    #[must_use]
    pub fn to_stored(&self) -> Vec<u8> {
        let capabilities = Capabilities {
            knows_additions: true,
            knows_encryption: true,
            knows_idle_standby: true,
            knows_publishing: true,
        };

        // Concatenated protobuf messages decode as one.
        [self.encode_to_vec(), capabilities.encode_to_vec()].concat()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_releases_read_a_stored_summary() {
        let summary = ReplicaSummary { address: "a".into(), written_ms: 7, ..ReplicaSummary::default() };
        let stored = summary.to_stored();

        let read = Capabilities::decode(stored.as_slice()).expect("the flags");
        assert!(read.knows_additions && read.knows_encryption && read.knows_idle_standby && read.knows_publishing);
        assert_eq!(ReplicaSummary::decode(stored.as_slice()), Ok(summary));
    }
}
