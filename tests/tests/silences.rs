//! Tests what a tenant can silence, and which silences it sees.

use minipod_tests::cluster::Cluster;
use serde_json::Value;

use crate::manual::shell::Shell;

const SETUP: &str = "set -e
    minictl create namespace shop
    minictl create rolebinding anna -n shop --clusterrole=edit --user=anna
    minictl create secret generic own -n shop --from-literal=key=value
    minictl create secret generic foreign --from-literal=key=value
    minictl silence add secret/foreign --for 1h
    minictl silence add namespace/default --for 1h
    minictl silence add namespace/shop --for 1h";

fn silenced_names(shell: &Shell, flags: &str) -> Vec<String> {
    let printed = shell.output_of(&format!("minictl silence list -o json {flags}"));
    let list: Value = serde_json::from_str(&printed).expect("JSON");
    let items = list["items"].as_array().expect("items");
    items.iter().map(|item| item["name"].as_str().expect("a name").to_owned()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_sets_and_sees_only_the_silences_of_its_namespace() {
    let cluster = Cluster::start(&[("node-a", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    shell.output_of(SETUP);

    shell.output_of("minictl --as anna silence add secret/own -n shop --for 1h");
    for holder in ["secret/foreign", "namespace/shop", "node/node-a", "--cluster"] {
        let refused = shell.run(&format!("minictl --as anna silence add {holder} --for 1h")).expect_err(holder);
        assert!(refused.contains(r#"user "anna" cannot"#), "{refused}");
    }

    assert_eq!(silenced_names(&shell, "--as anna -n shop -A"), ["own", "shop"]);
    assert_eq!(silenced_names(&shell, ""), ["default", "shop", "foreign", "own"]);
    cluster.local.stop().expect("taken down");
}
