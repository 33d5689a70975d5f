//! Tests that an undo and a namespace's restore bring back what has served: template, ConfigMap, Secret and image.

use minipod_tests::app_registry::{push_version, start_with_registry};
use minipod_tests::registry::Registry;
use minipod_tests::wait;

use crate::manual::shell::Shell;

/// The app exits if its own name is the ConfigMap's setting.
const APP: &str = "apiVersion: apps/v1
kind: Deployment
metadata: {name: NAME, annotations: {minipod.dev/release: Guarded, minipod.dev/release-watch: 2s}}
spec:
  selector: {matchLabels: {app: NAME}}
  template:
    metadata: {labels: {app: NAME}}
    spec:
      terminationGracePeriodSeconds: 1
      containers:
      - name: app
        image: 'REGISTRY/app:latest'
        command: [sh, -c, 'trap exit TERM; test $SETTING != NAME || exit 1; sleep 9999 & wait']
        envFrom: [{configMapRef: {name: shared}}, {secretRef: {name: NAME}}]
";

/// Waits for the app's only pod, and returns its image version, setting and password.
fn content(shell: &Shell, app: &str) -> String {
    let pod = wait::blocking(&format!("one pod of {app}"), || {
        let pods = shell.run(&format!("minictl -n shop get pods -l app={app} -o name"))?;
        if pods.lines().count() == 1 { Ok(pods.trim().to_owned()) } else { Err(pods) }
    });
    shell.output_of(&format!("minictl -n shop exec {pod} -- sh -c 'echo -n $VERSION $SETTING $WORD'"))
}

/// Runs a minictl command, and waits until `web` has rolled it out.
fn roll_out(shell: &Shell, command: &str) -> String {
    shell.output_of(&format!("minictl -n shop {command} && minictl -n shop rollout status deployment/web"));
    content(shell, "web")
}

#[tokio::test(flavor = "multi_thread")]
async fn undo_and_restore_return_to_the_content_that_served() {
    let (cluster, registry) = start_with_registry(Registry::at).await;
    let shell = Shell::new(&cluster);
    let minictl = |words: &str| shell.output_of(&format!("minictl -n shop {words}"));
    let first_digest = push_version(&registry, "app:latest", "16");

    minictl("create namespace shop");
    minictl("create configmap shared --from-literal=SETTING=right");
    for app in ["web", "picky"] {
        minictl(&format!("create secret generic {app} --from-literal=WORD=first"));
        shell.save("app.yaml", &APP.replace("NAME", app).replace("REGISTRY", &registry.host));
        minictl("apply -f app.yaml");
        minictl(&format!("rollout status deployment/{app}"));
    }

    push_version(&registry, "app:latest", "17");
    assert_eq!(roll_out(&shell, "rollout restart deployment/web"), "17 right first");
    assert_eq!(roll_out(&shell, r#"patch configmap shared -p '{"data":{"SETTING":"picky"}}'"#), "17 picky first");
    shell.run("minictl -n shop rollout status deployment/picky").expect_err("it refuses the setting");

    // A wrong password passes the observation period. The undo takes back only the password.
    push_version(&registry, "app:latest", "18");
    assert_eq!(roll_out(&shell, r#"patch secret web -p '{"stringData":{"WORD":"typo"}}'"#), "17 picky typo");
    assert_eq!(roll_out(&shell, "rollout undo deployment/web"), "17 picky first");

    let why = minictl("why deployment/web");
    assert!(why.contains("1 of its pods still use an old content of Secret/web"), "{why}");
    let history = minictl("rollout history deployment/web -o json");
    assert!(
        history.contains(&first_digest) && history.contains("Secret/web") && !history.contains("typo"),
        "{history}"
    );

    assert_eq!(roll_out(&shell, "rollout undo deployment/web --to-revision 1"), "16 right first");
    assert_eq!(roll_out(&shell, "rollout undo deployment/web"), "17 picky first");

    let backups = cluster.local.names().data().join("backups");
    std::fs::create_dir(&backups).expect("a directory");
    minictl(&format!("backup destination default --directory a:{}", backups.display()));
    minictl("backup create");
    minictl("delete namespace shop");
    minictl("backup restore latest");

    for (app, served) in [("web", "17 picky first"), ("picky", "16 right first")] {
        minictl(&format!("rollout status deployment/{app}"));
        assert_eq!(content(&shell, app), served, "{app}");
    }
    assert_eq!(minictl("get configmap shared -o 'jsonpath={.data.SETTING}'").trim(), "picky");
    cluster.local.stop().expect("taken down");
}
