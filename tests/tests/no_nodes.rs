//! Runs the script of docs/guides/operator-tests.md as an unprivileged user.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};

use minipod_tests::cluster::{bin_dir, text};

const PAGE: &str = include_str!("../../docs/guides/operator-tests.md");
const USER: u32 = 54_321;

/// Stands in for the tests of the guide's reader.
const TESTS: &str = r#"
minictl get serviceaccount/default service/kubernetes -o name
minictl up 2>&1 | grep -o 'needs root'
minictl create namespace shop >/dev/null
minictl create deployment web -n shop --image=web >/dev/null
until minictl get pods -n shop -o name | grep -q .; do sleep 0.05; done
minictl delete deployment web -n shop >/dev/null
while minictl get replicasets,pods -n shop -o name | grep -q .; do sleep 0.05; done
minictl create configmap left -n shop >/dev/null
minictl delete namespace shop >/dev/null
while minictl get namespaces -o name | grep -q shop; do sleep 0.05; done
"#;

#[test]
fn a_rootless_cluster_collects_garbage_and_finalizes_namespaces() {
    // The user may be unable to enter the checkout. The directory name checks that the variables are quoted correctly.
    let dir = tempfile::Builder::new().prefix("it's $here").tempdir().expect("a directory");
    fs::set_permissions(&dir, Permissions::from_mode(0o1777)).expect("a mode");
    for program in ["minictl", "minipod-apiserver", "minipod-scheduler"] {
        let from = bin_dir().join(program).canonicalize().expect("built");
        let to = dir.path().join(program);
        fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).map(drop)).expect("a copy");
    }
    let script = PAGE.split("```").nth(1).and_then(|block| block.strip_prefix("sh")).expect("a script");
    let mut shell = Command::new("timeout");
    shell.args(["90", "bash", "-c", &script.replace("USE_EXISTING_CLUSTER=true go test ./...", TESTS)]);
    shell.env_clear().env("PATH", format!("{}:/usr/bin:/bin", dir.path().display())).env("TMPDIR", dir.path());
    let output = shell.uid(USER).gid(USER).current_dir(&dir).stdin(Stdio::null()).output().expect("a shell");

    let printed = text(&output.stdout);
    assert!(output.status.success(), "{printed}{}", text(&output.stderr));
    // The cluster's number depends on the ports that other tests use.
    let number = printed.trim_matches(|letter: char| !letter.is_ascii_digit());
    assert_eq!(printed, format!("serviceaccount/default\nservice/kubernetes\nneeds root\ncluster {number} is down\n"));
    for place in ["run", "data"] {
        let left = fs::read_dir(dir.path().join(format!("minipod-{USER}/{place}"))).expect("the user's directory");
        assert_eq!(left.count(), 0, "{place}");
    }
}
