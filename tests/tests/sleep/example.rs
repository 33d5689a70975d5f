//! Runs the section "Try it" of docs/guides/sleep.md, on pausing idle apps or scaling them to zero, and checks what its
//! comments promise.

use minipod_tests::cluster::Cluster;

use crate::manual::shell::Shell;

const PAGE: &str = include_str!("../../../docs/guides/sleep.md");

#[tokio::test(flavor = "multi_thread")]
async fn the_documented_sleep_commands_work() {
    let cluster = Cluster::start(&[("node", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let block = PAGE.split("```").nth(1).expect("a block").trim_start_matches("sh\n");
    let mut promises = 0;
    let mut previous = "";

    for line in block.lines() {
        let mut printed = shell.output_of(line);
        // A busy machine may take so long between the request and `why` that the app sleeps again.
        if line.contains("woken by") && printed.contains("nobody has used it") {
            printed = shell.output_of(&format!("{previous}\n{line}"));
        }

        previous = line;
        if let Some((_, promise)) = line.split_once(" # ") {
            assert!(printed.contains(promise), "{line}: {printed}");
            promises += 1;
        }
    }

    assert_eq!(promises, 3);
    cluster.local.stop().expect("taken down");
}
