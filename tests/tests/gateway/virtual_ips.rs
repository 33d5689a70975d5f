//! Tests virtual IPs that fail over between nodes, for LoadBalancer Services, the gateway (the built-in reverse proxy)
//! and the API. Each node's virtual IP daemon (a "voter") takes part in electing an address's owner (its "holder").

use std::net::{Shutdown, TcpStream};
use std::sync::{Arc, Weak};

use minictl_machine::local::{NodeOptions, Options};
use minipod_tests::cluster::{Cluster, bin_dir};
use minipod_tests::web::{free_address, holders, until_vip_owner};
use minipod_tests::{kernel, wait};

use super::client::until_response;
use super::site::{gateway_pids, ingress, listen_on_node, node_ip, start_web};
use crate::manual::shell::Shell;

const NODES: [(&str, &str); 3] = [("node-0", "1Gi"), ("node-1", "1Gi"), ("node-2", "1Gi")];

fn balancer(name: &str, more: &str) -> String {
    let spec = format!("type: LoadBalancer, selector: {{app: web}}, ports: [{{port: 80, targetPort: http}}], {more}");
    format!("{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {{{spec}}}}}")
}

fn voters(cluster: &Cluster, index: usize) -> Vec<kernel::Process> {
    let dir = cluster.local.names().node_run_dir(index).join("addresses");
    kernel::processes_with_argument(&dir.to_string_lossy())
}

#[tokio::test(flavor = "multi_thread")]
async fn virtual_ips_survive_the_loss_of_their_machines() {
    let mut cluster = Cluster::start(&NODES).await;
    let shell = Shell::new(&cluster);
    let [first, local, of_gateway] = [201, 202, 210].map(|last| free_address(&cluster, last));
    // All pods run on the first node, which stays healthy.
    shell.output_of("minictl cordon node-1 && minictl cordon node-2");
    start_web(&shell);
    shell.output_of("minictl uncordon node-1 && minictl uncordon node-2");
    assert!(voters(&cluster, 0).is_empty());
    let taken = shell.run(&format!("minictl address set --pool {}-{local}", node_ip(&cluster, 1)));
    assert!(taken.is_err_and(|output| output.contains("node node-1 has this address")));

    shell.output_of(&format!("minictl address set --pool {first}-{local} --gateway {of_gateway}"));
    cluster.create_all(&balancer("local", &format!("externalTrafficPolicy: Local, loadBalancerIP: {local}"))).await;
    cluster.until_output_has(&["get", "service", "local"], &local.to_string()).await;
    cluster.create_all(&balancer("first", "")).await;
    cluster.until_output_has(&["get", "service", "first"], &first.to_string()).await;
    cluster.create_all(&balancer("third", "")).await;
    cluster.until_output_has(&["why", "service/third"], "the pool has no free one").await;
    // Switching to an unusable pool revokes no address, and a Service that gets an address from it is told why it does
    // not work.
    assert!(shell.run("minictl address set --pool 192.0.2.1 2>&1").is_ok_and(|output| output.contains("first keeps")));
    cluster.until_output_has(&["why", "service/third"], "192.0.2.1 of the pool lies in no network of the nodes").await;
    cluster.create_all(&ingress("web", "web.localhost")).await;
    cluster.until_output_has(&["get", "ingress", "web"], &of_gateway.to_string()).await;

    // All three use port 80. Only the gateway passes the client's address to the pod.
    let client = cluster.local.names().gateway();
    let all_answer = || {
        assert_eq!(until_response(first, "any", "/", "200"), "200 version 1 for");
        assert_eq!(until_response(local, "any", "/peer", "200"), format!("200 {client}"));
        assert_eq!(until_response(of_gateway, "web.localhost", "/", "200"), format!("200 version 1 for {client}"));
    };
    all_answer();
    assert_eq!(until_vip_owner(&cluster, local, &[]), 0);
    cluster.until_output_has(&["address", "list"], "service default/local   node-0").await;

    // A partitioned node keeps an address while another node also claims it. Once they reconnect, one yields.
    let cut = until_vip_owner(&cluster, of_gateway, &[]);
    cluster.cut_link(NODES[cut].0, true);
    wait::until_true("a second holder", || holders(&cluster, of_gateway).iter().any(|holder| *holder != cut)).await;
    until_response(of_gateway, "unknown.localhost", "/", "404");
    cluster.cut_link(NODES[cut].0, false);
    for address in [first, local, of_gateway] {
        until_vip_owner(&cluster, address, &[]);
    }
    all_answer();

    // The rest needs no API server and no agent.
    for (name, _) in NODES {
        cluster.local.daemon(name).expect("the agent").kill();
    }
    cluster.local.daemon("apiserver").expect("the API server").kill();
    let without_gateway = until_vip_owner(&cluster, of_gateway, &[]);
    gateway_pids(&cluster, without_gateway).into_iter().for_each(kernel::kill);
    until_vip_owner(&cluster, of_gateway, &[without_gateway]);
    all_answer();
    // The kernel removes an address that nobody renews.
    let silent = until_vip_owner(&cluster, first, &[]);
    voters(&cluster, silent).iter().for_each(|voter| kernel::kill(voter.pid));
    until_vip_owner(&cluster, first, &[silent]);
    until_response(first, "any", "/", "200");

    for daemon in ["apiserver", "node-0", "node-1", "node-2"] {
        cluster.local.restart(daemon).expect("it starts again");
    }
    wait::blocking("the API server", || shell.run("minictl delete service local first third --ignore-not-found"));
    shell.output_of("minictl address set --pool none --gateway none");
    let is_clean =
        || (0..3).all(|index| voters(&cluster, index).is_empty()) && holders(&cluster, of_gateway).is_empty();
    wait::until_true("no process and no address", is_clean).await;
    cluster.local.stop().expect("taken down");
}

