//! Runs the section "Try it" of docs/guides/sidecars.md, and checks what its comments promise.

use minipod_proto::Resource;
use minipod_tests::cluster::Cluster;
use minipod_tests::{kernel, wait};

use super::shell::Shell;

const PAGE: &str = include_str!("../../../docs/guides/sidecars.md");

/// The section's first code block in this language.
fn block(language: &str) -> &'static str {
    let (_, section) = PAGE.split_once("## Try it").expect("the section");
    let (_, rest) = section.split_once(&format!("```{language}\n")).expect("the block");
    rest.split_once("```").expect("the end of the block").0
}

#[tokio::test(flavor = "multi_thread")]
async fn the_documented_sidecar_commands_work() {
    let cluster = Cluster::start(&[("node", "2Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.save("logs.yaml", block("yaml"));
    let mut first_app = None;
    let mut promises = 0;

    for line in block("sh").lines() {
        let printed = shell.output_of(line);
        let pod = cluster.pod("shop").await.expect("the pod");
        let containers = || kernel::containers(pod.uid());
        let app = || containers().get("app").map(|app| (app.pid, app.start_ticks));
        first_app = first_app.or_else(app);

        let Some((_, promise)) = line.split_once(" # ") else { continue };
        match promise {
            "no restart" => {
                let row: Vec<&str> = printed.lines().skip(1).flat_map(str::split_whitespace).take(4).collect();
                assert_eq!(row, ["shop", "2/2", "Running", "0"], "{printed}");
            }
            "version 1" | "version 2" => {
                // A sidecar without a probe is ready before its script has written anything.
                wait::until_true("the sidecar's output", || !shell.output_of(line).is_empty()).await;
                assert_eq!(shell.output_of(line).lines().next(), Some(promise), "{line}");
            }
            "the sidecar stops, and the app keeps running" => {
                wait::until_true("the sidecar to end", || containers().keys().eq(["app"])).await;
            }
            _ => panic!("the test does not check the comment of {line:?}"),
        }

        assert_eq!(app(), first_app, "{line}");
        promises += 1;
    }

    assert_eq!(promises, 4);
    cluster.local.stop().expect("taken down");
}
