//! Tests the single-pod behaviour that Kubernetes' conformance suite requires. `testdata/conformance.txt` lists
//! manifests with the expected output of their containers. Other test files cover behaviour that one output cannot
//! show: probes, hooks, restarts and updates.

use crate::support::*;
use minipod_proto::v1::server_message::Message as ToAgent;
use minipod_proto::v1::{ConfigMap, ObjectMeta, Pod, Secret, SourceGone};

/// A case of `testdata/conformance.txt`: a pod and the expected output of its container.
struct Row {
    title: String,
    uid: String,
    pod: Pod,
    expected: String,
}

/// Parses one block of `testdata/conformance.txt`. The top of that file describes the format.
fn row(number: usize, block: &str) -> Row {
    let (title, rest) = block.split_once('\n').expect("a title");
    let (input, expected) = rest.split_once(">>>\n").unwrap_or_else(|| panic!("{title}: what does it say?"));
    let name = format!("row-{number:02}");
    let uid = format!("uid-row-{number:02}");
    let mut yaml = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}, labels: {{of: the row}}, annotations: {{note: 'a \"word\"'}}}}\nspec:\n  \
         restartPolicy: Never\n  terminationGracePeriodSeconds: 0\n"
    );

    let lines = |mark: &'static str| input.lines().filter_map(move |line| line.strip_prefix(mark));
    lines("P ").for_each(|line| yaml += &format!("  {line}\n"));
    yaml += "  containers:\n  - name: app\n    image: minipod.local/busybox\n    imagePullPolicy: Never\n";
    lines("C ").for_each(|line| yaml += &format!("    {line}\n"));
    let script: Vec<&str> = lines("$ ").collect();
    if !script.is_empty() {
        let script = serde_json::to_string(&script.join("\n")).expect("a string");
        yaml += &format!("    command: [sh, -c, {script}]\n");
    }

    lines("D ").for_each(|line| yaml += &format!("  {line}\n"));
    let expected = expected.trim_end().replace("$NAME", &name).replace("$UID", &uid);
    Row { title: title.to_owned(), pod: pod(&yaml, &uid), uid, expected }
}

fn config_map(name: &str, data: &[(&str, &str)], binary: &[(&str, &[u8])]) -> ToAgent {
    ToAgent::ConfigMap(ConfigMap {
        metadata: meta("default", name),
        data: data.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect(),
        binary_data: binary.iter().map(|(key, value)| ((*key).to_owned(), value.to_vec().into())).collect(),
        ..ConfigMap::default()
    })
}

fn secret(namespace: &str, name: &str, data: &[(&str, &str)]) -> ToAgent {
    ToAgent::Secret(Secret {
        metadata: meta(namespace, name),
        data: data.iter().map(|(key, value)| ((*key).to_owned(), value.as_bytes().to_vec().into())).collect(),
        ..Secret::default()
    })
}

fn meta(namespace: &str, name: &str) -> Option<ObjectMeta> {
    Some(ObjectMeta { namespace: namespace.into(), name: name.into(), ..ObjectMeta::default() })
}

async fn put_config_maps_and_secrets(node: &Node) {
    let data = [("data-1", "value-1"), ("data-2", "value-2"), ("data-3", "value-3")];
    let text = [("data_1", "value-1")];
    for (key, source) in [
        ("map", config_map("map", &data, &[("bytes", &[0, 0xff, 0x0a])])),
        ("text", config_map("text", &text, &[])),
        ("sec", secret("default", "sec", &data)),
        ("words", secret("default", "words", &text)),
        ("twin", secret("default", "twin", &[("data", "of this namespace")])),
        ("other twin", secret("other", "twin", &[("data", "of another one")])),
    ] {
        node.api.put_source(key, source).await;
    }
}

#[test]
fn a_pod_meets_kubernetes_conformance_requirements() {
    // An emulated machine would not finish the first pod in time if all started together.
    const AHEAD: usize = 3;
    on_a_node(|| async {
        let node = Node::with_agent().await;
        put_config_maps_and_secrets(&node).await;
        let table = include_str!("../testdata/conformance.txt");
        let rows: Vec<Row> =
            table.split("\n=== ").skip(1).enumerate().map(|(number, block)| row(number, block)).collect();
        assert!(rows.len() > 40, "{}", rows.len());

        let mut unstarted = rows.iter();
        for row in unstarted.by_ref().take(AHEAD) {
            node.api.put(row.pod.clone()).await;
        }

        let mut failures = Vec::new();
        for row in &rows {
            if let Some(next) = unstarted.next() {
                node.api.put(next.pod.clone()).await;
            }
            node.wait(&row.uid, &row.title, ended("app")).await;
            let output = node.log(&row.uid, "app", 0);
            if output.trim_end() != row.expected {
                failures.push(format!("{}: said\n{output}\ninstead of\n{}\n", row.title, row.expected));
            }
        }

        assert!(failures.is_empty(), "{}", failures.join("\n"));
        remove_pods(&node, rows.iter().map(|row| row.uid.as_str())).await;
    });
}

