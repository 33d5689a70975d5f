//! Tests guarded rollouts, which observe each new pod and roll back on failure, across an upgrade. Two apps go from
//! version 1 of a loaded image to version 2 under the same tag, and both are observing their first new pod throughout
//! the upgrade. Afterwards `good` completes and `bad` rolls back.

use std::collections::BTreeMap;
use std::process::Command;

use minipod_tests::cluster::image;

use crate::daemons::run;
use crate::evidence::POD_FIELDS;
use crate::old_user::OldUser;
use crate::support::{temporary, until};

const APPS: [&str; 2] = ["good", "bad"];
/// A Deployment's annotation, which an old leader copies to its ReplicaSet. An upgraded one removes it there.
const DESIRED_REVISION: &str = "minipod.dev/desired-revision";
/// Builds `root.tar`: the layer of the busybox archive `$1`, and the file `/version` containing `$2`.
const BUILD_IMAGE: &str = r#"tar -xf "$1"; gzip -dcf "blobs/sha256/$(ls -S blobs/sha256 | head -1)" >root.tar
    echo "$2" >version; tar -rf root.tar version"#;
const UNCHANGED: [(&str, &str); 5] = [
    ("pods", POD_FIELDS),
    ("deployments", "{.metadata.generation} {.spec} {.status.updatedReplicas} {.status.conditions[*].reason}"),
    ("replicasets", "{.metadata.generation} {.spec}"),
    ("configmaps", "{.data}"),
    ("clusterimages", "{.spec} {.status.versions}"),
];

pub fn begin(user: &OldUser) {
    load_image(user, "1");
    for app in APPS {
        user.apply("default", &include_str!("rollout.yaml").replace("NAME", app));
    }
    for app in APPS {
        await_phase(user, app, "Released");
    }

    load_image(user, "2");
    for app in APPS {
        set_observation_period(user, app, "1h");
        user.old(&format!("rollout restart deployment/{app}"));
        await_pods(user, app, &["version 1", "version 1", "version 2"]);
        user.await_output(&format!("get deployment {app} -o jsonpath={{.status.readyReplicas}}"), |ready| ready == "3");
        await_phase(user, app, "Watching");
    }
}

pub fn state(user: &OldUser) -> Vec<String> {
    let mut lines = user.state("default", &UNCHANGED);

    // The upgrade adds the revision record to a ReplicaSet, and keeps all its other annotations.
    let format = r#"jsonpath={range .items[*]}{.metadata.annotations}{"\n"}{end}"#;
    for json in user.run(&["get", "replicasets", "-o", format]).trim().lines() {
        let mut annotations: BTreeMap<String, String> = serde_json::from_str(json).expect(json);
        annotations.retain(|name, _| !name.starts_with("minipod.dev/revision-") && name != DESIRED_REVISION);
        lines.push(format!("replicasets {annotations:?}"));
    }

    lines
}

pub fn complete(user: &OldUser) {
    user.await_output("get replicasets -o json", |sets| !sets.contains(DESIRED_REVISION));
    let before = await_pods(user, "good", &["version 1", "version 1", "version 2"]);

    set_observation_period(user, "good", "1s");
    user.old("rollout status deployment/good");
    await_phase(user, "good", "Released");

    let after = await_pods(user, "good", &["version 2", "version 2"]);
    assert!(after.contains(&before[2]), "the rollout has started over: {before:?} became {after:?}");
}

pub fn fail_and_roll_back(user: &OldUser) {
    let before = await_pods(user, "bad", &["version 1", "version 1", "version 2"]);

    // When process 1 exits, the kernel kills the container's other processes. `kill` may then fail without a message.
    if let Err(errors) = user.try_once(&["exec", &before[2], "--", "kill", "1"]) {
        assert_eq!(errors, "");
    }
    await_phase(user, "bad", "RolledBack");
    assert_eq!(await_pods(user, "bad", &["version 1", "version 1"]), before[..2]);

    // A replacement gets the image that the old release has pinned, although the tag has moved on.
    user.old(&format!("delete {}", before[0]));
    await_pods(user, "bad", &["version 1", "version 1"]);
}

/// The old minictl sends only the earlier template, whose tag now has version 2.
pub fn undo_with_old_minictl(user: &OldUser) {
    user.old("rollout undo deployment/good");
    user.old("rollout status deployment/good");
    await_pods(user, "good", &["version 1", "version 1"]);
}

fn load_image(user: &OldUser, version: &str) {
    let directory = temporary();
    let mut build = Command::new("sh");
    build.args(["-ec", BUILD_IMAGE, "build"]).arg(image("busybox")).arg(version).current_dir(&directory);
    run(&mut build).expect("an image");

    user.old(&format!("image load {}/root.tar --name=minipod.local/app:stable", directory.path().display()));
}

fn set_observation_period(user: &OldUser, app: &str, period: &str) {
    user.old(&format!("annotate deployment {app} --overwrite minipod.dev/release-watch={period}"));
}

fn await_phase(user: &OldUser, app: &str, phase: &str) {
    let command = format!("get deployment {app} -o jsonpath={{.status.conditions[*].reason}}");
    user.await_output(&command, |reasons| reasons.split(' ').any(|reason| reason == phase));
}

/// Waits until the app's pods serve exactly these pages, which must be sorted. Returns the pods in the same order.
fn await_pods(user: &OldUser, app: &str, wanted: &[&str]) -> Vec<String> {
    until(&format!("the pods of {app} to serve {wanted:?}"), || {
        let mut served = Vec::new();
        for pod in user.old(&format!("get pods -l app={app} -o name")).lines() {
            let page = user.try_once(&["exec", pod, "--", "cat", "/tmp/index.html"])?;
            served.push((page.trim().to_owned(), pod.to_owned()));
        }
        served.sort();

        let (pages, pods): (Vec<String>, Vec<String>) = served.into_iter().unzip();
        if pages == wanted { Ok(pods) } else { Err(format!("{pods:?} serve {pages:?}")) }
    })
}
