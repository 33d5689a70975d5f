//! Tests that an installed cluster heals after changes around it: the API server's home gets a new public address, a
//! node gets a new address, and somebody boots a clone of that node.

use std::process::Command;

use crate::machine::{Machine, Network};
use crate::unpacked::{self, installed};

/// The home's public address at first, and after the change.
const PUBLIC: [&str; 2] = ["192.0.2.1", "192.0.2.9"];
/// Succeeds if the machine has a WireGuard device.
const HAS_DEVICE: &str = "ls /sys/class/net/mpw*";

#[test]
fn a_cluster_heals_after_new_addresses_and_a_clone() {
    let downloads = unpacked::downloads();
    let network = Network::new(downloads.path());
    let [home, rented, clone] =
        [("home", 1), ("rented", 2), ("clone", 3)].map(|(name, number)| installed(&network, name, number));

    network.run_on_router("ip address add 192.168.1.1/24 dev switch");
    home.run(
        "ip -4 address flush dev eth0; ip address add 192.168.1.5/24 dev eth0; ip route add default via 192.168.1.1",
    );
    connect_home(&network, 0, &[&home, &rented, &clone]);

    home.run(&format!("minictl init --address {}", PUBLIC[0]));
    let token = home.run("minictl token create --uses=2").trim().to_owned();
    rented.run(&format!("minictl join '{token}'"));
    start_server(&home, "at-home", "home", false);
    start_server(&home, "at-rented", "rented", false);
    start_server(&home, "on-machine", "rented", true);
    until_reaches(&home, "at-rented", "at-home");

    the_server_gets_a_name(&home, &rented);
    connect_home(&network, 1, &[&home, &rented, &clone]);
    the_cluster_follows_the_name(&home);
    the_pods_follow_their_node(&home, &rented);
    a_clone_stays_out_until_it_has_its_own_name(&home, &rented, &clone);
}

