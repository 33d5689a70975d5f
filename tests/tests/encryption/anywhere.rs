//! Tests an encrypted cluster of public servers and home machines behind NAT. Each `Site` is one machine's location on
//! a simulated internet, and a relay is a node that forwards packets between nodes without a direct path.
//!
//! The cluster is slow to start, so all subtests share it. The test continues after a failed subtest, and reports all
//! failures at the end.

use std::fs;
use std::net::Ipv4Addr;

use minipod_proto::publishing;
use minipod_proto::sleep::Depth;
use minipod_tests::cluster::{bin_dir, image};
use minipod_tests::netns::Netns;
use minipod_tests::sleeper::SleepingApp;
use minipod_tests::world::internet::{NARROW_BYTES, Site};
use minipod_tests::world::{DEVICE, WanCluster, pod_of, until};

use super::markers::{self, SERVICES, Talkers, assert_encrypted_during, host, until_all_arrive};
use crate::volume_data::claims::VolumePod;
use crate::volume_data::user::{User, assert_has};

/// The files that the servers serve, with their sizes in bytes. Even the smaller one spans many packets.
const LARGE_FILE: &str = "large";
const LARGE_FILE_BYTES: usize = 10_000_000;
const PAGE_FILE: &str = "page";
const PAGE_FILE_BYTES: usize = 300_000;
/// The sites whose machines have an IPv4 address.
const WITH_IPV4: [Site; 5] = [Site::Hub, Site::Rented, Site::Cloud, Site::Home, Site::Mobile];

#[test]
fn machines_on_different_networks_form_one_encrypted_cluster() {
    WanCluster::run(&[Site::Cloud, Site::Home, Site::Mobile, Site::Six], |world| {
        start_backends(world);
        world.part("10 MB between all pods", all_pairs_carry_10_mb);
        world.part("pods to machines", pods_reach_all_machines);
        world.part("Services", services_answer_everywhere);
        world.part("node ports and the gateway", visitors_get_in);
        world.part("ports at loopback and on private nodes", restricted_ports_stay_private);
        world.part("calls of the API", pods_call_the_api);
        world.part("a NetworkPolicy", a_policy_knows_relayed_senders);
        world.part("outgoing IPv6", super::ipv6::pods_of_an_ipv6_only_node_reach_the_outside);
        world.part("sleep", relayed_clients_wake_apps);
        world.part("a volume's move", a_volume_moves_between_homes);
        world.part("the truth about relayed and narrow paths", commands_name_relayed_paths);
        world.part("the truth about a broken path", commands_name_a_broken_path);

        world.part("the control of the capture", markers::the_capture_sees_plain_text);
        let mut talkers = None;
        assert_encrypted_during(world, "the start of the talkers", |world| talkers = Some(Talkers::start(world)));
        assert_encrypted_during(world, "a restart of all agents", restart_agents);
        assert_encrypted_during(world, "a boot", |world| world.reboot(Site::Home));
        assert_encrypted_during(world, "a join", join_the_cabin);
        assert_encrypted_during(world, "a node's removal", remove_the_cabin);
        assert_encrypted_during(world, "the loss of all firewall rules", |world| {
            on_all_machines(world, "nft flush ruleset");
        });
        assert_encrypted_during(world, "the loss of all devices", delete_devices);
        world.part("the paths at the end", |world| world.until_paths_work());
    });
}

/// The name of the host-network pod on a site's machine.
fn machine_of(site: Site) -> String {
    format!("machine-{}", site as u8)
}

fn start_backends(world: &WanCluster) {
    for (name, bytes) in [(LARGE_FILE, LARGE_FILE_BYTES), (PAGE_FILE, PAGE_FILE_BYTES)] {
        let mut content = vec![0; bytes];
        fastrand::fill(&mut content);
        fs::write(world.shared_dir().join(name), content).expect("written");
    }

    for site in WITH_IPV4 {
        world.start_server(&machine_of(site), site, true);
    }

    world.minictl("gateway set host-network-backends=default");
    for ((name, port), backend) in SERVICES.into_iter().zip([pod_of(Site::Rented), machine_of(Site::Cloud)]) {
        let path =
            format!("{{path: /, pathType: Prefix, backend: {{service: {{name: {name}, port: {{number: 80}}}}}}}}");
        world.create(&format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {{type: NodePort,
              selector: {{name: {backend}}}, ports: [{{name: tcp, port: 80, targetPort: 8080, nodePort: {port}}},
              {{name: udp, protocol: UDP, port: 9000, nodePort: {port}}}]}}}}"
        ));
        world.create(&format!(
            "{{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {{name: {name}}}, spec: {{
              ingressClassName: minipod, rules: [{{host: {}, http: {{paths: [{path}]}}}}]}}}}",
            host(name)
        ));
    }
}

