//! Tests that minictl runs a kubeconfig's credential plugin, and when it must not.

use serde_json::{Value as Json, json};

use crate::support::home::{Home, assert_fails};
use crate::support::secure::{SecureCluster, SecureServer};
use crate::support::{ok, ran};

const V1: &str = "client.authentication.k8s.io/v1";
const WHOAMI: &str = "--kubeconfig kube/conf auth whoami";
/// Records each run as a line in `runs`, and prints the file with that run's number.
const PLUGIN: &str = r#"echo "$1 $TEAM" >>"$HOME/runs"; echo "$KUBERNETES_EXEC_INFO" >"$HOME/info"
    cat "$HOME/output-$(wc -l <"$HOME/runs")""#;

struct User {
    cluster: SecureCluster,
    server: SecureServer,
    home: Home,
}

impl User {
    /// `changes` replace fields of `exec`.
    fn with_exec(changes: &Json) -> User {
        let cluster = SecureCluster::new();
        let server = cluster.start_server();
        let home = Home::new();
        home.script("kube/login", PLUGIN);

        let mut exec = json!({
            "apiVersion": V1, "command": "./login", "args": ["get token"], "interactiveMode": "IfAvailable",
            "env": [{"name": "TEAM", "value": "shop"}],
        });
        json_patch::merge(&mut exec, changes);
        home.write("kube/conf", cluster.kubeconfig(&server.url).replace("token: anna", &format!("exec: {exec}")));
        User { cluster, server, home }
    }

    fn set_output(&self, run: usize, status: &Json) {
        let output = json!({"apiVersion": V1, "kind": "ExecCredential", "status": status});
        self.home.write(&format!("output-{run}"), output.to_string());
    }
}

#[test]
fn a_plugin_supplies_a_token_or_a_certificate() {
    let user = User::with_exec(&json!({"provideClusterInfo": true}));
    user.set_output(1, &json!({"token": "ben", "expirationTimestamp": "2999-01-01T00:00:00Z"}));
    assert!(ok(&user.home.run(WHOAMI)).starts_with("user:   ben\n"));
    assert_eq!(user.home.read("runs"), "get token shop\n");

    let info: Json = serde_json::from_str(&user.home.read("info")).expect("JSON");
    assert_eq!((&info["apiVersion"], &info["spec"]["interactive"]), (&json!(V1), &json!(false)));
    assert_eq!(info["spec"]["cluster"]["server"], user.server.url);

    let own = user.cluster.issue("carla", Vec::new());
    user.set_output(2, &json!({"clientCertificateData": own.certificate, "clientKeyData": own.key}));
    assert!(ok(&user.home.run(WHOAMI)).starts_with("user:   carla\n"));
}

#[test]
fn an_expired_token_is_replaced_before_the_next_request() {
    let user = User::with_exec(&json!({}));
    user.set_output(1, &json!({"token": "old", "expirationTimestamp": "2001-01-01T00:00:00Z"}));
    user.set_output(2, &json!({"token": "new"}));

    assert!(ok(&user.home.run(WHOAMI)).starts_with("user:   new\n"));
    assert_eq!(user.home.read("runs").lines().count(), 2);
}

#[test]
fn a_rejected_token_is_replaced_once() {
    let user = User::with_exec(&json!({}));
    for (run, token) in [(1, "revoked-1"), (2, "new"), (3, "revoked-3"), (4, "revoked-4"), (5, "too-late")] {
        user.set_output(run, &json!({"token": token}));
    }

    assert!(ok(&user.home.run(WHOAMI)).starts_with("user:   new\n"));
    assert_eq!(user.home.read("runs").lines().count(), 2);

    assert_fails(&user.home.run(WHOAMI), "the token is revoked");
    assert_eq!(user.home.read("runs").lines().count(), 4);
}

#[test]
fn a_plugin_that_cannot_supply_credentials_is_reported() {
    for (changes, why) in [
        (json!({"command": "minipod-test-login", "installHint": "ask the help desk"}), "hint: ask the help desk"),
        (json!({"command": "false"}), "credential plugin \"false\": it failed with exit status: 1"),
        (json!({"command": "echo"}), "want an ExecCredential in JSON"),
        (json!({"command": "yes"}), "credential plugin \"yes\""),
        (json!({"interactiveMode": "Always"}), "no terminal is available"),
    ] {
        assert_fails(&User::with_exec(&changes).home.run(WHOAMI), why);
    }
}

#[test]
fn a_plugin_runs_only_if_its_credentials_are_needed_for_minipod() {
    let user = User::with_exec(&json!({}));
    user.set_output(1, &json!({"token": "ben"}));
    let with_variable = || ran(user.home.command("auth whoami").env("KUBECONFIG", "kube/conf").output().expect("runs"));

    ok(&user.home.run(&format!("--token dora {WHOAMI}")));
    ok(&user.home.run("--kubeconfig kube/conf run web --image=nginx --dry-run=client"));
    let minipod = std::mem::replace(&mut user.cluster.state().version, "v1.36.0".to_owned());
    assert_fails(&with_variable(), "is not minipod");
    assert_eq!(user.home.read("runs"), "");

    user.cluster.state().version = minipod;
    assert!(ok(&with_variable()).starts_with("user:   ben\n"));
}
