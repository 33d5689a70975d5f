//! Clusters on one machine. The tests check that their pods reach each other, also behind Docker's firewall rules, and
//! that two clusters share no user ids, and that a start does not wait for a node that cannot work.

mod isolation;

use std::collections::BTreeSet;
use std::path::Path;
use std::process::{Command, Output};
use std::time::Duration;

use minipod_tests::cluster::{Cluster, bin_dir, pod, text};
use minipod_tests::wait;

/// This environment variable is set for the inner test process, which runs in the network namespace with Docker's
/// rules.
const INSIDE: &str = "MINIPOD_TEST_BEHIND_DOCKERS_RULES";

/// Docker sets the policy of FORWARD to drop. Docker's other rules accept only packets of its own bridges, so they are
/// left out here.
const RULES: &str = "table ip filter { chain FORWARD { type filter hook forward priority filter; policy drop; }; }";

/// Network namespaces. Dropping this value deletes them.
struct Namespaces(Vec<String>);

impl Namespaces {
    fn add(&mut self, role: &str) -> String {
        let name = format!("mpt{}{role}", std::process::id());
        ip(&["netns", "add", &name]);
        self.0.push(name.clone());
        ip(&["-n", &name, "link", "set", "lo", "up"]);
        name
    }
}

impl Drop for Namespaces {
    fn drop(&mut self) {
        for name in &self.0 {
            // An error means that the namespace does not exist.
            let _ = Command::new("ip").args(["netns", "delete", name]).status();
        }
    }
}

fn run(program: &str, arguments: &[&str]) -> Output {
    Command::new(program).args(arguments).output().unwrap_or_else(|error| panic!("start {program}: {error}"))
}

fn ip(arguments: &[&str]) {
    let output = run("ip", arguments);
    assert!(output.status.success(), "ip {}: {}", arguments.join(" "), text(&output.stderr));
}

/// Runs a command in a network namespace. It keeps this process's mounts and other namespaces.
fn within(netns: &str, arguments: &[&str]) -> Output {
    run("nsenter", &[&[&format!("--net=/run/netns/{netns}"), "--"], arguments].concat())
}

/// Creates a network namespace with Docker's rules. A kernel setting there applies the rules to packets between the
/// ports of a bridge too.
fn machine_with_dockers_rules(namespaces: &mut Namespaces) -> String {
    let machine = namespaces.add("m");
    let setting = "/proc/sys/net/bridge/bridge-nf-call-iptables";
    let set = within(&machine, &["sh", "-c", &format!("echo 1 >{setting}")]);
    assert!(set.status.success(), "{setting}: {}; load it: modprobe br_netfilter", text(&set.stderr));
    let made = within(&machine, &["nft", RULES]);
    assert!(made.status.success(), "nft: {}", text(&made.stderr));
    machine
}

/// Whether two namespaces that are connected to the same bridge can reach each other.
fn ports_of_a_bridge_meet(machine: &str, [left, right]: [&str; 2]) -> bool {
    for (name, address) in [(left, "192.0.2.1/24"), (right, "192.0.2.2/24")] {
        if !within(machine, &["ip", "link", "show", name]).status.success() {
            ip(&["-n", machine, "link", "add", name, "type", "veth", "peer", "name", "eth0", "netns", name]);
            ip(&["-n", machine, "link", "set", name, "master", "bridge", "up"]);
            ip(&["-n", name, "address", "add", address, "dev", "eth0"]);
            ip(&["-n", name, "link", "set", "eth0", "up"]);
        }
    }

    // Three attempts, because the first packets of a new port can be lost.
    within(left, &["busybox", "ping", "-c", "3", "-W", "1", "192.0.2.2"]).status.success()
}

fn manifest(name: &str, node: &str) -> String {
    format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {name}}}\nspec:\n  terminationGracePeriodSeconds: 0\n  \
         nodeSelector: {{kubernetes.io/hostname: {node}}}\n  containers:\n  - name: app\n    \
         image: minipod.local/busybox\n    imagePullPolicy: IfNotPresent\n    command: [sleep, infinity]\n"
    )
}

