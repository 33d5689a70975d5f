//! Sends alerts about the cluster's problems (persistent failures), and heartbeats to external monitors.
//! `minipod_apiserver_alerts` has the logic; this module does the I/O.
//!
//! Each alert target (`AlarmTarget`) has its own task, so a hung receiver does not delay the others.

mod outage_file;
mod test_alert;
mod worker;

use std::{collections::HashSet, path::PathBuf, sync::Arc, time::Duration};

use minipod_apiserver_alerts::Receiver;
use minipod_apiserver_cache::Cache;
use minipod_apiserver_problem_rules::TimeScale;
use minipod_apiserver_tunnels::{Tunnels, sessions::Identity};
use minipod_apiserver_write::registry::Registry;
use minipod_proto::{Kind, data_kinds::SECRETS_NAMESPACE, v1::object};
use tokio::{sync::watch, task::JoinSet};

pub(crate) use self::test_alert::send_test_alert;
use crate::ProblemFinder;

/// The state that the tasks of all targets share. `tunnels` fetches pod logs from the nodes.
pub(crate) struct AlertsTask {
    pub registry: Arc<Registry>,
    pub tunnels: Arc<Tunnels>,
    pub problems: Arc<ProblemFinder>,
    pub identity: Identity,
    /// Another server takes over a target when the sending server has been unreachable for this long.
    pub grace: Duration,
    /// Shortens the interval between reminders in tests.
    pub time_scale: TimeScale,
    /// A local directory that this server has with either datastore backend; empty if it has none.
    pub dir: PathBuf,
}

impl AlertsTask {
    /// Starts a task for each target. It stops when the target is deleted or this future is dropped.
    pub async fn run(self: Arc<Self>) {
        let cache = &self.registry.cache;
        let change_listener = cache.follow(|kind, _| kind == Kind::AlarmTarget);

        // A cache that has not synced yet may contain deleted targets.
        cache.wait_past_revision(0).await;
        let changed = watch::Sender::new(());
        let mut started = HashSet::new();
        let mut workers = JoinSet::new();

        loop {
            change_listener.next().await;
            while workers.try_join_next().is_some() {}
            let mut present = HashSet::new();
            for entry in cache.all(Kind::AlarmTarget) {
                let uid = entry.object.meta().uid.clone();
                if !started.contains(&uid) {
                    workers.spawn(worker::run(Arc::clone(&self), entry.key.clone(), uid.clone(), changed.subscribe()));
                }
                present.insert(uid);
            }

            started = present;
            changed.send_replace(());
        }
    }
}

/// Reads a target's Secret and its revision. Error messages never contain the Secret's values.
fn read_receiver(cache: &Cache, secret_name: &str) -> Result<(Receiver, i64), String> {
    let key = format!("{SECRETS_NAMESPACE}/{secret_name}");
    let entry = cache.get(Kind::Secret, &key);
    let Some((Some(object::Kind::Secret(secret)), revision)) =
        entry.as_ref().map(|entry| (&entry.object.kind, entry.revision))
    else {
        return Err(format!("the Secret {key} is missing, or the API server lacks its key"));
    };

    let value = |name: &str| secret.data.get(name).map(|value| String::from_utf8_lossy(value).into_owned());
    let receiver = Receiver::read(|name| value(name).unwrap_or_default());
    receiver.map(|receiver| (receiver, revision)).map_err(|fault| format!("the Secret {key} is wrong: {fault}"))
}
