//! `minictl top` and `minictl version` on a real cluster.

use minipod_tests::cluster::{Cluster, pod, text};
use minipod_tests::wait;

const IMAGE: &str = "image: minipod.local/busybox, imagePullPolicy: Never";

/// The cells of a table, without its header row.
fn rows(cluster: &Cluster, words: &str) -> Vec<Vec<String>> {
    let output = cluster.minictl(&words.split(' ').collect::<Vec<_>>());
    assert!(output.status.success(), "{words}: {}", text(&output.stderr));
    text(&output.stdout).lines().skip(1).map(|line| line.split_whitespace().map(str::to_owned).collect()).collect()
}

fn number(cell: &str) -> u64 {
    cell.trim_end_matches(['m', 'M', 'i', '%']).parse().expect(cell)
}

#[tokio::test]
async fn pod_and_node_usage_is_measured_and_sorted() {
    let mut cluster = Cluster::start(&[("a", "1Gi"), ("b", "1Gi")]).await;
    // Files in /dev/shm count as the container's memory.
    for (name, node, script) in [
        ("large", "a", "dd if=/dev/zero of=/dev/shm/file bs=1M count=40; sleep 1000"),
        ("working", "b", "while :; do :; done"),
    ] {
        let app =
            format!("{{name: app, {IMAGE}, command: [sh, -c, '{script}'], resources: {{limits: {{cpu: 200m}}}}}}");
        let spec =
            format!("{{nodeName: {node}, containers: [{app}, {{name: idle, {IMAGE}, command: [sleep, '1000']}}]}}");
        let metadata = format!("{{name: {name}, labels: {{is: {name}}}}}");
        cluster.create(pod(&format!("apiVersion: v1\nkind: Pod\nmetadata: {metadata}\nspec: {spec}"))).await;
        cluster.until_phase(name, "Running").await;
    }
    // A busy machine may give the loop less than its limit for a while.
    wait::blocking("the use of both pods", || {
        let rows = rows(&cluster, "top pods --sort-by=cpu");
        let is_right = rows.len() == 2 && rows[0][0] == "working" && (20..=260).contains(&number(&rows[0][1]));
        (is_right && (40..50).contains(&number(&rows[1][2]))).then_some(()).ok_or(format!("{rows:?}"))
    });
    assert_eq!(rows(&cluster, "top pods -A --sort-by=memory")[0][..2], ["default", "large"]);
    let containers = rows(&cluster, "top pod -l is=working --containers");
    assert_eq!((containers.len(), &containers[1][..3]), (2, &["working", "idle", "0m"].map(String::from)[..]));
    assert!(rows(&cluster, "top pods -n other").is_empty());
    assert!(text(&cluster.minictl(&["top", "pod", "none"]).stderr).contains("none"));
    let nodes = rows(&cluster, "top nodes");
    assert!(nodes.len() == 2 && nodes.iter().all(|row| number(&row[3]) > 40 && number(&row[2]) <= 100), "{nodes:?}");
    assert!(text(&cluster.minictl(&["version"]).stdout).contains(concat!("apiserver: ", env!("CARGO_PKG_VERSION"))));

    // The other node's metrics are shown although one node is down.
    cluster.local.daemon("b").expect("an agent").kill();
    let output = cluster.minictl(&["top", "nodes", "--no-headers"]);
    let table = text(&output.stdout);
    let warning = text(&output.stderr);
    assert!(output.status.success() && warning.contains("no figures of node b"), "{table}{warning}");
    assert_eq!(table.lines().map(|line| line.contains("<unknown>")).collect::<Vec<_>>(), [false, true]);
    cluster.local.stop().expect("taken down");
}