/// Puts the home behind NAT at this one of its [`PUBLIC`] addresses, and points the name `home.test` there. The router
/// forwards only the API's port, and not for the home itself. A new conntrack zone makes it forget all connections.
fn connect_home(network: &Network, number: usize, machines: &[&Machine<'_>]) {
    let public = PUBLIC[number];
    network.run_on_router(&format!(
        "sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.{{all,switch}}.send_redirects=0
        nft -f - <<END
flush ruleset
table ip home {{
    chain arriving {{
        type filter hook prerouting priority raw
        iifname switch ip daddr 192.168.1.5 drop
        ip daddr != {{ 10.0.0.254, 192.168.1.1 }} ct zone set {number}
    }}
    chain inward {{
        type nat hook prerouting priority dstnat
        ip saddr 10.0.0.0/24 ip daddr {public} tcp dport 6443 dnat to 192.168.1.5
    }}
    chain outward {{ type nat hook postrouting priority srcnat; ip saddr 192.168.1.5 snat to {public}; }}
}}
END"
    ));

    for machine in machines {
        machine.run(&format!("sed -i /home.test/d /etc/hosts; echo '{public} home.test' >>/etc/hosts"));
    }
}

/// Creates a web server's pod and a Service, and waits until the pod is ready.
fn start_server(home: &Machine<'_>, name: &str, node: &str, has_host_network: bool) {
    home.run(&format!(
        "minictl apply -f - <<END
{{apiVersion: v1, kind: Pod, metadata: {{name: {name}, labels: {{name: {name}}}}},
  spec: {{nodeName: {node}, hostNetwork: {has_host_network}, containers: [{{name: main, image: nginx}}]}}}}
---
{{apiVersion: v1, kind: Service, metadata: {{name: {name}}}, spec: {{selector: {{name: {name}}}, ports: [{{port: 80}}]}}}}
END
        minictl wait pod/{name} --for=condition=Ready --timeout=2m"
    ));
}

fn until_reaches(home: &Machine<'_>, pod: &str, service: &str) {
    home.until(&format!("minictl exec {pod} -- busybox timeout 3 busybox wget -qO- http://{service}/ | grep welcome"));
}

fn the_server_gets_a_name(home: &Machine<'_>, rented: &Machine<'_>) {
    let output = home.run("minictl init --address home.test 2>&1");
    assert!(output.contains("runs at https://home.test:6443") && output.contains("learn the name"), "{output}");
    rented.until("grep -r home.test:6443 /var/lib/minipod/api-servers*");

    let token = home.run("minictl token create");
    assert!(token.trim().ends_with("@home.test:6443"), "{token}");
    let refusal = rented.try_run(&format!("minictl join '{}' --address a.test", token.trim())).expect_err("a node");
    assert!(refusal.contains("only an API server"), "{refusal}");
}

fn the_cluster_follows_the_name(home: &Machine<'_>) {
    until_reaches(home, "at-rented", "at-home");
    for pod in ["at-rented", "at-home"] {
        home.until(&format!("minictl exec {pod} -- busybox timeout 3 busybox nc kubernetes 443 -e /bin/sleep 0"));
    }

    home.until(&format!("minictl describe node home | grep 'behind NAT, seen as {}'", PUBLIC[1]));
    home.until(&format!("minictl get endpoints kubernetes | grep {}:6443", PUBLIC[1]));

    // The node still advertises the former public address, which it was given explicitly.
    home.run("minictl init --address home.test");
    home.until("minictl get node home -o wide | grep 192.168.1.5");
}

fn the_pods_follow_their_node(home: &Machine<'_>, rented: &Machine<'_>) {
    rented
        .run("ip -4 address flush dev eth0; ip address add 10.0.0.12/24 dev eth0; ip route add default via 10.0.0.254");

    home.until("minictl get pod at-rented -o 'jsonpath={.status.hostIP}' | grep -x 10.0.0.12");
    home.until("minictl get endpoints on-machine | grep 10.0.0.12:80");
    until_reaches(home, "at-home", "on-machine");

    let log = rented.run("journalctl -u minipod-nodeagent");
    assert!(!log.contains("another machine uses"), "the lingering session must not make it a copy: {log}");
}

fn a_clone_stays_out_until_it_has_its_own_name(home: &Machine<'_>, rented: &Machine<'_>, clone: &Machine<'_>) {
    // The token has a use left, and the clone has the id of a machine that has used it.
    let token = home.run("minictl token create --uses=2").trim().to_owned();
    rented.run(&format!("minictl join '{token}'"));
    until_reaches(home, "at-rented", "at-home");
    for path in ["/etc/machine-id", "/etc/minipod", "/var/lib/minipod"] {
        let copied = Command::new("cp").arg("-aT").arg(rented.path(path)).arg(clone.path(path)).status();
        assert!(copied.expect("cp").success(), "{path}");
    }

    // The journal's directory is named after the machine id.
    clone.run("systemctl restart systemd-journald; systemctl start minipod-nodeagent");
    clone.until(HAS_DEVICE);
    clone.until(&format!("if {HAS_DEVICE}; then false; fi"));
    for command in ["why node/rented", "check"] {
        home.until(&format!("(minictl {command} 2>&1 || true) | grep 'second machine at 10.0.0.3'"));
    }

    clone.run("systemctl restart minipod-nodeagent");
    clone.until("journalctl -u minipod-nodeagent | grep -c 'the agent is up' | grep -x 2");
    clone.try_run(HAS_DEVICE).expect_err("no device after a restart");
    rented.run(&format!("systemctl restart minipod-nodeagent; {HAS_DEVICE}"));
    until_reaches(home, "at-home", "at-rented");
    home.run("minictl get node rented -o wide | grep 10.0.0.12");

    let identity = "cat /var/lib/minipod/{wireguard.key,node.machine}";
    let refusal = clone.try_run(&format!("minictl join '{token}' --name home")).expect_err("a taken name");
    assert!(
        refusal.contains("another machine is node home") && clone.run(identity) == rented.run(identity),
        "{refusal}"
    );

    let output = clone.run(&format!("minictl join '{token}' --name other"));
    assert!(output.contains("node other is ready"), "{output}");
    start_server(home, "at-other", "other", false);
    until_reaches(home, "at-other", "at-rented");
    until_reaches(home, "at-other", "at-home");
    home.until("minictl why node/rented >said; if grep 'second machine' said; then false; fi");
}

#[test]
fn a_single_machine_needs_no_command_after_a_new_address_and_boots_without_its_server() {
    let downloads = unpacked::downloads();
    let network = Network::new(downloads.path());
    let mut home = installed(&network, "home", 1);
    home.run("minictl init");
    home.run(
        "minictl create secret generic pages --from-literal=index.html=sealed
        minictl apply -f - <<END
{apiVersion: v1, kind: Pod, metadata: {name: site}, spec: {volumes: [{name: pages, secret: {secretName: pages}}],
  containers: [{name: main, image: nginx, command: [busybox, httpd, -f, -h, /pages],
    ports: [{containerPort: 80, hostPort: 8080}], volumeMounts: [{name: pages, mountPath: /pages}]}]}}
END",
    );
    home.until("ls /var/lib/minipod/boot-record/secret_default_pages");

    home.cut_power();
    home.boot_with_number(7);
    home.until("minictl get nodes -o wide | grep ' Ready .*10.0.0.7'");
    home.until("minictl exec site -- busybox wget -qO- http://127.0.0.1/ | grep sealed");

    // Without the internet, the image with the tag `latest` cannot be confirmed either.
    home.run("rm /usr/local/bin/minipod-apiserver");
    home.cut_power();
    home.boot();
    home.run("ip route del default");
    home.until("(minictl get pods 2>&1 || true) | grep 'site  *runs'");
}