/// Fetches a file, and compares it with the original. `server` holds wget's last arguments, up to the URL's path.
fn fetch(world: &WanCluster, client: &Netns, server: &str, file: &str, limit_s: u32) -> Result<(), String> {
    let original = world.shared_dir().join(file);
    // The option -T crashes Debian's static busybox.
    let script = format!("timeout {limit_s} busybox wget -qO- {server}/{file} | cmp - {}", original.display());
    client.try_run(&script).map(drop)
}

/// The URL of a pod's server.
fn url(world: &WanCluster, pod: &str) -> String {
    format!("http://{}:8080", world.pod(pod).0)
}

/// Calls `check` for all joined nodes concurrently, and reports all of its errors.
fn for_all_members(world: &WanCluster, check: impl Fn(Site) -> Vec<Result<(), String>> + Sync) {
    let check = &check;
    let errors: Vec<String> = std::thread::scope(|scope| {
        let threads = Vec::from_iter(world.members.iter().map(|&site| (site, scope.spawn(move || check(site)))));
        let mut errors = Vec::new();
        for (site, thread) in threads {
            let results = thread.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
            errors.extend(results.into_iter().filter_map(Result::err).map(|error| format!("from {site:?}: {error}")));
        }
        errors
    });
    assert!(errors.is_empty(), "{}", errors.join("\n"));
}

/// Has each node's pod fetch a file from each of these pods, without retries.
fn all_fetch(world: &WanCluster, servers: &[String], file: &str) {
    let urls = Vec::from_iter(servers.iter().map(|name| url(world, name)));
    for_all_members(world, |site| {
        let (_, client) = world.pod(&pod_of(site));
        urls.iter().map(|url| fetch(world, &client, url, file, 40)).collect()
    });
}

fn all_pairs_carry_10_mb(world: &mut WanCluster) {
    all_fetch(world, &Vec::from_iter(world.members.iter().copied().map(pod_of)), LARGE_FILE);
}

fn pods_reach_all_machines(world: &mut WanCluster) {
    all_fetch(world, &WITH_IPV4.map(machine_of), PAGE_FILE);
}

fn services_answer_everywhere(world: &mut WanCluster) {
    for_all_members(world, |site| {
        let pod = pod_of(site);
        let call = |(name, _)| {
            world.try_minictl(&format!("exec {pod} -- timeout 20 wget -qO /dev/null http://{name}/{PAGE_FILE}"))
        };
        SERVICES.into_iter().map(|service| call(service).map(drop)).collect()
    });
}

/// External clients reach each Service through nodes that do not run its pod. `Cloud` and `Rented` use their low-MTU
/// path for that.
fn visitors_get_in(world: &mut WanCluster) {
    let internet = world.internet();
    let mut entry_points: Vec<(Netns, Ipv4Addr)> =
        [Site::Hub, Site::Rented, Site::Cloud].map(|site| (internet.backbone(), site.public_address())).into();
    entry_points.extend([Site::Home, Site::Mobile].map(|site| (internet.router(site), site.private_address())));
    for (name, port) in SERVICES {
        let at = |address: &str| format!("--header 'Host: {}' 'http://{address}'", host(name));
        for (visitor, address) in &entry_points {
            for port in [port, 80] {
                until("a page", || fetch(world, visitor, &at(&format!("{address}:{port}")), PAGE_FILE, 10));
            }
        }
        until("a page by IPv6", || fetch(world, &internet.backbone(), &at("[2001:db8:5::10]"), PAGE_FILE, 10));
    }
}

