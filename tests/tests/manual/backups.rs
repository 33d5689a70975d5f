//! Runs the commands of docs/backups.md, and the example that the page names. The blocks of the form `console` need a
//! lost machine, and tests/tests/claim_data has them.

use minipod_tests::cluster::Cluster;

use super::shell::Shell;

const PAGE: &str = include_str!("../../../docs/backups.md");

/// The lines of the blocks that have no language.
fn commands() -> Vec<&'static str> {
    let blocks = PAGE.split("```").skip(1).step_by(2).filter_map(|block| block.strip_prefix('\n'));
    blocks.flat_map(str::lines).collect()
}

#[tokio::test]
async fn the_commands_of_the_page_work() {
    let cluster = Cluster::start(&[("node-a", "8Gi"), ("node-b", "8Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.output_of("mkdir backups");
    assert!(commands().len() > 10, "the page's commands are not found");
    for command in commands() {
        if command.contains("--overwrite") {
            shell.output_of("minictl exec db-0 -- rm /data/goods && minictl exec db-0 -- touch /data/later");
        }
        shell.output_of(&command.replace("/mnt/backups", "$PWD/backups"));
    }
    assert_eq!(shell.output_of("minictl exec db-0 -- ls /data"), "goods\n");

    shell.output_of(
        "minictl apply -f deploy/examples/protected-data.yaml && minictl rollout status deployment/notebook",
    );
    shell.output_of("minictl exec deployment/notebook -- touch /data/mark && minictl volume move notes");
    shell.output_of(r#"minictl patch backupplan notes -p '{"spec":{"schedule":null,"keep":null}}'"#);
    shell.output_of("minictl wait backupplan/notes --for=jsonpath={.status.phase}=Succeeded --timeout=1m");
    assert_eq!(shell.output_of("minictl exec deployment/notebook -- ls /data"), "count\nmark\nnotes\n");
    cluster.local.stop().expect("taken down");
}
