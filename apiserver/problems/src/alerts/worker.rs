//! The task for one alert target (`AlarmTarget`): a URL that receives either alerts about the cluster's problems
//! (persistent failures), or periodic heartbeats. It executes the steps that the target's [`Notifier`] decides on.

use std::{
    sync::Arc,
    time::{Duration, Instant},
};

use futures_util::future::join_all;
use minipod_apiserver_alerts::{
    AlertMessage, Moment, Notifier, NotifierInputs, NotifierStep, ProblemSnapshot, REMINDER_INTERVAL, SaveOutcome,
    TargetProblems,
};
use minipod_apiserver_kinds::set_status;
use minipod_apiserver_nodes::last_lines;
use minipod_apiserver_runtime::writes::write_unless_changed;
use minipod_apiserver_write::registry::{Registry, UpdateDecision};
use minipod_proto::{
    Kind,
    alerts::{AlarmTarget, AlarmTargetStatus, AlertFormat},
    v1::{Object, Time},
};
use tokio::sync::watch;

use super::{
    AlertsTask,
    outage_file::{OutageFile, runtime_dir},
    read_receiver,
};
use crate::{scanner::FoundProblems, visible::in_namespace};

type ProblemWatch = watch::Receiver<Option<Arc<FoundProblems>>>;

/// The target and its problems. Both are recomputed only after a change.
#[derive(Default)]
struct TargetView {
    target: AlarmTarget,
    revision: i64,
    /// `None` for a heartbeat target, which must not keep the problem scanner running.
    list: Option<ProblemWatch>,
    found: Option<Arc<FoundProblems>>,
    findings: TargetProblems,
}

impl TargetView {
    /// Updates the target. `None` if this server cannot parse it.
    fn set_target(&mut self, task: &AlertsTask, object: &Object, revision: i64) -> Option<()> {
        (self.target, self.revision) = (AlarmTarget::read(object)?, revision);
        let wants_list = self.target.spec.format != AlertFormat::Heartbeat;
        self.list = wants_list.then(|| self.list.take().unwrap_or_else(|| task.problems.subscribe()));
        (self.found, self.findings) = Default::default();
        Some(())
    }

    fn follow_list(&mut self) {
        let found = self.list.as_mut().and_then(|list| list.borrow_and_update().clone());
        if found.as_ref().map(Arc::as_ptr) != self.found.as_ref().map(Arc::as_ptr) {
            self.findings = found.as_ref().map_or_else(TargetProblems::default, |found| {
                let problems = &found.problems[..];
                let unconfirmed = &found.unconfirmed[..];
                let is_certain = found.is_certain();
                TargetProblems::new(&self.target, ProblemSnapshot { problems, unconfirmed, is_certain, in_namespace })
                    .with_silences_of(&found.pending)
                    .with_notices(&self.target, &found.notices)
            });
            self.found = found;
        }
    }

    /// Waits for a change of the list or of any target, but at most for `time`.
    async fn wait(&mut self, time: Duration, targets: &mut watch::Receiver<()>) {
        let list = async { self.list.as_mut()?.changed().await.ok() };
        // All arms are cancel safe.
        tokio::select! {
            () = tokio::time::sleep(time) => {}
            Ok(()) = targets.changed() => {}
            Some(()) = list => {}
        }
    }
}

