//! Passes the cluster's release keys to this server's machine, and to the nodes that have a session with it.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex},
    time::{Duration, Instant},
};

use futures_util::StreamExt;
use minipod_apiserver_grpc::upgrades::UpgradesApi;
use minipod_apiserver_runtime::{Controller, ObjectChange, TaskOutcome, TaskQueue};
use minipod_apiserver_storage::error::ApiError;
use minipod_apiserver_tunnels::sessions::Sessions;
use minipod_component_base::lock;
use minipod_proto::{
    Kind,
    v1::{
        ConfigMap, MachineRequest, Object, ReleaseKeys,
        machine_request::{Action, Daemon},
    },
};
use minipod_release::{KEYS_CONFIG_MAP, KEYS_NAMESPACE};

/// How often to look for new sessions, while the cluster has keys.
const CHECK_EVERY: Duration = Duration::from_secs(3);
/// A machine may have refused the keys, lost them, or been reinstalled between two checks.
const REPEAT_EVERY: Duration = Duration::from_secs(600);
const MAX_CALLS: usize = 16;

/// Reconciles all machines in a single task.
pub(crate) struct ReleaseKeyController {
    pub upgrades: UpgradesApi,
    pub sessions: Arc<Sessions>,
    pub sent: Mutex<SentKeys>,
}

/// The latest keys, and when each daemon was last given them.
#[derive(Default)]
pub(crate) struct SentKeys {
    keys: ReleaseKeys,
    times: HashMap<Daemon, Instant>,
}

impl SentKeys {
    /// The daemons among `present` that must get `keys` now. Assumes that they do.
    fn take_due(&mut self, keys: &ReleaseKeys, present: Vec<Daemon>, now: Instant) -> Vec<Daemon> {
        let mut before = std::mem::take(&mut self.times);
        before.retain(|_, time| self.keys == *keys && now < *time + REPEAT_EVERY);
        self.keys.clone_from(keys);

        self.times = present.iter().map(|daemon| (daemon.clone(), *before.get(daemon).unwrap_or(&now))).collect();
        present.into_iter().filter(|daemon| !before.contains_key(daemon)).collect()
    }
}

impl Controller for ReleaseKeyController {
    type Key = ();

    const NAME: &'static str = "release_keys";

    fn watches(kind: Kind) -> bool {
        kind == Kind::ConfigMap
    }

    fn on_change(&self, change: &ObjectChange, queue: &mut TaskQueue<()>) {
        if change.last.namespace() == KEYS_NAMESPACE {
            queue.push(());
        }
    }

    async fn reconcile(&self, (): &(), _: Option<String>) -> Result<TaskOutcome, ApiError> {
        let daemons = &self.upgrades.0;
        let stored = daemons.cache.get(Kind::ConfigMap, &format!("{KEYS_NAMESPACE}/{KEYS_CONFIG_MAP}"));
        let Some(files) = stored.and_then(|entry| Some(ConfigMap::try_from(Object::clone(&entry.object)).ok()?.data))
        else {
            return Ok(TaskOutcome::DONE);
        };

        let keys = ReleaseKeys { files };
        let present = self.sessions.nodes().into_iter().map(Daemon::Node).chain([Daemon::Server(daemons.own_name())]);
        let due = lock(&self.sent).take_due(&keys, present.collect(), Instant::now());

        let send = |daemon| {
            let request = MachineRequest { daemon: Some(daemon), action: Some(Action::Keys(keys.clone())) };
            async move {
                if let Err(error) = self.upgrades.perform(request).await {
                    tracing::debug!(%error, "a machine has not taken the release keys");
                }
            }
        };
        futures_util::stream::iter(due).for_each_concurrent(MAX_CALLS, send).await;

        Ok(TaskOutcome::again_after(CHECK_EVERY))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_go_to_new_sessions_at_once_and_to_all_when_they_change() {
        let start = Instant::now();
        let mut sent = SentKeys::default();
        let nodes = |names: &str| Vec::from_iter(names.chars().map(|name| Daemon::Node(name.into())));

        for (seconds, key, present, due) in [
            (0, "old", "a", "a"),
            (3, "old", "ab", "b"),
            (6, "old", "b", ""),
            (9, "old", "ab", "a"),
            (12, "new", "ab", "ab"),
            (611, "new", "ab", ""),
            (612, "new", "ab", "ab"),
        ] {
            let keys = ReleaseKeys { files: [(key.to_owned(), String::new())].into() };
            let now = start + Duration::from_secs(seconds);
            assert_eq!(sent.take_due(&keys, nodes(present), now), nodes(due), "at {seconds} s");
        }
    }
}
