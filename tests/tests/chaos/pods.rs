//! The pods of the chaos tests. They record what they do in files, so the tests need not trust minipod's reports.
//!
//! - The init containers `first` and `second` and the container `app` append their names to the pod's start markers
//!   (*marks*).
//! - A *pinned pod* (named `keeper-…`) stays on its node, and has a sidecar.
//! - A *failover pod* is replaced when its node is lost. It writes its uid to a heartbeat file (*beats*) five times a
//!   second. All nodes share this file, because they share a machine.
//! - Both kinds are *long-lived*, and the background load's Sidecar object injects a container into them.

use std::collections::BTreeSet;
use std::path::Path;

use minipod_proto::v1::Pod;
use minipod_proto::{Resource, node_loss};
use minipod_tests::cluster::pod;

/// The annotation that names a pod's gang.
pub const GANG: &str = "minipod.dev/pod-group";
/// The number of pods in a gang.
pub const GANG_SIZE: usize = 3;
/// The label that says whether a pod is long-lived.
pub const LONG_LIVED_LABEL: &str = "resident";
/// The name of the load's Sidecar, and of its container.
pub const INJECTED_SIDECAR: &str = "helper";
/// The marks of the init containers of a pod that has started once.
pub const ONE_START: [&str; 2] = ["first", "second"];

/// The fields in which the test pods differ. The strings are YAML.
#[derive(Clone)]
pub struct Template {
    pub name: String,
    pub annotations: String,
    /// Extra lines for the spec.
    pub spec: Vec<String>,
    /// The script of `second`, before it writes its mark.
    pub second: String,
    pub has_sidecar: bool,
    pub is_long_lived: bool,
    pub image: String,
    /// The script of `app`, after it has written its mark.
    pub app: String,
    /// An extra field for `app`.
    pub app_field: String,
    pub resources: String,
    /// The host directory that `app` mounts at `/beats`.
    pub beats: Option<String>,
    pub grace_s: u32,
}

impl Template {
    pub fn new(name: &str) -> Template {
        Template {
            name: name.to_owned(),
            annotations: String::new(),
            spec: Vec::new(),
            second: "true".to_owned(),
            has_sidecar: false,
            is_long_lived: false,
            image: "minipod.local/busybox".to_owned(),
            app: "exec sleep infinity".to_owned(),
            app_field: String::new(),
            resources: "requests: {cpu: 100m, memory: 16Mi}".to_owned(),
            beats: None,
            grace_s: 1,
        }
    }

    /// Lets the scheduler choose only this node.
    pub fn on(self, node: &str) -> Template {
        self.with(format!("nodeSelector: {{kubernetes.io/hostname: {node}}}"))
    }

    /// Binds the pod to a node without a scheduler.
    pub fn bound_to(self, node: &str) -> Template {
        self.with(format!("nodeName: {node}"))
    }

    pub fn with(mut self, line: impl Into<String>) -> Template {
        self.spec.push(line.into());
        self
    }

