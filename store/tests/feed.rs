//! Tests the feed, through which an API server follows its embedded datastore.

use crate::common::{FakeReplica, TEST_TIMEOUT};
use etcd_client::proto::{PbCompactionRequest, PbDeleteRequest, PbPutRequest};
use minipod_store::etcd_error::EtcdError;
use minipod_store::etcdapi::feed::{Feed, FeedBatch};
use minipod_store::etcdapi::{EtcdApi, EtcdApiConfig};
use minipod_store::machine::{Machine, Replicator};
use minipod_store::state::{CommandKind, SharedState, request_command};
use minipod_store::wire::Range;
use prost::Message;
use std::sync::Arc;
use std::time::Duration;

struct Member {
    replica: FakeReplica,
    shared: Arc<SharedState>,
    api: Arc<EtcdApi<FakeReplica>>,
}

impl Member {
    fn start() -> Member {
        let replica = FakeReplica::default();
        let shared = replica.machine(|machine| machine.shared());
        let api = EtcdApi::new(replica.clone(), Arc::clone(&shared), EtcdApiConfig::default()).unwrap();
        Member { replica, shared, api }
    }

    async fn apply(&self, kind: CommandKind, request: impl Message) -> i64 {
        let outcome = self.replica.propose(request_command(kind, &request.encode_to_vec())).await.unwrap();
        outcome.result.unwrap();
        outcome.revision
    }

    async fn put(&self, key: &str) -> i64 {
        self.apply(CommandKind::Put, PbPutRequest { key: key.into(), value: vec![7; 100], ..Default::default() }).await
    }

    async fn compact(&self, revision: i64) {
        self.apply(CommandKind::Compact, PbCompactionRequest { revision, physical: false }).await;
    }
}

async fn next(feed: &mut Feed<FakeReplica>) -> Result<FeedBatch, EtcdError> {
    tokio::time::timeout(TEST_TIMEOUT, feed.next()).await.expect("a response in time")
}

#[tokio::test]
async fn a_waiting_feed_gets_the_bytes_of_the_datastore_itself() {
    let member = Member::start();
    let mut feed = member.api.feed(2).unwrap();
    let (batch, revision) = tokio::join!(biased; next(&mut feed), member.put("a"));
    let batch = batch.unwrap();

    let stored = member.shared.range(&Range { key: b"a", ..Range::default() }).unwrap();
    assert_eq!((batch.revision, &batch.versions), (revision, &stored.versions));
    assert_eq!(batch.versions[0].shared_value().unwrap().as_ptr(), stored.versions[0].kv().value.as_ptr());
}

#[tokio::test]
async fn a_feed_delivers_whole_revisions_without_gaps_despite_a_compaction() {
    let member = Member::start();
    let mut feed = member.api.feed(2).unwrap();
    for number in 0..700 {
        member.put(&format!("k{number}")).await;
    }
    let all = PbDeleteRequest { key: "k".into(), range_end: "l".into(), prev_kv: false };
    let deleted = member.apply(CommandKind::DeleteRange, all).await;
    let last = member.put("z").await;
    member.compact(last).await;
    assert_eq!(member.api.feed(deleted).err(), Some(EtcdError::Compacted));

    let mut batches = Vec::new();
    for _ in 0..3 {
        // This lets the watch thread free what it may.
        tokio::time::sleep(Duration::from_millis(50)).await;
        let batch = next(&mut feed).await.unwrap();
        batches.push((batch.versions.len(), batch.revision));
    }
    assert_eq!(batches, [(512, 513), (188 + 700, deleted), (1, last)]);

    let swept = async {
        while member.shared.read().versions() > 1 {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(TEST_TIMEOUT, swept).await.expect("the versions are freed once they are read");
}

#[tokio::test]
async fn a_feed_continues_after_a_snapshot_only_if_that_has_its_next_revision() {
    let leader = Member::start();
    for key in ["a", "a", "a"] {
        leader.put(key).await;
    }
    leader.compact(3).await;

    let follower = Member::start();
    let mut behind = follower.api.feed(2).unwrap();
    let mut current = follower.api.feed(3).unwrap();
    let snapshot = leader.replica.machine(|machine| machine.snapshot());
    follower.replica.machine(|machine| machine.restore(&mut snapshot.map(Ok))).unwrap();

    assert_eq!(next(&mut behind).await.err(), Some(EtcdError::Compacted));
    let revisions: Vec<i64> = next(&mut current).await.unwrap().versions.iter().map(|found| found.at.main).collect();
    assert_eq!(revisions, [3, 4]);
}

#[tokio::test]
async fn a_feed_ends_without_a_leader_and_when_the_server_stops() {
    let member = Member::start();
    let mut feed = member.api.feed(2).unwrap();
    member.replica.lose_leader();
    assert_eq!(next(&mut feed).await.err(), Some(EtcdError::NoLeader));
    assert_eq!(member.api.feed(2).err(), Some(EtcdError::NoLeader));

    member.api.close_streams();
    assert_eq!(next(&mut feed).await.err(), Some(EtcdError::Stopped));
}
