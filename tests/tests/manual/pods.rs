//! Runs the pod of the README and the commands of the concept page on pods.

use minipod_tests::{cluster::Cluster, wait};

use super::shell::Shell;

const PAGE: &str = include_str!("../../../docs/concepts/pods.md");

#[test]
fn the_readme_shows_the_example_pod() {
    let example = include_str!("../../../deploy/examples/web-pod.yaml");
    let start = example.find("apiVersion").expect("a manifest");

    assert!(include_str!("../../../README.md").contains(&format!("```yaml\n{}```", &example[start..])));
}

#[tokio::test]
async fn the_commands_of_the_concept_page_work() {
    let cluster = Cluster::start(&[("node-a", "8Gi")]).await;
    let shell = Shell::new(&cluster);

    let mut network_namespaces = Vec::new();
    for line in PAGE.lines().filter(|line| line.starts_with("minictl ")) {
        // A comment quotes what the container logs, which may take a moment to appear.
        let (command, expected) = line.split_once(" # ").unwrap_or((line, ""));
        let output = wait::until(line, || async {
            let output = shell.output_of(command);
            if output.contains(expected) { Ok(output) } else { Err(output) }
        })
        .await;

        if output.starts_with("net:[") {
            network_namespaces.push(output);
        }
    }

    assert!(matches!(&network_namespaces[..], [reader, writer] if reader == writer), "{network_namespaces:?}");
    assert_eq!(shell.output_of("minictl get pods -o name"), "");
    cluster.local.stop().expect("taken down");
}