    pub fn manifest(&self) -> String {
        let Template { name, annotations, second, image, app, app_field, resources, grace_s, is_long_lived, .. } = self;
        let spec: String = self.spec.iter().map(|line| format!("  {line}\n")).collect();
        let busybox = "image: minipod.local/busybox, imagePullPolicy: Never";
        let policy = if image.starts_with("minipod.local/") { "Never" } else { "IfNotPresent" };
        let marks = "{name: marks, mountPath: /marks}";
        let side = format!("  - {{name: side, {busybox}, restartPolicy: Always, command: [sleep, infinity]}}");
        let side = if self.has_sidecar { &side } else { "" };
        let volume = self.beats.as_ref().map(|dir| format!(", {{name: beats, hostPath: {{path: {dir}}}}}"));
        let mount = if volume.is_some() { ", {name: beats, mountPath: /beats}" } else { "" };
        let volume = volume.unwrap_or_default();
        format!(
            "apiVersion: v1
kind: Pod
metadata: {{name: {name}, labels: {{{LONG_LIVED_LABEL}: '{is_long_lived}'}}, annotations: {{{annotations}}}}}
spec:
  terminationGracePeriodSeconds: {grace_s}
{spec}  volumes: [{{name: marks, emptyDir: {{}}}}{volume}]
  initContainers:
  - {{name: first, {busybox}, command: [sh, -c, 'echo first >> /marks/log'], volumeMounts: [{marks}]}}
  - {{name: second, {busybox}, command: [sh, -c, '{second}; echo second >> /marks/log'], volumeMounts: [{marks}]}}
{side}
  containers:
  - name: app
    image: {image}
    imagePullPolicy: {policy}
    command: [sh, -c, 'echo app >> /marks/log; {app}']
    env: [{{name: POD_UID, valueFrom: {{fieldRef: {{fieldPath: metadata.uid}}}}}}]
    volumeMounts: [{marks}{mount}]
    resources: {{{resources}}}
    {app_field}
"
        )
    }

    pub fn pod(&self) -> Pod {
        pod(&self.manifest())
    }
}

pub fn pinned_pod_of(node: &str) -> String {
    format!("keeper-{node}")
}

pub fn pinned_pod(node: &str) -> Template {
    Template { has_sidecar: true, is_long_lived: true, ..Template::new(&pinned_pod_of(node)) }.on(node)
}

/// A failover pod that starts on `node`. Its process ignores SIGTERM, so it runs until its deadline.
pub fn failover_pod(name: &str, node: &str, beats: &Path) -> Template {
    Template {
        annotations: format!("{}: {}", node_loss::ANNOTATION, node_loss::MOVE),
        app: format!("while :; do echo $POD_UID >> /beats/{name}; sleep 0.2; done"),
        beats: Some(beats.display().to_string()),
        is_long_lived: true,
        ..Template::new(name)
    }
    .bound_to(node)
}

/// A pod whose second init container waits until the file `go` appears next to the marks.
pub fn waiting_in_init(name: &str) -> Template {
    Template { second: "until [ -e /marks/go ]; do sleep 0.2; done".to_owned(), ..Template::new(name) }
}

/// Whether the pod was built from a [`Template`]. Only the apps of other namespaces are not.
pub fn is_built_from_template(pod: &Pod) -> bool {
    pod.meta().namespace == "default"
}

pub fn gang_of(pod: &Pod) -> Option<&str> {
    pod.meta().annotations.get(GANG).map(String::as_str)
}

/// Whether each container started only after the preceding init containers had finished. `first` may appear at any
/// time, because it starts a new sandbox. A container may repeat.
pub fn is_in_order(marks: &[String]) -> bool {
    let position = |mark: &String| ["first", "second", "app"].iter().position(|known| known == mark);
    let mut last = None;
    marks.iter().map(position).all(|now| {
        let is_allowed = now == Some(0) || (last.is_some() && (now == last || now == last.map(|last| last + 1)));
        last = now;
        is_allowed
    })
}

/// The uid of a failover pod that wrote a heartbeat after its replacement had started.
pub fn overlapping(beats: &str) -> Option<&str> {
    let mut turns: Vec<&str> = beats.lines().collect();
    turns.dedup();
    let mut seen = BTreeSet::new();
    turns.into_iter().find(|uid| !seen.insert(*uid))
}

#[test]
fn pod_records_are_checked() {
    for (marks, want) in [
        ("first second app", true),
        ("first first second second app app first second app", true),
        ("first", true),
        ("second app", false),
        ("first app", false),
        ("first second app second", false),
        ("first second other", false),
    ] {
        assert_eq!(is_in_order(&marks.split(' ').map(str::to_owned).collect::<Vec<_>>()), want, "{marks}");
    }

    assert_eq!(overlapping("a\na\nb\nb\nc\n"), None);
    assert_eq!(overlapping("a\nb\na\nb\n"), Some("a"));
}
