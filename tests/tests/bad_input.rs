//! Tests invalid and very large input with the real minictl and API server. For bad input, minictl prints a clear error
//! and returns a non-zero exit code. The API server stores nothing and continues to serve. It accepts input that just
//! reaches the limits.

use std::io::Write;

use minictl_machine::local::Options;
use minipod_client::Query;
use minipod_proto::v1::{ConfigMap, Pod};
use minipod_tests::cluster::{Cluster, bin_dir, text};

/// An invalid manifest, and strings that the error must contain.
struct Case {
    manifest: String,
    error_parts: &'static [&'static str],
}

fn pod(metadata: &str, container: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{{metadata}}}\nspec:\n  containers:\n  - name: app\n    image: x\n    {container}\n"
    )
}

fn cases() -> Vec<Case> {
    let case = |manifest: String, error_parts| Case { manifest, error_parts };
    let bomb = {
        let mut text = "a0: &a0 [x, x, x, x, x, x, x, x, x]\n".to_owned();
        for level in 1..10 {
            let references = vec![format!("*a{}", level - 1); 9].join(", ");
            text += &format!("a{level}: &a{level} [{references}]\n");
        }
        text + "apiVersion: v1\nkind: Pod\n"
    };
    vec![
        case("apiVersion: v1\nkind: Pod\n  metadata: [}".into(), &["line"]),
        case(pod("name: a", "imagePulPolicy: Always"), &["imagePulPolicy", "line 8", "imagePullPolicy"]),
        case(pod("name: a", "command: 7"), &["spec.containers[0].command", "list"]),
        case(pod("name: a", "resources: {requests: {memory: -1Gi}}"), &["requests", "memory", "-1Gi"]),
        case(pod("name: a", "resources: {requests: {cpu: lots}}"), &["cpu", "lots"]),
        case(pod("name: a", "image: x\n  - name: app\n    image: y").replacen("image: x\n", "", 1), &["app"]),
        case(pod("name: ../../etc/passwd", ""), &["metadata.name", "../../etc/passwd"]),
        case(pod("name: a, namespace: ../other", ""), &["namespace", "../other"]),
        case(pod("name: A_B", ""), &["metadata.name", "A_B", "lower case"]),
        case(pod("name: a", "volumeMounts: [{name: nope, mountPath: /x}]"), &["volumeMounts", "nope"]),
        case("apiVersion: v1\nkind: Pot\nmetadata: {name: a}\n".into(), &["Pot", "Pod"]),
        case("apiVersion: v2\nkind: Pod\nmetadata: {name: a}\n".into(), &["v2", "v1"]),
        case(format!("{}#{}\n", pod("name: a", ""), "x".repeat(65 << 20)), &["MiB"]),
        case("[".repeat(100_000), &["deep"]),
        case(bomb, &["alias"]),
        case("\u{0}\u{1}\u{2}".into(), &[]),
    ]
}

