//! The pod worker's part of the sleep feature, which freezes idle pods (depth `Freeze`) or scales their workload to
//! zero (depth `Stop`). The worker allows sleep only while it has nothing else to do. It also delays a new pod's
//! readiness until clients that are waiting for the wake-up can connect.
//!
//! Each sync of the pod computes a `Plan`: the operations to start (`steps`), the pod status to report (`view`), and
//! the time of the worker's next sync (`wake_at_ms`, which is unrelated to waking the pod). The worker's `record` is
//! the pod state that it checkpoints to disk. A *handover* replaces one version of an injected sidecar with the next.

use std::time::{Duration, Instant};

use minipod_proto::injected_sidecars::Role;
use minipod_proto::sleep::{Depth, FAILED, MAX_WAKE_TIMEOUT_S, POD_CONDITION, PodSleep, WakeMessage};
use minipod_proto::v1::PodCondition;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::Worker;
use super::app_ports::until_listening;
use crate::api::events::Severity;
use crate::api::time;
use crate::node::sleep::{IdleState, IdleStatus, PodIgnoreList, SleepConfig};
use crate::pod::plan::Plan;
use crate::pod::plan::handover::Version;
use crate::pod::sidecar_observation::deadline_ms;

/// No client waits longer than this, so a pod that has not listened by then is ready like any other.
const LONGEST_WAIT: Duration = Duration::from_secs(MAX_WAKE_TIMEOUT_S as u64);

/// The pod's sleep state. `None` unless the pod has sleep enabled, which is rare.
#[derive(Default)]
pub(super) struct SleepTracker(Option<Box<State>>);

#[derive(Default)]
struct State {
    settings: PodSleep,
    /// Set while the node may put the pod to sleep.
    allowed: Option<(SleepConfig, watch::Receiver<IdleStatus>)>,
    /// The last idle status that the node published.
    idle_status: IdleStatus,
    /// Set from the pod's arrival until it is ready and listening, because a frozen app could not finish starting.
    start: Option<Start>,
    /// The versioned container names of the injected sidecars (`helpers` in the API), each with its role in an update:
    /// the desired version, its predecessor, or a version that is terminating.
    versions: Vec<(String, Role)>,
    /// When `versions` last changed.
    changed_ms: u64,
}

struct Start {
    began: Instant,
    /// The task that waits for the ports.
    listening: JoinSet<()>,
    is_listening: bool,
}

impl SleepTracker {
    pub(super) fn is_frozen(&self) -> bool {
        self.0.as_ref().is_some_and(|state| state.idle_status.state == IdleState::Idle(Depth::Freeze))
    }

    /// Whether clients may be waiting for the pod. In a rollout they have other pods, so the probes keep their regular
    /// schedule.
    pub(super) fn is_awaited(&self) -> bool {
        self.0.as_ref().is_some_and(|state| {
            state.settings.depth == Depth::Stop
                && state.settings.after_seconds.is_some()
                && state.start.as_ref().is_some_and(|start| start.began.elapsed() < LONGEST_WAIT)
        })
    }

    /// Waits until the pod goes to sleep, wakes or starts listening. Cancel safe.
    pub(super) async fn changed(&mut self) -> Option<()> {
        let state = self.0.as_mut()?;
        match (&mut state.start, &mut state.allowed) {
            (Some(start), _) => start.is_listening = start.listening.join_next().await.map(|_| true)?,
            (None, Some((_, idle_status))) => idle_status.changed().await.ok()?,
            (None, None) => return None,
        }

        Some(())
    }

    /// The pod's condition [`POD_CONDITION`].
    pub(super) fn condition(&self) -> Option<PodCondition> {
        let IdleStatus { state, since_wall_ms } = &self.0.as_ref()?.idle_status;
        let (status, reason, message) = match state {
            IdleState::Awake => return None,
            IdleState::Idle(depth) => ("True", depth.pod_reason(), "nobody uses the pod".to_owned()),
            IdleState::Woken(waker) => ("False", "Woken", WakeMessage { by: waker }.encode()),
            IdleState::Failed(problem) => ("False", FAILED, problem.clone()),
        };

        Some(PodCondition {
            r#type: POD_CONDITION.to_owned(),
            status: status.to_owned(),
            last_transition_time: Some(time(*since_wall_ms)),
            reason: reason.to_owned(),
            message,
            ..PodCondition::default()
        })
    }
}

impl Worker {
    /// Rereads the sleep annotation after the pod changes. `is_new` means that the pod has just arrived on this node.
    pub(super) fn update_sleep_settings(&mut self, is_new: bool) {
        let settings = match PodSleep::of(&self.pod) {
            Ok(_) if self.spec.host_network => None,
            Ok(settings) => settings,
            Err(error) => {
                self.warn("read the pod's sleep settings, so it stays awake", &error);
                None
            }
        };
        let Some(settings) = settings else {
            if self.sleep.0.take().is_some() {
                self.host.sleep.keep_awake(&self.uid.0);
            }
            return;
        };

        let state = self.sleep.0.get_or_insert_default();
        if is_new {
            state.start = Some(Start { began: Instant::now(), listening: JoinSet::new(), is_listening: false });
        }

        if state.settings.ports != settings.ports
            && let Some(start) = state.start.as_mut()
        {
            start.listening = JoinSet::new();
        }

        state.settings = settings;
    }

