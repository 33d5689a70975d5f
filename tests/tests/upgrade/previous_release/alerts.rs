//! Checks alerting across an upgrade, with a webhook receiver and a heartbeat receiver on loopback, and an alert that
//! fires throughout.

use minipod_tests::alert_receiver::AlertReceiver;
use tokio::runtime::Runtime;

use super::user::User;

const FAILING_JOB: &str = "{apiVersion: batch/v1, kind: Job, metadata: {name: report}, spec: {backoffLimit: 0, \
    template: {spec: {restartPolicy: Never, containers: [{name: main, image: minipod.local/busybox, \
    imagePullPolicy: Never, command: ['false']}]}}}}";
const FIRING: bool = false;
const RESOLVED: bool = true;

pub struct Alerts<'a> {
    user: &'a User,
    webhook: AlertReceiver,
    heartbeat: AlertReceiver,
    runtime: Runtime,
}

impl Alerts<'_> {
    pub fn start(user: &User) -> Alerts<'_> {
        let runtime = Runtime::new().expect("a runtime");
        let webhook = runtime.block_on(AlertReceiver::start());
        let heartbeat = runtime.block_on(AlertReceiver::start());
        user.minictl(&format!("alerts add webhook {} --format=alertmanager --group-wait=1s", webhook.url()));
        user.minictl(&format!("alerts add heartbeat {} --format=heartbeat --every=1s", heartbeat.url()));

        user.apply("default", FAILING_JOB);
        runtime.block_on(webhook.until_transition("JobFailed", FIRING));

        Alerts { user, webhook, heartbeat, runtime }
    }

    pub fn await_heartbeat(&self) {
        let received = self.heartbeat.requests().len();
        self.runtime.block_on(self.heartbeat.until("a heartbeat", |requests| requests.len() > received));
    }

    /// Call this after a rollout has failed. Its alert arrives, the old release's alert resolves only when its cause
    /// is gone, and the upgrade itself has raised none.
    pub fn assert_delivery_continues(&self) {
        self.runtime.block_on(self.webhook.until_transition("ReleaseFailed", FIRING));

        self.user.minictl("delete job report");
        let news = self.runtime.block_on(self.webhook.until_transition("JobFailed", RESOLVED));

        // That notice is about the next level. It fires after a delay, so it may still be to come.
        let faults = news.iter().filter(|alert| alert.kind != "AccessWillChange");
        let received: Vec<_> = faults.map(|alert| (alert.kind.as_str(), alert.is_end)).collect();
        assert_eq!(received, [("JobFailed", FIRING), ("ReleaseFailed", FIRING), ("JobFailed", RESOLVED)], "{news:#?}");
    }
}
