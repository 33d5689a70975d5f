//! Tests the automatic rollback of all kinds of bad rollout ("release" in the API), including when the API server is
//! killed. These tests wait for deadlines.

use minipod_proto::Kind;
use minipod_proto::guarded_rollouts::{GuardVerdict, RolloutPhase};
use minipod_tests::cluster::Cluster;
use minipod_tests::wait;
use serde_json::json;

use super::app::{App, BUSYBOX};
use super::bad::{BadRollout, KINDS};
use super::visitor::fetch;

const NODES: [(&str, &str); 2] = [("a", "2Gi"), ("b", "2Gi")];

#[tokio::test(flavor = "multi_thread")]
async fn ten_kinds_of_bad_rollout_are_rolled_back() {
    let cluster = Cluster::start(&NODES).await;
    let releases = BadRollout::prepare(&cluster, &KINDS).await;
    for release in &releases {
        release.begin().await;
    }
    for release in releases {
        release.assert_rolls_back(&cluster).await;
    }
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn rollouts_have_the_same_result_if_the_api_server_is_killed_at_each_step() {
    let mut cluster = Cluster::start(&NODES).await;
    let good = App::create(&cluster, "good", BUSYBOX).await;
    // One rollout at a time, so that none of its steps is missed while the server is being killed for another.
    for release in BadRollout::prepare(&cluster, &KINDS).await {
        release.begin().await;
        kill_at_each_step(&mut cluster, &release.app, |verdict| verdict.phase == RolloutPhase::RolledBack).await;
        release.assert_rolls_back(&cluster).await;
    }

    let first = good.until_phase(RolloutPhase::Released).await.set;
    good.patch(Kind::ConfigMap, &json!({"data": {"GREETING": "welcome"}})).await;
    let has_ended = |verdict: &GuardVerdict| verdict.set != first && verdict.phase == RolloutPhase::Released;
    kill_at_each_step(&mut cluster, &good, has_ended).await;
    good.until_three_pods().await;
    wait::until_true("the new answer", || fetch(super::address_of(&cluster, &good)) == "welcome first").await;
    cluster.local.stop().expect("taken down");
}

/// Kills the API server at once, and again whenever the Deployment changes its phase or pod counts.
async fn kill_at_each_step(cluster: &mut Cluster, app: &App, has_ended: impl Fn(&GuardVerdict) -> bool) {
    let mut last = None;
    loop {
        let step = wait::until(&format!("the next step of {}", app.name), async || {
            let deployment = app.deployment().await;
            let mut verdict = GuardVerdict::of(deployment.meta()).expect("a readable record").expect("a verdict");
            // A restart of the server changes what the rollout waits for. As a step, it would cause endless kills.
            verdict.waits_for = None;
            let json = deployment.to_json();
            let step = (verdict, ["replicas", "updatedReplicas"].map(|count| json["status"][count].as_i64()));
            if last.as_ref() == Some(&step) { Err(json.to_string()) } else { Ok(step) }
        })
        .await;

        cluster.local.restart("apiserver").expect("started again");
        if has_ended(&step.0) {
            app.deployment().await;
            return;
        }
        last = Some(step);
    }
}
