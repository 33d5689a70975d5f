//! Finds the directories that claims have got after the snapshot from which the store was restored. Any node may have
//! one, so the API server asks each node once in each session.

use std::{collections::HashMap, sync::Arc, time::Duration};

use futures_util::{StreamExt, stream};
use minipod_apiserver_cache::{Cache, Filter, entry::CachedObject};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::sessions::Sessions;
use minipod_apiserver_write::registry::Verdict;
use minipod_proto::{Kind, Resource, claim_data::split_copy_id};

use super::{CONCURRENT_CHECKS, Checker, NodeFacts, decide::with_newer_copy};

const CLAIM: Kind = Kind::PersistentVolumeClaim;
/// Pause between two looks at this server's list of sessions.
const PAUSE: Duration = Duration::from_secs(2);

pub async fn run(checker: &Checker, sessions: &Sessions) {
    let cache = &checker.registry.cache;
    // The revision of the session in which each node has answered.
    let mut answered: HashMap<String, i64> = HashMap::new();
    loop {
        tokio::time::sleep(PAUSE).await;
        until_claim_exists(cache).await;
        let open =
            sessions.nodes().into_iter().filter_map(|node| cache.session_of(&node).map(|it| (node, it.revision)));
        let (known, new): (HashMap<_, _>, _) = open.partition(|(node, revision)| answered.get(node) == Some(revision));
        answered = known;
        if new.is_empty() {
            continue;
        }
        let by_uid = &cache.all(CLAIM).into_iter().map(|entry| (entry.outline.uid.to_string(), entry)).collect();
        let searches = stream::iter(new)
            .map(|(node, revision)| async move { (search(checker, &node, by_uid).await, node, revision) });
        let mut searches = searches.buffer_unordered(CONCURRENT_CHECKS);
        while let Some((outcome, node, revision)) = searches.next().await {
            match outcome {
                Ok(()) => drop(answered.insert(node, revision)),
                Err(error) => tracing::debug!(node, %error, "a node is asked again for newer copies of claims"),
            }
        }
    }
}

async fn until_claim_exists(cache: &Arc<Cache>) {
    if cache.count(CLAIM) == 0
        && let Ok(filter) = Filter::everything(CLAIM)
        && let Ok(mut changes) = cache.subscribe(CLAIM, filter, 0)
    {
        while cache.count(CLAIM) == 0 && changes.next().await.is_ok() {}
    }
}

/// The claims in `by_uid` may be stale. They only select the directories, and the write decides again.
async fn search(checker: &Checker, node: &str, by_uid: &HashMap<String, Arc<CachedObject>>) -> Result<(), ApiError> {
    let facts = checker.registry.cache.get(Kind::Node, node).and_then(|it| it.object.as_node().map(NodeFacts::of));
    if !facts.is_some_and(|facts| facts.lists_directories) {
        return Ok(());
    }
    for (id, path) in checker.ask(node).await? {
        let (uid, epoch) = split_copy_id(&id);
        let seen = by_uid.get(uid).filter(|_| epoch > 0).and_then(|entry| entry.object.as_claim());
        let Some(seen) = seen.filter(|seen| with_newer_copy(seen, node, &id, &path).is_some()) else { continue };
        let key = seen.key();
        let mut is_written = false;
        let written = checker.registry.modify_without_admission(CLAIM, &key, |stored| {
            let next = stored.as_claim().and_then(|claim| with_newer_copy(claim, node, &id, &path));
            is_written = next.is_some();
            Ok(next.map_or(Verdict::Keep, Verdict::put))
        });
        written.await?;
        if is_written {
            let message = format!(
                "node {node} has newer data of this claim in {path}, from a move, promotion or restore that the \
                 restored store does not know. No pod gets it. Copy the files that you need, and then: minictl volume \
                 discard {} -n {}",
                seen.name(),
                seen.namespace()
            );
            checker.recorder.of_controlled(CLAIM, seen.meta(), ("Warning", "NewerCopyFound", message));
        }
    }
    Ok(())
}