async fn pods_of_two_nodes_meet() {
    let cluster = Cluster::start(&[("node-a", "1Gi"), ("node-b", "1Gi")]).await;
    for (name, node) in [("left", "node-a"), ("right", "node-b")] {
        cluster.create(pod(&manifest(name, node))).await;
        cluster.until_phase(name, "Running").await;
    }

    for (from, to) in [("left", "right"), ("right", "left")] {
        let address = cluster.pod(to).await.expect("it is there").status().pod_ip.clone();
        wait::until(&format!("{from} to reach {to} at {address}"), || async {
            cluster.exec(from, "app", &["ping", "-c", "1", "-W", "1", &address]).await
        })
        .await;
    }

    // The server must see the client's own address, because there is no address translation between pods.
    let left = cluster.pod("left").await.expect("it is there").status().pod_ip.clone();
    let right = cluster.pod("right").await.expect("it is there").status().pod_ip.clone();
    let serve = cluster.exec("right", "app", &["timeout", "60", "nc", "-l", "-p", "8080", "-e", "netstat", "-tn"]);
    let ask = wait::until("an answer of right", || async {
        cluster.exec("left", "app", &["nc", "-w", "3", &right, "8080"]).await
    });
    let (_, seen) = tokio::join!(serve, ask);
    assert!(seen.contains(&format!("{left}:")), "{left} is not among the connections of right:\n{seen}");

    for name in ["left", "right"] {
        cluster.delete_completely(name).await;
    }
    cluster.local.stop().expect("taken down");
}

#[test]
fn up_fails_at_once_on_a_machine_without_writable_cgroups() {
    let script = "for point in $(findmnt -rn -t cgroup,cgroup2 -o TARGET); do mount -o remount,bind,ro $point; done
        exec timeout -s INT 120 \"$0\" up --isolated --node=a";
    let minictl = bin_dir().join("minictl");
    let failed = run("unshare", &["--mount", "--propagation=slave", "sh", "-ec", script, &minictl.to_string_lossy()]);

    let said = text(&failed.stderr);
    assert!(failed.status.code() == Some(1) && said.contains("a (pods cannot get cgroups"), "{said}");
}

#[tokio::test(flavor = "multi_thread")]
async fn no_two_pods_on_a_host_share_a_uid_range() {
    let nodes = [("node-a", "1Gi"), ("node-b", "1Gi")];
    let clusters = [Cluster::start(&nodes).await, Cluster::start(&nodes).await];
    let mut firsts = BTreeSet::new();
    for cluster in &clusters {
        for (node, _) in nodes {
            let own = manifest(node, node).replace("spec:\n", "spec:\n  hostUsers: false\n");
            cluster.create(pod(&own)).await;
            cluster.until_phase(node, "Running").await;
            // The three numbers are the first id in the pod, the first id on the machine, and the number of ids.
            let map = cluster.exec(node, "app", &["cat", "/proc/self/uid_map"]).await.expect("its users");
            let numbers: Vec<u32> = map.split_whitespace().map(|word| word.parse().expect("a number")).collect();
            assert!(numbers.len() == 3 && numbers[0] == 0 && numbers[2] == 65_536, "{map}");
            firsts.insert(numbers[1]);
        }
    }

    assert_eq!(firsts.len(), 4, "{firsts:?}");
    let apart = |(one, next): (&u32, &u32)| next - one >= 65_536;
    assert!(firsts.iter().zip(firsts.iter().skip(1)).all(apart), "{firsts:?}");

    for cluster in clusters {
        for (node, _) in nodes {
            cluster.delete_completely(node).await;
        }
        cluster.local.stop().expect("taken down");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn pods_on_two_nodes_connect_despite_docker_firewall_rules() {
    if std::env::var_os(INSIDE).is_some() {
        pods_of_two_nodes_meet().await;
        return;
    }
    let mut namespaces = Namespaces(Vec::new());
    let machine = machine_with_dockers_rules(&mut namespaces);
    let left = namespaces.add("l");
    let right = namespaces.add("r");
    ip(&["-n", &machine, "link", "add", "bridge", "type", "bridge"]);
    ip(&["-n", &machine, "link", "set", "bridge", "up"]);
    // First check that these rules really block packets on a bridge. Otherwise the rest of the test would prove
    // nothing.
    assert!(!ports_of_a_bridge_meet(&machine, [&left, &right]), "the rules drop what crosses a bridge");
    assert!(within(&machine, &["nft", "delete table ip filter"]).status.success());
    assert!(ports_of_a_bridge_meet(&machine, [&left, &right]), "and it was the rules");
    assert!(within(&machine, &["nft", RULES]).status.success());

    // Docker's own networks may take the subnets of the first clusters.
    for number in 0..20 {
        ip(&["-n", &machine, "address", "add", &format!("172.29.{number}.2/24"), "dev", "bridge"]);
    }

    // Run this same test again as a process in that network namespace.
    let own = std::env::current_exe().expect("the test's program");
    let mut inner = tokio::process::Command::new("nsenter");
    inner.arg(format!("--net={}", Path::new("/run/netns").join(&machine).display())).arg("--").arg(own);
    inner
        .args(["--exact", "local_network::pods_on_two_nodes_connect_despite_docker_firewall_rules", "--nocapture"])
        .env(INSIDE, "1");
    let ended = tokio::time::timeout(Duration::from_secs(240), inner.kill_on_drop(true).status()).await;
    let ended = ended.expect("it ends within four minutes").expect("nsenter starts");
    assert!(ended.success(), "behind the rules: {ended}");
}