/// The backend is behind NAT, so some connections to 127.0.0.1 pass a relay.
fn restricted_ports_stay_private(world: &mut WanCluster) {
    let restrictions =
        [("local", 8183, "publish-at: 127.0.0.1"), ("inner", 8184, "publish-on: minipod.dev/public=false")];
    for (name, port, annotation) in restrictions {
        world.create(&format!(
            "{{apiVersion: v1, kind: Service, metadata: {{name: {name}, annotations: {{minipod.dev/{annotation}}}}},
              spec: {{type: LoadBalancer, selector: {{name: {}}}, ports: [{{port: {port}, targetPort: 8080}}]}}}}",
            pod_of(Site::Mobile)
        ));
    }

    let internet = world.internet();
    for &site in &world.members {
        until("a page at loopback", || fetch(world, &internet.machine(site), "http://127.0.0.1:8183", PAGE_FILE, 10));
    }
    let at_home = format!("http://{}:8184", Site::Home.private_address());
    until("a page at home", || fetch(world, &internet.router(Site::Home), &at_home, PAGE_FILE, 10));

    for site in [Site::Hub, Site::Rented] {
        for (_, port, _) in restrictions {
            let public = format!("http://{}:{port}", site.public_address());
            let outcome = fetch(world, &internet.backbone(), &public, PAGE_FILE, 10);
            assert!(outcome.as_ref().is_err_and(|error| error.contains("refused")), "{public}: {outcome:?}");
        }
    }

    let site_of = |site| publishing::site(&world.node(site).expect("a node")).map(str::to_owned);
    assert_ne!(site_of(Site::Home).expect("a site"), site_of(Site::Mobile).expect("a site"));
    world.minictl("delete service local inner");
}

fn pods_call_the_api(world: &mut WanCluster) {
    let address = world.minictl("get service kubernetes -o jsonpath={.spec.clusterIP}");
    let call = format!(
        "timeout 30 {} --kubeconfig {} --server https://{}:443 get nodes -o yaml",
        bin_dir().join("minictl").display(),
        world.cluster.local.admin_kubeconfig().display(),
        address.trim()
    );
    for_all_members(world, |site| vec![world.pod(&pod_of(site)).1.try_run(&call).map(drop)]);
}

/// A relay must preserve the source address. Its own pods get no permissions from the packets that it forwards.
fn a_policy_knows_relayed_senders(world: &mut WanCluster) {
    world.create(&format!(
        "{{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {{name: guard}}, spec: {{
          podSelector: {{matchLabels: {{name: guarded}}}},
          ingress: [{{from: [{{podSelector: {{matchLabels: {{name: {}}}}}}}]}}]}}}}",
        pod_of(Site::Home)
    ));
    world.start_server("guarded", Site::Mobile, false);

    let guarded = url(world, "guarded");
    let call = |site| fetch(world, &world.pod(&pod_of(site)).1, &guarded, PAGE_FILE, 2);
    until("an answer for the allowed pod", || call(Site::Home));
    let strangers = [Site::Six, Site::Hub, Site::Rented];
    for site in strangers {
        assert!(call(site).is_err_and(|error| error.contains("which is empty")), "the policy must keep {site:?} out");
    }

    world.minictl("delete networkpolicy guard");
    for site in strangers {
        until("an answer without the policy", || call(site));
    }
    world.minictl("delete pod guarded");
}

fn relayed_clients_wake_apps(world: &mut WanCluster) {
    let node = Site::Mobile.name();
    world.minictl(&format!("image load {} --node {node}", image("nginx").display()));
    let apps = [("frozen", Depth::Freeze, 30_090), ("stopped", Depth::Stop, 30_091)].map(|(name, depth, port)| {
        SleepingApp { of_pod: format!("nodeName: {node},"), ..SleepingApp::new(name, depth, port) }
    });
    apps.iter().for_each(|app| world.create(&app.manifest()));

    for (app, client) in apps.iter().zip([Site::Home, Site::Six]) {
        world.block_on(app.until_asleep(&world.cluster));
        let answer = world.minictl(&format!("exec {} -- timeout 60 wget -qO- http://{}/", pod_of(client), app.name));
        assert!(answer.starts_with(&app.name), "{answer}");
        world.minictl(&format!("delete deployment/{0} service/{0}", app.name));
    }
}

fn a_volume_moves_between_homes(world: &mut WanCluster) {
    let cluster = &world.cluster;
    let admin = User::admin(&world.cluster);
    world.block_on(async {
        let volume_pod = VolumePod::deployment(cluster, &admin, "notes").await;
        volume_pod.write(cluster, "on the move").await;
        for site in [Site::Home, Site::Mobile, Site::Six] {
            admin.ok(&format!("volume move notes --to {}", site.name()));
            assert_eq!(volume_pod.running(cluster).await.node_name(), Some(site.name()));
            assert_eq!(volume_pod.read(cluster).await, "on the move");
        }
    });
    admin.ok("delete deployment/notes persistentvolumeclaim/notes");
}

