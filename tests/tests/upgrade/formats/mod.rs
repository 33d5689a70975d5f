//! Opens a stored sample of each on-disk format version with the current API server and node agent.
//! `tests/testdata/formats/README.md` describes the samples.

mod objects;

use std::fs;
use std::path::Path;
use std::process::Command;

use minipod_tests::cluster::bin_dir;
use serde_json::Value;
use tempfile::TempDir;

use crate::commands::run;
use crate::support::temporary;
use objects::Objects;

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/testdata/formats");
/// The first format version whose sample has a Compose project.
const FIRST_WITH_COMPOSE: u32 = 4;

#[test]
fn format_version_1_is_fully_readable() {
    assert_opens_whole(1);
}

#[test]
fn format_version_2_is_fully_readable() {
    assert_opens_whole(2);
}

/// `changes.txt` has every change of this sample, so nothing got a token, a certificate or a port, and nothing else was
/// deleted.
#[test]
fn objects_without_effect_are_set_aside_and_can_be_applied_again() {
    let directory = assert_sample_opens_whole("2-inactive", 2);
    let listed = |report: &str| {
        let entries = read_json(directory.path(), report)["items"].take();
        let mut names: Vec<String> = entries.as_array().expect("entries").iter().map(kind_and_name).collect();
        names.sort();
        names
    };

    let set_aside = [
        "CertificateSigningRequest approved",
        "ClusterRole impersonator",
        "ConfigMap owned",
        "Deployment web",
        "HorizontalPodAutoscaler web",
        "Ingress front",
        "Ingress front",
        "Namespace inactive",
        "PersistentVolume imported",
        "ResourceQuota no-affinity",
        "Secret imported",
        "Secret token",
        "Service front",
        "ServiceCIDR lan",
        "StorageClass nas",
        "ValidatingAdmissionPolicy no-jobs",
        "ValidatingAdmissionPolicyBinding no-jobs",
    ];
    assert_eq!(listed("set-aside.json"), set_aside);

    // Only the subresource `finalize` writes a namespace's finalizers. A former owner is only reported.
    assert_eq!(listed("set-aside-after-apply.json"), ["ConfigMap owned", "Namespace inactive"]);
}

fn kind_and_name(entry: &Value) -> String {
    ["kind", "name"].map(|field| entry[field].as_str().expect(field)).join(" ")
}

#[test]
fn format_version_3_is_fully_readable() {
    assert_opens_whole(3);
}

#[test]
fn format_version_4_is_fully_readable() {
    assert_opens_whole(4);
}

#[test]
fn format_version_5_is_fully_readable() {
    let directory = assert_opens_whole(5);
    let disk = directory.path();

    // The scrubber would also succeed after a repair.
    let scrub = read_json(disk, "scrub.json");
    for daemon in scrub["items"].as_array().expect("daemons") {
        assert_eq!(daemon["findings"], Value::Array(Vec::new()), "{daemon:#}");
    }

    let problems = read(disk, "problems.json");
    assert!(!problems.contains("DatastoreWentBack"), "{problems}");
    assert_eq!(read(disk, "wiki/pages/file"), "written in place\n", "the restored host path");
}

/// Returns the sample's directory, with the reports of the current binaries.
fn assert_opens_whole(version: u32) -> TempDir {
    assert_sample_opens_whole(&version.to_string(), version)
}

fn assert_sample_opens_whole(sample: &str, version: u32) -> TempDir {
    let directory = temporary();
    let disk = directory.path();
    open(sample, disk);

    let intended = intended_changes(sample, version);
    let recorded = Objects::parse(&read(disk, "objects.json"));
    let before_agent = Objects::parse(&read(disk, "objects-before-agent.json"));
    assert_only_intended(recorded.changes_to(&before_agent), &intended, "the API server");

    let after_agent = Objects::parse(&read(disk, "objects-after-agent.json"));
    let changes = recorded.without_runtime_state().changes_to(&after_agent.without_runtime_state());
    assert_only_intended(changes, &intended, "the agent");

    assert_eq!(read(disk, "node-now.txt"), read(disk, "node.txt"));
    if version >= FIRST_WITH_COMPOSE {
        assert_eq!(read(disk, "blog-after-up.txt"), read(disk, "blog-before-up.txt"), "an unchanged `compose up`");
    }

    directory
}

/// Unpacks a sample, and runs the current binaries on it. They leave their reports in `disk`.
fn open(sample: &str, disk: &Path) {
    let mut unpack = Command::new("tar");
    unpack.args(["--xattrs", "--xattrs-include=*", "-xf", &format!("{SAMPLES}/{sample}.tar.xz")]).current_dir(disk);
    run(&mut unpack).expect("a sample");

    if let Err(error) = run(Command::new("bash").arg(format!("{SAMPLES}/open.sh")).arg(disk).arg(bin_dir())) {
        panic!("the sample does not open: {error}");
    }
}

/// The lines of `changes.txt` that apply to this sample, without their first column.
fn intended_changes(sample: &str, version: u32) -> Vec<String> {
    let table = read(Path::new(SAMPLES), "changes.txt");

    let mut changes = Vec::new();
    for line in table.lines().filter(|line| !line.is_empty() && !line.starts_with('#')) {
        let (scope, change) = line.split_once(' ').expect("a version and a change");
        if scope == sample || scope.parse().is_ok_and(|last_version: u32| version <= last_version) {
            changes.push(change.to_owned());
        }
    }

    changes
}

fn assert_only_intended(mut changes: Vec<String>, intended: &[String], daemon: &str) {
    changes.retain(|change| !intended.iter().any(|prefix| change.starts_with(prefix)));
    assert!(changes.is_empty(), "changes after the start of {daemon} that changes.txt lacks:\n{}", changes.join("\n"));
}

fn read_json(directory: &Path, name: &str) -> Value {
    serde_json::from_str(&read(directory, name)).expect(name)
}

fn read(directory: &Path, name: &str) -> String {
    fs::read_to_string(directory.join(name)).expect(name)
}
