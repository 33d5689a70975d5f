//! Tests of `--help` and shell completion.

use std::process::Command;

use minipod_client::fake::Fake;
use minipod_proto::{Kind, Resource};

use crate::support::*;

/// Returns the completions that bash offers at the end of a line. Splits the line into words as bash does.
async fn offered(fake: &Fake, config: &std::path::Path, line: &str) -> String {
    let script = r#"source <("$0" completion bash); COMP_WORDS=(minictl "$@"); COMP_CWORD=$#
        _clap_complete_minictl minictl "${!#}"; echo "${COMPREPLY[@]}""#;
    let mut bash = Command::new("bash");
    bash.args(["-c", script, env!("CARGO_BIN_EXE_minictl-client")]).args(line.split(' '));
    bash.env_clear().env("MINIPOD_SERVER", fake.url()).env("MINIPOD_CONFIG", config);
    let output = ran(tokio::task::spawn_blocking(move || bash.output().expect("bash")).await.expect("it ends"));
    assert_eq!(output.stderr, "", "{line}");
    output.stdout.split_whitespace().filter(|word| !word.starts_with('-')).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn the_completion_knows_the_cluster() {
    let fake = fake().await;
    let mut elsewhere = running("web-far");
    elsewhere.meta_mut().namespace = "other".into();
    for pod in [running("web-1"), running("web-2"), running("web-$(id)"), elsewhere] {
        fake.put(pod);
    }

    let mut node = minipod_proto::v1::Node::default();
    node.meta_mut().name = "rack-1".into();
    fake.put(node);
    fake.put(crate::sidecars::release("Complete"));
    for (kind, name) in [(Kind::BackupDestination, "nas"), (Kind::ClusterBackupPlan, "nightly")] {
        let mut object = minipod_proto::v1::Object::empty(kind);
        object.meta_mut().expect("metadata").name = name.into();
        fake.put(object);
    }

    let dir = tempfile::tempdir().expect("a directory");
    let config = dir.path().join("config.yaml");
    std::fs::write(&config, "contexts: [{name: home}, {name: gone, server: 'http://127.0.0.1:1'}]").expect("written");
    for (line, expected) in [
        ("desc", "describe"),
        ("get conf", "configmaps"),
        ("get pods we", "web-1 web-2"),
        ("delete pod web-1 we", "web-2"),
        ("describe po/we", "po/web-1 po/web-2"),
        ("logs -n other we", "web-far"),
        ("--namespace = other why we", "web-far"),
        ("top pods we", "web-1 web-2"),
        ("logs web-1 -c l", "log"),
        ("exec web-1 --container = l", "log"),
        ("rollout status s", "statefulset sidecar"),
        ("rollout undo clustersidecar l", "logs"),
        ("rollout pause clustersidecar/", "clustersidecar/logs"),
        ("why clustersidecar/", "clustersidecar/logs"),
        ("explain side", "sidecars"),
        ("backup verify --from n", "nas"),
        ("backup resume n", "nightly"),
        ("drain r", "rack-1"),
        ("image ls --node r", "rack-1"),
        ("config use-context ", "home gone"),
        ("get pods --context h", "home"),
        ("--context gone logs we", ""),
    ] {
        assert_eq!(offered(&fake, &config, line).await, expected, "{line:?}");
    }
}

#[test]
fn the_help_has_examples_and_fits_the_terminal() {
    for (words, part) in [(&["--help"][..], "Exit codes:"), (&["top", "pods", "--help"], "  minictl top pods -A")] {
        let help = ran(command("", words).env("COLUMNS", "60").output().expect("minictl starts")).stdout;
        assert!(help.contains(part) && help.lines().all(|line| line.chars().count() <= 60), "{help}");
    }
}