/// Conformance test "EmptyDir volumes should support (root|non-root,0644|0666|0777,default|tmpfs)".
#[test]
fn empty_dirs_of_both_kinds_hold_files_of_every_mode_and_user() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let mut cases = Vec::new();
        for user in [0, 1001] {
            for mode in ["644", "666", "777"] {
                for (medium, on_tmpfs) in [("", 0), ("Memory", 1)] {
                    let uid = format!("uid-{user}-{mode}-{on_tmpfs}");
                    let script = format!(
                        "umask 0; echo text > /v/f; chmod {mode} /v/f; stat -c '%a %u' /v/f; cat /v/f; \
                         grep ' /v ' /proc/mounts | cut -d' ' -f3 | grep -c tmpfs"
                    );
                    let mut pod = scripts(&uid, "Never", 0, &[("a:app", &script)]);
                    let spec = pod.spec_mut();
                    spec.security_context.get_or_insert_default().run_as_user = Some(user);
                    spec.volumes[0].empty_dir.get_or_insert_default().medium = medium.to_owned();
                    node.api.put(pod).await;
                    cases.push((uid, format!("{mode} {user}\ntext\n{on_tmpfs}\n")));
                }
            }
        }

        for (uid, expected) in &cases {
            node.wait(uid, "its end", ended("app")).await;
            assert_eq!(node.log(uid, "app", 0), *expected, "{uid}");
        }
        remove_pods(&node, cases.iter().map(|(uid, _)| uid.as_str())).await;
    });
}

/// Conformance test "optional updates should be reflected in volume", for ConfigMaps, Secrets and projected volumes.
#[test]
fn optional_values_are_added_updated_and_removed_in_running_pods() {
    on_a_node(|| async {
        let node = Node::with_agent().await;
        let one = [("data", "one")];
        let map = |name: &str, data: &[(&str, &str)]| config_map(name, data, &[]);
        for (key, source) in [
            ("map-goes", map("goes", &one)),
            ("map-changes", map("changes", &one)),
            ("goes", secret("default", "goes", &one)),
            ("changes", secret("default", "changes", &one)),
        ] {
            node.api.put_source(key, source).await;
        }

        let kinds = [
            "configMap: {name: NAME, optional: true}",
            "secret: {secretName: NAME, optional: true}",
            "projected: {sources: [{configMap: {name: NAME, optional: true}}]}",
            "projected: {sources: [{secret: {name: NAME, optional: true}}]}",
        ];

        let mut uids = Vec::new();
        for (number, kind) in kinds.iter().enumerate() {
            let uid = format!("uid-optional-{number}");
            let names = ["goes", "changes", "comes"];
            let volume = |name: &str| format!("{{name: {name}, {}}}", kind.replace("NAME", name));
            let mount = |name: &str| format!("{{name: {name}, mountPath: /{name}}}");
            let script = "while true; do now=; for name in goes changes comes; do now=\"$now $(cat /$name/data 2>/dev/null || echo -)\"; done; \
                          [ \"$now\" = \"$old\" ] || echo \"now$now\"; old=$now; sleep 0.05; done";
            let yaml = format!(
                "apiVersion: v1\nkind: Pod\nmetadata: {{name: optional-{number}}}\nspec:\n  terminationGracePeriodSeconds: 0\n  \
                 volumes: [{}]\n  containers:\n  - name: app\n    image: minipod.local/busybox\n    imagePullPolicy: Never\n    \
                 volumeMounts: [{}]\n    command: [sh, -c, {}]\n",
                names.map(volume).join(", "),
                names.map(mount).join(", "),
                serde_json::to_string(script).expect("a string")
            );
            node.api.put(pod(&yaml, &uid)).await;
            uids.push(uid);
        }

        for uid in &uids {
            node.wait_log(uid, "app", "now one one -\n").await;
        }

        let two = [("data", "two")];
        let gone = |kind: &str| {
            ToAgent::SourceGone(SourceGone { kind: kind.into(), namespace: "default".into(), name: "goes".into() })
        };
        for (key, source) in [
            ("map-goes", gone("ConfigMap")),
            ("map-changes", map("changes", &two)),
            ("map-comes", map("comes", &one)),
            ("goes", gone("Secret")),
            ("changes", secret("default", "changes", &two)),
            ("comes", secret("default", "comes", &one)),
        ] {
            node.api.put_source(key, source).await;
        }

        for uid in &uids {
            node.wait_log(uid, "app", "now - two one\n").await;
        }
        remove_pods(&node, uids.iter().map(String::as_str)).await;
    });
}

async fn remove_pods(node: &Node, uids: impl Iterator<Item = &str> + Clone) {
    for uid in uids.clone() {
        node.api.delete(uid, 0).await;
    }
    for uid in uids {
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    }
}