#[tokio::test(flavor = "multi_thread")]
async fn bad_manifests_are_refused_with_clear_errors_and_nothing_is_stored() {
    let cluster = Cluster::start_with(Options { schedulers: 0, ..Options::new(bin_dir(), Vec::new()) }).await;
    for (number, case) in cases().iter().enumerate() {
        let mut file = tempfile::NamedTempFile::new().expect("a file");
        file.write_all(case.manifest.as_bytes()).expect("written");
        let output = cluster.minictl(&["apply", "-f", &file.path().to_string_lossy()]);
        let errors = text(&output.stderr);
        let shown: String = case.manifest.chars().take(300).collect();
        assert!(!output.status.success(), "case {number} must be refused:\n{shown}\n{errors}");
        assert!(!errors.contains("panicked") && !errors.is_empty(), "case {number}: {errors}");

        for part in case.error_parts {
            assert!(errors.contains(part), "case {number} must say {part:?}:\n{shown}\n{errors}");
        }

        let pods = cluster.client().list::<Pod>(&Query::all()).await.expect("the server serves on").items;
        assert!(pods.is_empty(), "case {number} stored {pods:?}");
    }

    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_usage_gets_a_hint_and_an_unreachable_server_is_reported() {
    let cluster = Cluster::start_with(Options { schedulers: 0, ..Options::new(bin_dir(), Vec::new()) }).await;
    for (arguments, error_part) in [
        (&["get", "pods", "nope"][..], "nope"),
        (&["get", "potatoes"], "potatoes"),
        (&["apply", "-f", "/does/not/exist.yaml"], "/does/not/exist.yaml"),
        (&["logs", "nope"], "nope"),
        (&["get", "pods", "-l", "a in (b"], "a in (b"),
        (&["get", "pods", "--field-selector", "spec.color=red"], "spec.color"),
    ] {
        let output = cluster.minictl(arguments);
        let errors = text(&output.stderr);
        assert!(!output.status.success() && errors.contains(error_part), "{arguments:?}: {errors}");
        assert!(output.stdout.is_empty(), "data only on stdout: {}", text(&output.stdout));
    }
    cluster.local.stop().expect("taken down");

    let output = minipod_tests::cluster::minictl("http://127.0.0.1:1", &["get", "pods"]);
    let errors = text(&output.stderr);
    assert!(!output.status.success() && errors.contains("127.0.0.1:1") && errors.contains("hint"), "{errors}");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_config_map_of_the_largest_size_is_applied_again_and_again() {
    const QUARTER: usize = 256 << 10;
    let cluster = Cluster::start_with(Options { schedulers: 0, ..Options::new(bin_dir(), Vec::new()) }).await;
    let dir = tempfile::tempdir().expect("a directory");
    let path = dir.path().join("map.yaml").display().to_string();
    let write = |values: &[(&str, &str)], more: &str| {
        let data: String =
            values.iter().map(|(key, letter)| format!("  {key}: {}\n", letter.repeat(QUARTER))).collect();
        let text = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: large}}\n{more}data:\n{data}");
        std::fs::write(&path, text).expect("written");
    };
    let apply = || {
        let output = cluster.minictl(&["apply", "-f", &path]);
        (text(&output.stdout), text(&output.stderr))
    };
    let applied = |word: &str| (format!("configmap/large {word}\n"), String::new());
    let first = [("a", "a"), ("b", "b"), ("c", "c"), ("d", "d")];
    write(&first, "");
    assert_eq!(apply(), applied("created"));
    assert_eq!(apply(), applied("unchanged"));
    // `apply` removes keys that are no longer in the manifest, changes values that differ, and keeps keys that others
    // added.
    write(&[("a", "a"), ("b", "x")], "");
    assert_eq!(apply(), applied("configured"));
    let patched = cluster.minictl(&["patch", "configmap", "large", "-p", r#"{"data": {"other": "o"}}"#]);
    assert!(patched.status.success(), "{}", text(&patched.stderr));
    write(&[("a", "a")], "");
    assert_eq!(apply(), applied("configured"));
    let stored: ConfigMap = cluster.client().get("default", "large").await.expect("it is there");
    let stored: Vec<_> = stored.data.iter().map(|(key, value)| (key.as_str(), value.len())).collect();
    assert_eq!(stored, [("a", QUARTER), ("other", 1)]);

    // The data is immutable, so `apply` fails. Its hint must not suggest deleting the object, because that would lose
    // the data.
    write(&first, "immutable: true\n");
    assert!(cluster.minictl(&["create", "-f", &path]).stdout.is_empty(), "its name is taken");
    std::fs::write(&path, std::fs::read_to_string(&path).expect("read").replace("large", "fixed")).expect("written");
    assert!(cluster.minictl(&["create", "-f", &path]).status.success());
    std::fs::write(&path, std::fs::read_to_string(&path).expect("read").replace("aaa", "xxx")).expect("written");
    let (_, refused) = apply();
    assert!(refused.contains("immutable") && refused.contains("another name"), "{refused}");
    assert!(!refused.contains("delete"), "{refused}");
    cluster.local.stop().expect("taken down");
}