#[tokio::test(flavor = "multi_thread")]
async fn virtual_ips_stay_within_one_site() {
    let nodes = NODES[..2].iter().map(|(name, memory)| NodeOptions::with_memory(name, memory)).collect();
    let options = Options { apiserver_flags: vec!["--node-grace=3s".into()], ..Options::new(bin_dir(), nodes) };
    let cluster = Cluster::start_with(options).await;
    let shell = Shell::new(&cluster);
    let address = free_address(&cluster, 200);

    // Like two homes with one subnet, the nodes do not hear each other's heartbeats.
    for (index, site) in ["home", "cabin"].into_iter().enumerate() {
        shell.output_of(&format!(
            "PATH=$PATH:/usr/sbin; minictl label node node-{index} minipod.dev/site={site} && ip netns exec {} nft \
             'add table ip apart; add chain ip apart in {{ type filter hook input priority 0; }}; \
             add rule ip apart in udp dport 7658 drop'",
            cluster.local.names().netns(index)
        ));
    }

    let printed = shell.output_of(&format!("minictl address set --pool {address} 2>&1"));
    assert!(printed.contains("several sites are in the network of these addresses: cabin, home"), "{printed}");
    cluster.create_all(&balancer("first", "")).await;
    cluster.until_output_has(&["address", "list"], "these nodes are in different sites (cabin, home)").await;

    // The API server chooses a site by itself, and the administrator chooses the other one.
    let first = until_vip_owner(&cluster, address, &[]);
    let [chosen, other] = if first == 0 { ["home", "cabin"] } else { ["cabin", "home"] };
    assert!(shell.output_of("minictl address list 2>&1").contains(&format!("stay in site {chosen}")));
    shell.output_of(&format!("minictl address set --site {other}"));
    until_vip_owner(&cluster, address, &[first]);
    cluster.local.stop().expect("taken down");
}

/// Makes the API server reachable on a node until the result is dropped. A local cluster runs its API servers
/// elsewhere.
fn relay_api(cluster: &Cluster, index: usize, server: &str, port: u16) -> Arc<()> {
    let listener = listen_on_node(cluster, index, port);
    let server = server.to_owned();
    let running = Arc::new(());
    let is_running: Weak<()> = Arc::downgrade(&running);
    std::thread::spawn(move || {
        for client in listener.incoming().flatten().take_while(|_| is_running.strong_count() > 0) {
            let Ok(upstream) = TcpStream::connect(&server) else { continue };
            let client = Arc::new(client);
            let upstream = Arc::new(upstream);
            for (from, to) in [(Arc::clone(&client), Arc::clone(&upstream)), (upstream, client)] {
                std::thread::spawn(move || {
                    // Whether the copy finishes or fails, the peer sees the same shutdown.
                    let _ = std::io::copy(&mut &*from, &mut &*to);
                    let _ = to.shutdown(Shutdown::Write);
                });
            }
        }
    });
    running
}

#[tokio::test(flavor = "multi_thread")]
async fn the_api_virtual_ip_moves_to_a_ready_server() {
    let cluster = Cluster::start(&NODES[..2]).await;
    let shell = Shell::new(&cluster);
    let address = free_address(&cluster, 200);
    let server = shell.output_of("sed -n 's|.*server: \"*https://\\([0-9.:]*\\).*|\\1|p' admin.conf | head -n 1");
    let port = server.trim().rsplit_once(':').and_then(|(_, port)| port.parse().ok()).expect("the secure port");
    shell.output_of(&format!("minictl address set --api {address}"));
    cluster.until_output_has(&["address", "list"], "no ready node of that network has a ready API server").await;

    let on_first = relay_api(&cluster, 0, server.trim(), port);
    assert_eq!(until_vip_owner(&cluster, address, &[]), 0);
    let kubeconfig = shell.output_of("minictl --kubeconfig admin.conf create kubeconfig default | tee new.conf");
    assert_eq!(
        kubeconfig.split("https://").nth(1).and_then(|rest| rest.split(':').next()),
        Some(&*address.to_string())
    );
    let ask = format!("minictl --kubeconfig new.conf --server https://{address}:{port} auth whoami");
    assert!(wait::blocking("the API", || shell.run(&ask)).contains("system:serviceaccount:default:default"));

    let _on_second = relay_api(&cluster, 1, server.trim(), port);
    drop(on_first);
    assert_eq!(until_vip_owner(&cluster, address, &[0]), 1);
    wait::blocking("the API", || shell.run(&ask));
    cluster.local.stop().expect("taken down");
}
