//! Tests the rate limit on Raft probes: how often a leader resends the same entries to a follower that is catching up.

use crate::sim::machine::HashChain;
use crate::support::disk::SimDisk;
use bytes::Bytes;
use minipod_store::disk::Disk;
use minipod_store::machine::Member;
use minipod_store::replica::{BootMode, Core, OutputSink, ReplicaReply, Settings};
use minipod_store::wal::Identity;
use raft::eraftpb::{Message, MessageType};
use std::path::Path;
use std::sync::Arc;

const LEADER: u64 = 1;
const VOTER: u64 = 2;
const LATE_FOLLOWER: u64 = 3;
/// A new cluster begins in term 1, so its first leader has term 2.
const TERM: u64 = 2;

#[derive(Default)]
struct Sent(Vec<Message>);

impl OutputSink<u64> for Sent {
    fn send(&mut self, messages: Vec<Message>) {
        self.0.extend(messages);
    }
    fn respond(&mut self, _waiter: u64, _reply: ReplicaReply) {}
}

fn message(kind: MessageType, from: u64) -> Message {
    Message { msg_type: kind as i32, from, to: LEADER, term: TERM, ..Message::default() }
}

/// The leader of three members, with one command that no follower has acknowledged.
fn leader() -> Core<HashChain, u64> {
    let disk: Arc<dyn Disk> = Arc::new(SimDisk::default());
    let settings = Settings::new(Identity { cluster_id: 5, member_id: LEADER });
    let ticks = 2 * settings.election_ticks;
    let members = [LEADER, VOTER, LATE_FOLLOWER].map(|id| Member { id, name: id.to_string(), ..Member::default() });
    let boot = BootMode::Members(members.to_vec());
    let mut core = Core::open(&disk, Path::new("/data"), settings, &boot, HashChain::default()).expect("open");
    let mut sent = Sent::default();
    for _ in 0..ticks {
        core.tick(&mut sent);
    }
    for vote in [MessageType::MsgRequestPreVoteResponse, MessageType::MsgRequestVoteResponse] {
        core.step(message(vote, VOTER));
        core.advance(&mut sent).expect("advance");
    }

    core.propose(Bytes::copy_from_slice(&1_u64.to_le_bytes()), 1);
    core.advance(&mut sent).expect("advance");
    core
}

#[test]
fn many_late_heartbeat_responses_trigger_one_probe_per_tick() {
    let mut core = leader();
    for _ in 0..3 {
        let mut sent = Sent::default();
        core.tick(&mut sent);
        for _ in 0..100 {
            core.step(message(MessageType::MsgHeartbeatResponse, LATE_FOLLOWER));
        }
        core.advance(&mut sent).expect("advance");
        let probes = sent.0.iter().filter(|it| it.to == LATE_FOLLOWER && !it.entries.is_empty());
        assert_eq!(probes.count(), 1);
    }
}
