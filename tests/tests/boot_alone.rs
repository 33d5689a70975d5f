//! Boots nodes while no API server responds. `chaos/faults/alone.rs` adds lost writes, damage and changes meanwhile.

use std::fs;
use std::process::Command;

use minipod_proto::Resource;
use minipod_proto::v1::Pod;
use minipod_tests::boot_alone::{kill_servers, local_status, reboot, record_dir, restart_servers, until_recorded};
use minipod_tests::cluster::{Cluster, example};
use minipod_tests::filebox::{App, DEPLOYMENTS, Load, NAMESPACE, Source, Writer};
use minipod_tests::{kernel, wait};

use crate::manual::shell::Shell;

/// The processes of the containers of these pods, with their start times.
fn processes(pods: &[Pod]) -> Vec<(u32, u64)> {
    let containers = pods.iter().flat_map(|pod| kernel::containers(pod.uid()).into_values());
    containers.map(|process| (process.pid, process.start_ticks)).collect()
}

async fn pods_of(cluster: &Cluster, namespace: &str) -> Vec<Pod> {
    cluster.client().list::<Pod>(&minipod_client::Query::namespace(namespace)).await.expect("the pods").items
}

#[tokio::test(flavor = "multi_thread")]
async fn the_reference_app_returns_after_a_shutdown_and_runs_on_when_the_server_does() {
    let mut cluster = Cluster::start(&[("a", "4Gi")]).await;
    let app = App::prepare(&cluster);
    app.start(Source::Compose);
    until_recorded(&cluster, 0, DEPLOYMENTS.len()).await;
    let pods = pods_of(&cluster, NAMESPACE).await;
    let writer = Writer::start(app.address(), &Load::default());
    writer.until_acknowledged(10);

    // The API server sees the pods stop, and takes them out of their Services.
    let agent = cluster.local.daemon("a").expect("an agent");
    assert!(Command::new("kill").args(["-s", "PWR", &agent.pid().to_string()]).status().expect("kill").success());
    wait::until_true("the shutdown", || agent.ended().is_some()).await;
    kill_servers(&mut cluster);
    reboot(&mut cluster, "a");

    let before = writer.writes().iter().filter(|write| write.is_acknowledged()).count();
    writer.until_acknowledged(before + 10);
    let database = Vec::from_iter(pods.into_iter().filter(|pod| pod.name().starts_with("db-")));
    let alone = processes(&database);

    restart_servers(&mut cluster);
    assert_eq!(app.check(&writer.stop()), []);
    assert_eq!((alone.len(), processes(&database)), (1, alone));
    cluster.local.stop().expect("taken down");
}

/// Two clients of the example's site, of which a policy lets only one out.
fn clients(node: &str) -> String {
    let client = |name: &str| {
        format!(
            "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, labels: {{app: {name}}}}}, spec: {{nodeName: {node}, \
             terminationGracePeriodSeconds: 1, containers: [{{name: main, image: minipod.local/busybox, \
             imagePullPolicy: Never, command: [sh, -c, 'while sleep 1; do timeout 2 wget -qO- http://site/ || echo \
             failed; done']}}]}}}}\n---\n"
        )
    };
    let policy = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: jail}, \
        spec: {podSelector: {matchLabels: {app: jailed}}, policyTypes: [Egress]}}";
    [client("free"), client("jailed"), policy.to_owned()].concat()
}

#[tokio::test(flavor = "multi_thread")]
async fn two_nodes_boot_with_their_names_policies_and_sites_and_minictl_shows_them() {
    let mut cluster = Cluster::start(&[("a", "1Gi"), ("b", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let slot = cluster.local.names();
    let on = |node: usize| format!("MINIPOD_RUN_DIR={} minictl", slot.node_run_dir(node).display());
    let on_a = on(0);
    let on_b = on(1);
    let fetch = format!("curl -fsSk -m 3 --resolve site.test:443:{} https://site.test/", slot.node_ip(0));

    shell.save("example.yaml", &example("power-cut.yaml"));
    shell.save("clients.yaml", &clients("b"));
    shell.output_of("set -e; minictl cordon b; minictl apply -f example.yaml; minictl apply -f clients.yaml");
    wait::blocking("the site", || shell.run(&fetch));
    cluster.until_output_has(&["logs", "free"], "hello").await;
    until_recorded(&cluster, 0, 2).await;
    until_recorded(&cluster, 1, 2).await;

    let on_disk = fs::read_dir(record_dir(&cluster, 0)).expect("a record").flatten();
    let on_disk = Vec::from_iter(on_disk.flat_map(|file| fs::read(file.path()).unwrap_or_default()));
    assert!(["hello from", "PRIVATE KEY"].iter().all(|secret| !String::from_utf8_lossy(&on_disk).contains(secret)));

    kill_servers(&mut cluster);
    ["a", "b"].into_iter().for_each(|node| reboot(&mut cluster, node));
    assert_eq!(wait::blocking("the site", || shell.run(&fetch)), "hello from a sealed Secret\n");
    let log_of = |pod: &str, line: &str| {
        wait::blocking(line, || {
            let log = shell.run(&format!("{on_b} logs {pod}"))?;
            if log.matches(line).count() >= 2 { Ok(log) } else { Err(log) }
        })
    };
    log_of("free", "hello");
    assert!(!log_of("jailed", "failed").contains("hello"));

    let shown = shell.run(&format!("{on_a} get pods")).expect_err("no API server");
    let row = |name: &str| shown.lines().find(|line| line.contains(name)).unwrap_or_default();
    assert!(row(" site-").ends_with("runs") && row(" report-").ends_with("it must run only once"), "{shown}");

    // A pod that started now would have no nameserver for the rest of its life.
    cluster.local.power_off("b").expect("switched off");
    fs::write(cluster.local.names().node_data_dir(1).join("network-rules"), "").expect("written");
    cluster.local.restart("b").expect("switched on");
    let status = wait::blocking("the node's status", || local_status(&cluster, 1));
    assert!(status.pods.iter().all(|pod| pod.state.ends_with("its copy of the Services")), "{status:?}");

    // The pod gets its token afterwards, and a node that opts out or is removed keeps nothing.
    restart_servers(&mut cluster);
    wait::blocking("a token", || {
        shell.run("minictl exec free -- cat /var/run/secrets/kubernetes.io/serviceaccount/token")
    });
    wait::until_true("the status to go", || local_status(&cluster, 1).is_err()).await;
    shell.run("minictl label node a minipod.dev/boot-record=of").expect_err("a misspelled value");
    shell.output_of("set -e; minictl label node a minipod.dev/boot-record=off; minictl delete node b");
    wait::until_true("the records to go", || (0..2).all(|node| !record_dir(&cluster, node).exists())).await;
    cluster.local.stop().expect("taken down");
}
