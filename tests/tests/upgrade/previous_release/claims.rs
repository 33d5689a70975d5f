//! Volumes of the upgrade test: an ordinary PersistentVolumeClaim and one with a standby copy (an asynchronous replica)
//! in the namespace `data`, and a PVC that moves between nodes in the namespace `moves`.

use minipod_proto::volume_data::{ANNOTATION, DataRecord};
use minipod_tests::databases::now_ms;
use serde_json::Value;

use super::evidence::POD_FIELDS;
use super::user::User;
use crate::support::until;

/// The PVCs in the namespace `data`.
pub const CLAIMS: [&str; 2] = ["plain", "mirrored"];
/// Prints the content and the attributes of all files below the working directory.
pub const DESCRIBE: &str = "(find . -type f -exec sha256sum {} + -exec stat -c '%n %h %Y' {} +; readlink link; \
    find . -mindepth 1 -exec stat -c '%n %f %u %g' {} +) | LC_ALL=C sort";
const FILL: &str = "mkdir -p dir/empty; head -c 600000 /dev/urandom >dir/noise; ln dir/noise hard; ln -s dir link; \
    truncate -s 1M sparse; chmod 640 sparse; chown 12:34 sparse";
const STANDBY_CLASS: &str = "{apiVersion: storage.k8s.io/v1, kind: StorageClass, metadata: {name: standby}, \
    provisioner: minipod.dev/local-path, parameters: {standby: 'true', maxAgeSeconds: '6'}}";
const UNCHANGED: [(&str, &str); 6] = [
    ("pods", POD_FIELDS),
    ("statefulsets", "{.metadata.generation} {.spec} {.status.updateRevision}"),
    ("persistentvolumeclaims", "{.spec} {.status.phase} {.status.capacity}"),
    ("backupplans", "{.metadata.generation} {.spec}"),
    ("clusterbackupplans", "{.metadata.generation} {.spec}"),
    ("backupdestinations", "{.metadata.generation} {.spec}"),
];

pub fn create(user: &User) {
    user.apply("default", STANDBY_CLASS);
    user.minictl("create namespace data");
    user.minictl("create namespace moves");
    let all = [("data", "plain", "local-path"), ("data", "mirrored", "standby"), ("moves", "moving", "local-path")];
    for (namespace, claim, class) in all {
        user.apply(namespace, &include_str!("claim.yaml").replace("NAME", claim).replace("CLASS", class));
        shell(user, namespace, claim, FILL);
    }
    await_standby_round(user);
}

/// Runs a script in a volume's directory, as soon as its pod runs.
pub fn shell(user: &User, namespace: &str, claim: &str, script: &str) -> String {
    user.run(&["-n", namespace, "exec", &format!("{claim}-0"), "--", "sh", "-ec", script])
}

/// The files of each of [`CLAIMS`].
pub fn contents(user: &User) -> [String; 2] {
    CLAIMS.map(|claim| shell(user, "data", claim, DESCRIBE))
}

/// Replaces one file in each of [`CLAIMS`].
pub fn change(user: &User) {
    for claim in CLAIMS {
        shell(user, "data", claim, "head -c 200000 /dev/urandom >changing");
    }
}

pub fn record(user: &User, claim: &str) -> DataRecord {
    let claim: Value = serde_json::from_str(&user.minictl(&format!("-n data get pvc {claim} -o json"))).expect("JSON");
    serde_json::from_str(claim["metadata"]["annotations"][ANNOTATION].as_str().expect("a record")).expect("JSON")
}

/// Everything that the upgrade must leave unchanged.
pub fn state(user: &User) -> Vec<String> {
    let mut lines = user.state("data", &UNCHANGED);
    for spare in record(user, "plain").spares {
        let exists = std::path::Path::new(&spare.path).exists();
        lines.push(format!("{} of epoch {} exists: {exists}", spare.path, spare.epoch));
    }
    lines
}

/// Waits until the standby copy has all writes so far, and returns its node.
pub fn await_standby_round(user: &User) -> String {
    let since_ms = now_ms() as i64;
    // An idle volume is not synced. `DESCRIBE` ignores this directory's timestamp.
    shell(user, "data", "mirrored", "touch .");

    // An idle volume is not synced. This changes only the ctime.
    shell(user, "data", "mirrored", "chmod u+r .");

    until("a new standby copy", || match record(user, "mirrored") {
        DataRecord { standby: Some(copy), .. } if copy.time_ms() >= since_ms => Ok(copy.node),
        other => Err(format!("{other:?}")),
    })
}

/// Has each agent both send and receive a volume.
pub fn move_there_and_back(user: &User) {
    for _ in 0..2 {
        shell(user, "moves", "moving", "echo further >>journey");
        move_away(user, "moves", "moving");
    }
}

/// The standby copy, which old and new agents have written in turn, becomes the primary copy.
pub fn change_to_standby(user: &User) {
    let node = await_standby_round(user);
    assert_eq!(move_away(user, "data", "mirrored"), node);
    assert_ne!(await_standby_round(user), node);
}

/// Moves a volume, compares its files, and returns its new node.
fn move_away(user: &User, namespace: &str, claim: &str) -> String {
    let node = || user.minictl(&format!("-n {namespace} get pod {claim}-0 -o jsonpath={{.spec.nodeName}}"));
    let files = shell(user, namespace, claim, DESCRIBE);
    let from = node();
    user.minictl(&format!("-n {namespace} volume move {claim}"));
    assert_eq!(shell(user, namespace, claim, DESCRIBE), files);
    let to = node();
    assert_ne!(to, from);
    to
}