/// Repeats minictl until it succeeds, and one line of its output has all `parts`.
fn until_line(world: &WanCluster, command: &str, parts: &[&str]) {
    until(&format!("another output of `minictl {command}`"), || find_line(&world.try_minictl(command)?, parts));
}

fn find_line(output: &str, parts: &[&str]) -> Result<(), String> {
    let is_said = output.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    if is_said { Ok(()) } else { Err(format!("no line has {parts:?}:\n{output}")) }
}

fn commands_name_relayed_paths(world: &mut WanCluster) {
    until_line(world, "get nodes -o wide", &["hub ", " encrypted"]);
    until_line(world, "get nodes -o wide", &["home ", " relayed"]);
    until_line(world, "why node/home", &["mobile", "through the relay"]);
    until_line(world, "check", &["rented", "cloud", "at most"]);
    until_line(world, "check", &["home", "mobile", "through the relay"]);

    let rented = world.node(Site::Rented).expect("the node");
    let paths = &rented.network().expect("its network").paths;

    // WireGuard adds 60 bytes of overhead over IPv4.
    let fits = |mtu| (NARROW_BYTES - 160..=NARROW_BYTES - 60).contains(&mtu);
    assert!(matches!(&paths[..], [path] if path.node == "cloud" && fits(path.mtu)), "{paths:?}");
}

/// The router of `Mobile` begins to drop UDP. The node still reaches the API server.
fn commands_name_a_broken_path(world: &mut WanCluster) {
    let router = world.internet().router(Site::Mobile);
    router
        .run("nft 'table ip strict { chain passing { type filter hook forward priority 0; ip protocol udp drop; }; }'");
    world.part("the commands while it is broken", |world| {
        // Idle nodes rarely probe a direct path, so this pod tries them all.
        let (_, pod) = world.pod(&pod_of(Site::Mobile));
        let others = world.members.iter().filter(|&&site| site != Site::Mobile);
        let pings = others.map(|&site| format!("! busybox ping -q -w 5 {} & ", world.pod(&pod_of(site)).0));
        let unanswered = pod.run(&(pings.collect::<String>() + "wait"));
        assert_eq!(unanswered.matches(" 100% packet loss").count(), world.members.len() - 1, "{unanswered}");

        until_line(world, "get nodes -o wide", &["mobile ", " broken"]);
        until_line(world, "why node/mobile", &["no working path", "hub"]);
        until_line(world, "network status", &["no working path", "mobile", "hub"]);
        until("`check` to fail", || match world.try_minictl("check") {
            Ok(output) => Err(output),
            Err(output) => find_line(&output, &["no working path", "mobile", "hub"]),
        });
    });
    router.run("nft delete table ip strict");
    world.until_paths_work();
    until("`check` to pass again", || world.try_minictl("check"));
}

/// The kernel or wireguard-go keeps forwarding while the agents are down.
fn restart_agents(world: &mut WanCluster) {
    let members = world.members.clone();
    for site in &members {
        world.cluster.local.daemon(site.name()).expect("an agent").kill();
    }
    world.part("the time without agents", |world| until_all_arrive(world));
    members.iter().for_each(|site| world.restart(site.name()));
    for site in members {
        until("the new agent", || world.try_minictl(&format!("exec {} -- true", pod_of(site))));
    }
}

/// `Cabin` and `Home` are both behind port-preserving NAT, so they must find a direct path.
fn join_the_cabin(world: &mut WanCluster) {
    world.join(&[Site::Cabin]);
    world.until_paths_work();
}

/// The `Cabin` machine keeps running, but no node has its key any more.
fn remove_the_cabin(world: &mut WanCluster) {
    let key = world.node(Site::Cabin).expect("the node").network().expect("its network").public_key.clone();
    let peers = |site| world.internet().machine(site).run(&format!("wg show {DEVICE} peers"));
    assert_has(&peers(Site::Hub), &[&key]);
    world.minictl("node remove cabin --force");
    for site in world.members.iter().copied().filter(|&site| site != Site::Cabin) {
        until("the key to go", || if peers(site).contains(&key) { Err(format!("{site:?} has it")) } else { Ok(()) });
    }
    world.members.retain(|&site| site != Site::Cabin);
}

fn on_all_machines(world: &WanCluster, script: &str) {
    for &site in &world.members {
        world.internet().machine(site).run(script);
    }
}

/// The WireGuard device and its routes also disappear when wireguard-go dies.
fn delete_devices(world: &mut WanCluster) {
    on_all_machines(world, &format!("ip link delete {DEVICE}"));
}
