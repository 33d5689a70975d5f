//! Chaos faults during pod startup and termination: a registry misbehaves, or a user deletes the pod.

use minipod_proto::Resource;
use minipod_tests::{kernel, wait};

use crate::pods::{self, Template};
use crate::registry::{BadRegistry, HANGS, LIES, TRUNCATES};
use crate::run::Run;

async fn assert_no_image(run: &Run, repository: &str) {
    let images = format!("{:?}", run.client().list_images(Vec::new()).await.expect("the nodes answer"));
    assert!(images.contains("busybox") && !images.contains(repository), "B: a node has a partial image: {images}");
}

/// A user deletes pods during a pull, during an init container, and a second time during a preStop hook.
pub async fn delete_pods_mid_operation(run: &mut Run) {
    let registry = BadRegistry::start(run, &[HANGS]).await;
    let node = run.any_node();
    let grace_seconds = run.rng.bool().then_some(0);

    run.create(&Template { image: registry.image(HANGS), ..Template::new("pulling") }.on(&node)).await;
    wait::until_true("the pull to hang", || registry.spoiled() > 0).await;
    run.delete("pulling", grace_seconds).await;

    let pod = run.create(&pods::waiting_in_init("in-init").on(&node)).await;
    wait::until_true("the second init container to run", || kernel::containers(pod.uid()).contains_key("second")).await;
    run.delete("in-init", grace_seconds).await;

    let hook = "lifecycle: {preStop: {exec: {command: [sh, -c, 'touch /marks/stopping; sleep infinity']}}}".to_owned();
    let pod = run.launch(&Template { app_field: hook, grace_s: 3_600, ..Template::new("stopping") }.on(&node)).await;
    run.delete("stopping", None).await;
    wait::until_true("the hook to run", || run.marks_dir(&pod).join("stopping").exists()).await;
    run.delete("stopping", grace_seconds.or(Some(1))).await;

    // The registry still hangs, so the deletion has not waited for the pull.
    run.settle().await;
    assert_no_image(run, HANGS).await;
}

/// The pods report why they are waiting, and no node keeps a partial image. They run when the registry works again.
pub async fn bad_registry(run: &mut Run) {
    let mut faults = [(HANGS, "timed out"), (TRUNCATES, "body"), (LIES, "but the content is sha256:")];
    run.rng.shuffle(&mut faults);
    let registry = BadRegistry::start(run, &[HANGS, TRUNCATES, LIES]).await;

    // Each pod has a node of its own, because the pulls of one node share their layers.
    for ((name, _), node) in faults.iter().zip(&run.nodes) {
        run.create(&Template { image: registry.image(name), ..Template::new(name) }.on(node)).await;
    }

    for (name, word) in faults {
        let message = wait::until(&format!("the pull of {name} to fail"), || async {
            let pod = run.cluster.pod(name).await?;
            let waiting = pod.status().container_statuses.first().and_then(|app| app.state.clone()?.waiting);
            let failed =
                waiting.filter(|waiting| ["ErrImagePull", "ImagePullBackOff"].contains(&waiting.reason.as_str()));
            failed.map(|waiting| waiting.message).ok_or(format!("{:?}", pod.status()))
        })
        .await;
        run.journal.note(format_args!("{name}: {message}"));
        assert!(message.contains(word), "the status must say why: {message}");
        assert_no_image(run, name).await;
    }

    assert!(registry.spoiled() < 100, "B: the nodes asked {} times without a pause", registry.spoiled());
    registry.repair();
    for (name, _) in faults {
        run.cluster.until_phase(name, "Running").await;
    }
}
