//! Tests guarded rollouts, which observe each new pod and roll back on failure, across an upgrade. Two apps go from
//! version 1 of a loaded image to version 2 under the same tag, and both are observing their first new pod throughout
//! the upgrade. Afterwards `good` completes and `bad` rolls back.

use std::process::Command;

use minipod_tests::cluster::image;

use super::evidence::POD_FIELDS;
use super::user::User;
use crate::commands::run;
use crate::support::{temporary, until};

const APPS: [&str; 2] = ["good", "bad"];
/// Builds `root.tar`: the layer of the busybox archive `$1`, and the file `/version` containing `$2`.
const BUILD_IMAGE: &str = r#"tar -xf "$1"; gzip -dcf "blobs/sha256/$(ls -S blobs/sha256 | head -1)" >root.tar
    echo "$2" >version; tar -rf root.tar version"#;
const UNCHANGED: [(&str, &str); 5] = [
    ("pods", POD_FIELDS),
    ("deployments", "{.metadata.generation} {.spec} {.status.updatedReplicas} {.status.conditions[*].reason}"),
    ("replicasets", "{.metadata.generation} {.metadata.annotations} {.spec}"),
    ("configmaps", "{.data}"),
    ("clusterimages", "{.spec} {.status.versions}"),
];

pub fn begin(user: &User) {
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
        user.minictl(&format!("rollout restart deployment/{app}"));
        await_pods(user, app, &["version 1", "version 1", "version 2"]);
        user.await_output(&format!("get deployment {app} -o jsonpath={{.status.readyReplicas}}"), |ready| ready == "3");
        await_phase(user, app, "Watching");
    }
}

pub fn state(user: &User) -> Vec<String> {
    user.state("default", &UNCHANGED)
}

pub fn complete(user: &User) {
    let before = await_pods(user, "good", &["version 1", "version 1", "version 2"]);

    set_observation_period(user, "good", "1s");
    user.minictl("rollout status deployment/good");
    await_phase(user, "good", "Released");

    let after = await_pods(user, "good", &["version 2", "version 2"]);
    assert!(after.contains(&before[2]), "the rollout has started over: {before:?} became {after:?}");
}

pub fn fail_and_roll_back(user: &User) {
    let before = await_pods(user, "bad", &["version 1", "version 1", "version 2"]);

    // When process 1 exits, the kernel kills the container's other processes. `kill` may then fail without a message.
    if let Err(errors) = user.try_once(&["exec", &before[2], "--", "kill", "1"]) {
        assert_eq!(errors, "");
    }
    await_phase(user, "bad", "RolledBack");
    assert_eq!(await_pods(user, "bad", &["version 1", "version 1"]), before[..2]);

    // A replacement gets the image that the old release has pinned, although the tag has moved on.
    user.minictl(&format!("delete {}", before[0]));
    await_pods(user, "bad", &["version 1", "version 1"]);
}

/// The earlier revision gets its own image, although its tag now has version 2.
pub fn undo(user: &User) {
    user.minictl("rollout undo deployment/good");
    user.minictl("rollout status deployment/good");
    await_pods(user, "good", &["version 1", "version 1"]);
}

fn load_image(user: &User, version: &str) {
    let directory = temporary();
    let mut build = Command::new("sh");
    build.args(["-ec", BUILD_IMAGE, "build"]).arg(image("busybox")).arg(version).current_dir(&directory);
    run(&mut build).expect("an image");

    user.minictl(&format!("image load {}/root.tar --name=minipod.local/app:stable", directory.path().display()));
}

fn set_observation_period(user: &User, app: &str, period: &str) {
    user.minictl(&format!("annotate deployment {app} --overwrite minipod.dev/release-watch={period}"));
}

fn await_phase(user: &User, app: &str, phase: &str) {
    let command = format!("get deployment {app} -o jsonpath={{.status.conditions[*].reason}}");
    user.await_output(&command, |reasons| reasons.split(' ').any(|reason| reason == phase));
}

/// Waits until the app's pods serve exactly these pages, which must be sorted. Returns the pods in the same order.
fn await_pods(user: &User, app: &str, wanted: &[&str]) -> Vec<String> {
    until(&format!("the pods of {app} to serve {wanted:?}"), || {
        let mut served = Vec::new();
        for pod in user.minictl(&format!("get pods -l app={app} -o name")).lines() {
            let page = user.try_once(&["exec", pod, "--", "cat", "/tmp/index.html"])?;
            served.push((page.trim().to_owned(), pod.to_owned()));
        }
        served.sort();

        let (pages, pods): (Vec<String>, Vec<String>) = served.into_iter().unzip();
        if pages == wanted { Ok(pods) } else { Err(format!("{pods:?} serve {pages:?}")) }
    })
}