    /// Allows or forbids sleep. Call this in each sync of the pod, before the planned operations start: it thaws a
    /// frozen pod for them.
    pub(super) fn sync_sleep(&mut self, plan: &mut Plan, now_ms: u64) {
        if self.sleep.0.is_none() {
            return;
        }

        self.gate_readiness_on_ports(plan);
        let is_ready = plan.view.conditions.iter().any(|condition| condition.kind == "Ready" && condition.status);
        let awake_until_ms = self.awake_for_sidecars_until_ms(now_ms);
        plan.wake_at_ms = plan.wake_at_ms.into_iter().chain(awake_until_ms).min();

        let is_idle = plan.steps.is_empty() && self.observed.in_flight.is_empty() && awake_until_ms.is_none();
        let may_sleep = is_ready && is_idle && !self.is_stopping();

        let Some(state) = &mut self.sleep.0 else { return };
        let after_seconds = if may_sleep && state.start.is_none() { state.settings.after_seconds } else { None };
        let config = after_seconds.and_then(|after_s| {
            let after = Duration::from_secs(after_s.into());
            let ignored = PodIgnoreList::of(&state.settings.ignored, &self.pod);
            Some(SleepConfig { address: self.record.pod_ip.parse().ok()?, after, depth: state.settings.depth, ignored })
        });

        // If the configuration has changed, withdraw the permission that was given for the old one.
        if state.allowed.take_if(|(allowed, _)| Some(&*allowed) != config.as_ref()).is_some() {
            self.host.sleep.keep_awake(&self.uid.0);
        }

        if state.allowed.is_none()
            && let Some(config) = config
        {
            state.allowed = Some((config.clone(), self.host.sleep.allow(&self.uid.0, config)));
        }

        let idle_status =
            state.allowed.as_mut().map(|(_, idle_status)| idle_status.borrow_and_update().clone()).unwrap_or_default();
        if std::mem::replace(&mut state.idle_status, idle_status.clone()) != idle_status
            && let IdleState::Failed(problem) = idle_status.state
        {
            self.pod_event(Severity::Warning, FAILED, problem);
        }
    }

    /// The time until which the pod stays awake because an injected sidecar is being updated, or monitored after an
    /// update. A version that never becomes ready keeps the pod awake only until its rollout fails. Its readiness
    /// deadline can run twice, once before the old version stops and again afterwards, so the limit is twice that
    /// deadline plus the termination grace period.
    pub(super) fn awake_for_sidecars_until_ms(&mut self, now_ms: u64) -> Option<u64> {
        let state = self.sleep.0.as_mut()?;
        let sidecars = &self.pod.spec().helpers;
        let versions: Vec<_> = sidecars.iter().map(|version| (version.run_name.clone(), version.role())).collect();
        if state.versions != versions {
            state.versions = versions;
            state.changed_ms = now_ms;
        }

        let limit_ms = self.spec.grace_ms.saturating_add(2 * sidecars.iter().map(deadline_ms).max()?);
        let is_changing = !Version::all(&self.spec, &self.observed).all(Version::is_settled);
        let update_deadline_ms = is_changing.then(|| state.changed_ms.saturating_add(limit_ms));
        // `observations` are the periods after an update in which the node watches the new versions for failures.
        update_deadline_ms.max(self.record.observations.end_ms()).filter(|until_ms| *until_ms > now_ms)
    }

    /// Starts a background task that polls the ports of a new pod once it is otherwise ready. With the depth `Stop`,
    /// the pod is reported as unready until it listens: without a probe it would refuse the clients that wait for it.
    fn gate_readiness_on_ports(&mut self, plan: &mut Plan) {
        let Some(State { settings, start: Some(start), .. }) = self.sleep.0.as_deref() else { return };
        let ready = plan.view.conditions.iter_mut().find(|condition| condition.kind == "Ready" && condition.status);
        let proxied_containers = (ready.is_some() && start.listening.is_empty())
            .then(|| self.until_proxied_containers_listen(&settings.ports));

        let Some(State { settings, start, .. }) = self.sleep.0.as_deref_mut() else { return };
        // Startup is complete once the pod is ready and listening, so clear `start`.
        start.take_if(|start| ready.is_some() && (start.is_listening || settings.ports.is_empty()));

        let Some(start) = start else { return };
        let Some(ready) = ready else {
            // The task may be polling a container that has exited.
            start.listening = JoinSet::new();
            return;
        };

        if let Some(proxied_containers) = proxied_containers {
            let ports = until_listening(self.record.pod_ip.clone(), settings.ports.clone(), LONGEST_WAIT);
            start.listening.spawn(async {
                ports.await;
                proxied_containers.await;
            });
        }

        if settings.depth == Depth::Freeze {
            return;
        }

        let ports: Vec<String> = settings.ports.iter().map(u16::to_string).collect();
        ready.status = false;
        ready.reason = "NotListening";
        ready.message =
            format!("the pod accepts no connection yet at its Service's targetPort {}, or behind it", ports.join(", "));
    }
}