/// Serves the target with this name and uid until it is deleted. `targets` signals changes to any target.
pub(super) async fn run(task: Arc<AlertsTask>, name: String, uid: String, mut targets: watch::Receiver<()>) {
    let AlertsTask { registry, identity, grace, .. } = &*task;
    let cache = &registry.cache;
    let started = Instant::now();
    let now = || Moment { running: started.elapsed(), wall: Time::from_unix(registry.now().seconds, 0) };

    // The address of the plaintext port is loopback on every server.
    let address = if identity.secure.is_empty() { &identity.address } else { &identity.secure };
    let mut view = TargetView::default();
    let mut cached_courier = None;
    let mut logged = String::new();
    let mut outage = OutageFile::read(&[runtime_dir(), task.dir.clone()], &uid).await;

    while let Some(entry) = cache.get(Kind::AlarmTarget, &name).filter(|entry| entry.object.meta().uid == uid) {
        if entry.revision != view.revision && view.set_target(&task, &entry.object, entry.revision).is_none() {
            tracing::warn!(alarmtarget = name, "this API server cannot read the target, and sends nothing to it");
            let _ = targets.changed().await;
            continue;
        }

        view.follow_list();
        let target = &view.target;
        let courier = cached_courier.get_or_insert_with(|| {
            Notifier::new(&identity.id, address, *grace, target, now())
                .with_reminder_interval(task.time_scale.shorten(REMINDER_INTERVAL))
                .with_outage(outage.alarms.clone())
        });
        outage.keep(courier.outage()).await;

        let receiver = read_receiver(cache, &target.spec.secret_name);
        let disk_failure = cache.disk_failure();
        let summaries = cache.replicas();
        let age_of = |id: &str| summaries.get(id).map(|seen| seen.at.elapsed());
        let step = courier.next(&NotifierInputs {
            now: now(),
            target,
            findings: &view.findings,
            secret: receiver.as_ref().map(|(_, revision)| *revision).map_err(String::as_str),
            lacks_store: cache.unhealthy_reason().is_some(),
            disk_failure,
            is_store_full: registry.space.unhealthy_reason().is_some(),
            sender_heartbeat_age: age_of(&target.status.sender),
            own_heartbeat_age: age_of(&identity.id),
        });

        match (step, receiver) {
            (NotifierStep::Wait(time), _) => view.wait(time, &mut targets).await,
            (NotifierStep::Save(status), _) => {
                let outcome = save(registry, target, &status, courier).await;
                courier.saved(outcome, now());
            }
            (NotifierStep::Send(message), Ok((receiver, _))) => {
                let failure = receiver.send(with_logs(&task, message).await.request()).await.failure;
                let reason = failure.as_ref().map_or("", |failure| failure.reason.as_str());
                if reason != logged && !reason.is_empty() {
                    tracing::warn!(alarmtarget = name, reason, "a target takes no alerts");
                }
                reason.clone_into(&mut logged);
                courier.delivered(failure.as_ref(), now());
            }
            // The Secret was just deleted. The next step records that.
            (NotifierStep::Send(_), Err(_)) => {}
        }
    }

    outage.keep(&[]).await;
}

async fn save(
    registry: &Registry,
    target: &AlarmTarget,
    status: &AlarmTargetStatus,
    courier: &Notifier,
) -> SaveOutcome {
    let Ok(entry) = registry.read(Kind::AlarmTarget, &target.metadata.name).await else {
        return SaveOutcome::Unreachable;
    };
    let Some(mut object) = entry.map(|entry| entry.object.into_object()) else { return SaveOutcome::Overtaken };
    let is_ours =
        |stored: &AlarmTarget| stored.metadata.uid == target.metadata.uid && courier.may_replace(&stored.status);
    let Some(stored) = AlarmTarget::read(&object).filter(is_ours) else { return SaveOutcome::Overtaken };
    if stored.status == *status {
        return SaveOutcome::Stored;
    }
    if let Some(document) = object.as_document_mut() {
        set_status(document, serde_json::json!(status));
    }

    match write_unless_changed(registry, object, UpdateDecision::put).await {
        Ok(true) => SaveOutcome::Stored,
        Ok(false) => SaveOutcome::Overtaken,
        Err(error) => {
            tracing::debug!(alarmtarget = target.metadata.name, %error, "the alerts are not stored");
            SaveOutcome::Unwritten
        }
    }
}

/// Fetches logs from the nodes concurrently. An unresponsive node delays the alert by a few seconds, and its log is
/// omitted.
async fn with_logs(task: &AlertsTask, mut message: AlertMessage) -> AlertMessage {
    let wanted = std::mem::take(&mut message.wanted_logs);
    let asked =
        wanted.iter().map(|(_, log)| last_lines::of_node(&task.registry, &task.tunnels, &log.pod, &log.container));
    for ((alert, _), lines) in wanted.iter().zip(join_all(asked).await) {
        message.add_log(alert, &lines);
    }
    message
}
