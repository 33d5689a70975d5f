//! Apps that run during the upgrade test: a web site with an injected sidecar behind an Ingress and an HTTPRoute, two
//! apps that sleep (are paused or scaled to zero) when idle, and Sidecar objects that some pods lack.

use std::fs;

use minipod_tests::cluster::example;
use minipod_tests::web;
use tempfile::TempDir;

use super::daemons::NODES;
use super::evidence::{POD_FIELDS, await_more_lines};
use super::user::User;

/// The apps of the example, each with the state in which it sleeps.
const SLEEPERS: [(&str, &str); 2] = [("notes", "Frozen"), ("wiki", "Stopped")];
/// The spec contains the rollout steps. The other fields reveal any rollout that starts or progresses.
const SIDECAR_FIELDS: &str = "{.metadata.generation} {.spec} {.status.phase} {.status.step} {.status.updatedPods} \
    {.status.revision} {.status.revisions[*].number}";
/// A wake would change the time of a condition, even if the app had stopped again since.
const STOPPED_APP: &str = "get deployment wiki -o jsonpath={.status.readyReplicas}{.status.conditions[*].reason}\
    {.status.conditions[*].lastTransitionTime}";
const UNCHANGED: [(&str, &str); 6] = [
    ("pods", POD_FIELDS),
    ("deployments", "{.metadata.generation} {.spec}"),
    ("replicasets", "{.metadata.generation} {.spec}"),
    ("controllerrevisions", "{.revision}"),
    ("sidecars", SIDECAR_FIELDS),
    ("services", "{.spec}"),
];

pub struct Apps<'a> {
    user: &'a User,
    evidence: TempDir,
}

impl Apps<'_> {
    pub fn start(user: &User) -> Apps<'_> {
        // Below /run, a host path does not belong in backups.
        let apps = Apps { user, evidence: tempfile::tempdir_in("/run").expect("a directory") };
        let site = include_str!("apps.yaml").replace("EVIDENCE", &apps.evidence.path().to_string_lossy());
        for manifest in [example("sleep.yaml"), web::definitions(), site] {
            user.apply("default", &manifest);
        }
        for workload in ["deployment/site", "daemonset/visitor", "sidecar/helper"] {
            user.minictl(&format!("rollout status {workload}"));
        }

        apps.await_sleep();
        user.await_output("get pods -l app=wiki -o name", str::is_empty);
        user.apply("default", include_str!("late.yaml"));
        user.minictl("rollout status sidecar/late");
        user.await_output("get sidecar halfway -o jsonpath={.status.readyPods}", |ready| ready == "1");
        fs::write(apps.evidence.path().join("go"), "").expect("written");
        apps.assert_served("the start");
        apps
    }

    /// Everything that the upgrade must leave unchanged.
    pub fn state(&self) -> Vec<String> {
        [self.user.state("default", &UNCHANGED), vec![self.user.await_output(STOPPED_APP, |_| true)]].concat()
    }

    /// Waits for more requests, and checks all responses so far.
    pub fn assert_served(&self, after: &str) {
        for node in NODES {
            let mut wrong = await_more_lines(&self.evidence.path().join(node), 5);
            wrong.retain(|line| line != "site helper 1");
            assert!(wrong.is_empty(), "the visitor on {node} after {after}: {wrong:?}");
        }
    }

    fn await_sleep(&self) {
        for (app, state) in SLEEPERS {
            let reasons = format!("get deployment {app} -o jsonpath={{.status.conditions[*].reason}}");
            self.user.await_output(&reasons, |reasons| reasons.contains(state));
        }
    }

    /// The stored rollout resumes, a request wakes each sleeping app, and a pod under the previous release's supervisor gets a
    /// new sidecar without a restart.
    pub fn wake_and_roll_out(self) {
        let user = self.user;
        user.minictl(r#"patch sidecar halfway -p {"spec":{"rollout":{"pauseSeconds":1}}}"#);
        user.minictl("rollout status sidecar/halfway");
        let sidecars =
            |app| user.minictl(&format!("get pods -l app={app} -o jsonpath={{.items[*].spec.initContainers[*].name}}"));
        assert_eq!(sidecars("visitor"), "halfway halfway");

        user.minictl("delete daemonset visitor");
        let fetch = |address: &str| format!("exec deployment/site -c main -- wget -qO- http://{address}/");
        self.await_sleep();
        for (app, _) in SLEEPERS {
            assert_eq!(user.minictl(&fetch(app)), app);
        }

        assert_eq!(["wiki", "site"].map(sidecars), ["late", "helper"]);
        let container = "get pods -l app=site -o jsonpath={.items[*].status.containerStatuses[0].state}";
        let before = user.minictl(container);
        user.minictl(r#"patch sidecar helper -p {"spec":{"files":{"/www/index.html":"released"}}}"#);
        user.await_output(&fetch("main-minipod"), |answer| answer == "released");
        user.minictl("rollout status sidecar/helper");
        assert_eq!(user.minictl(container), before);
    }
}
