//! Runs the commands in the guides on volume moves, backups and restores, and the example that the backup guide refers
//! to. The `console` blocks need a lost machine, and are covered by tests/tests/volume_data and tests/tests/install.

use minipod_tests::cluster::Cluster;

use super::shell::Shell;

const MOVE_PAGE: &str = include_str!("../../../docs/guides/move-data.md");
const PAGE: &str = include_str!("../../../docs/guides/backups.md");
const RESTORE_PAGE: &str = include_str!("../../../docs/guides/restore.md");

/// The lines of the blocks that have no language.
fn commands(page: &str) -> Vec<&str> {
    let blocks = page.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix('\n'));
    blocks.flat_map(str::lines).collect()
}

fn the_test_restore_is_isolated(shell: &Shell) {
    assert_eq!(shell.output_of("minictl exec db-0 -n trial -- ls /data"), "goods\n");
    assert!(shell.output_of("minictl get sa default -n trial -o yaml").contains("automountServiceAccountToken: false"));
    let ask =
        "minictl exec deployment/shop -n FROM -- timeout 3 wget -qO- http://db-0.db.TO.svc.cluster.local:5000/goods";
    for (from, to) in [("default", "default"), ("trial", "trial")] {
        shell.output_of(&format!("until {}; do sleep 0.2; done", ask.replace("FROM", from).replace("TO", to)));
    }

    shell.run(&ask.replace("FROM", "trial").replace("TO", "default")).expect_err("the original is out of reach");
    assert_eq!(shell.output_of("minictl get service shop -n trial -o jsonpath={.spec.type}").trim(), "ClusterIP");
    assert_eq!(shell.output_of("minictl get cronjob backup -n trial -o jsonpath={.spec.suspend}").trim(), "true");
}

#[tokio::test]
async fn the_documented_backup_commands_work() {
    let cluster = Cluster::start(&[("node-a", "8Gi"), ("node-b", "8Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.output_of("mkdir backups");
    shell.output_of("minictl patch serviceaccount default -p '{automountServiceAccountToken: false}'");
    let preparation = [MOVE_PAGE, PAGE].map(commands).concat();
    assert!(preparation.len() > 10 && commands(RESTORE_PAGE).len() > 6, "the pages' commands are not found");
    for command in preparation {
        shell.output_of(&command.replace("/mnt/backups", "$PWD/backups"));
    }
    shell.output_of("minictl exec db-0 -- sh -c 'echo coffee >/data/goods; touch /data/later'");
    // Another Service takes the node port of the Service `shop`.
    shell.output_of(
        r#"port=$(minictl get service shop -o 'jsonpath={.spec.ports[0].nodePort}') && minictl delete service shop &&
           minictl apply -f - <<<"{apiVersion: v1, kind: Service, metadata: {name: other},
             spec: {type: NodePort, ports: [{port: 80, nodePort: $port}]}}""#,
    );
    for command in commands(RESTORE_PAGE) {
        shell.output_of(command);
        if command.contains("--overwrite") {
            assert_eq!(shell.output_of("minictl exec db-0 -- sh -c 'ls /data; cat /data/goods'"), "goods\ntea\n");
        } else if command.contains("volume undo") {
            assert_eq!(shell.output_of("minictl exec db-0 -- ls /data"), "goods\nlater\n");
        } else if command.contains("--into-namespace") {
            the_test_restore_is_isolated(&shell);
        }
    }

    shell.output_of(
        "minictl apply -f deploy/examples/protected-data.yaml && minictl rollout status deployment/notebook",
    );
    shell.output_of("minictl exec deployment/notebook -- touch /data/mark && minictl volume move notes");
    shell.output_of(
        "minictl patch backupplan notes -p '{spec: {schedule: null, keep: null, keepDaily: null, keepWeekly: null}}'",
    );
    shell.output_of("minictl wait backupplan/notes --for=jsonpath={.status.phase}=Succeeded --timeout=1m");
    assert_eq!(shell.output_of("minictl exec deployment/notebook -- ls /data"), "mark\nnotes\n");
    shell.output_of("minictl backup restore latest --claim notes --overwrite");
    assert_eq!(shell.output_of("minictl exec deployment/notebook -- ls /data"), "count\nmark\nnotes\n");
    cluster.local.stop().expect("taken down");
}
