//! Tests `minictl init` and `minictl join` on machines behind 1:1 NAT, and on machines with IPv6 only.

use crate::machine::Network;
use crate::unpacked::{self, installed};

/// Gives the machine 10.0.0.N the public address 192.0.2.N. As in many clouds, a machine cannot reach its own public
/// address.
const NAT: &str = "
    sysctl -qw net.ipv4.ip_forward=1 net.ipv4.conf.{all,switch}.send_redirects=0
    nft -f - <<END
table ip cloud {
    chain inward {
        type nat hook prerouting priority dstnat
        ip saddr 10.0.0.2 ip daddr 192.0.2.1 dnat to 10.0.0.1
        ip saddr 10.0.0.1 ip daddr 192.0.2.2 dnat to 10.0.0.2
    }
    chain outward {
        type nat hook postrouting priority srcnat
        ct status dnat ip saddr 10.0.0.1 snat to 192.0.2.1
        ct status dnat ip saddr 10.0.0.2 snat to 192.0.2.2
    }
}
END";

/// A script that runs the command on a terminal, and types the answer.
fn on_terminal(command: &str, answer: &str) -> String {
    format!("script --quiet --return --command \"{command}\" /dev/null <<<{answer}")
}

#[test]
fn two_machines_behind_nat_become_one_encrypted_cluster() {
    let downloads = unpacked::downloads();
    let network = Network::new(downloads.path());
    network.run_on_router(NAT);
    let [one, two] = [("one", 1), ("two", 2)].map(|(name, number)| installed(&network, name, number));
    let refusal = one.try_run("minictl init --address one.example:6443").expect_err("a port");
    assert!(refusal.contains("want an IP address") && !one.path("/var/lib/minipod").exists(), "{refusal}");

    // The first run fails after the API server is up. The second must remember the address and the encryption setting.
    one.run("mv /etc/systemd/system/minipod-scheduler.service .; systemctl daemon-reload");
    let failure = one.try_run("minictl init --address 192.0.2.1").expect_err("no scheduler");
    assert!(failure.contains("run `minictl init` again to encrypt"), "{failure}");
    one.run("minictl auth whoami; mv minipod-scheduler.service /etc/systemd/system; systemctl daemon-reload");
    let output = one.run("minictl init");
    assert!(output.contains("runs at https://192.0.2.1:6443") && output.contains("is encrypted"), "{output}");

    let join = format!("minictl join '{}'", one.run("minictl token create --for=machine").trim());
    let refusal = two.try_run(&join).expect_err("no address");
    assert!(refusal.contains("--address 192.0.2.2") && !two.path("/var/lib/minipod").exists(), "{refusal}");
    let mistaken = two.run(&format!("{join} --address 192.0.2.9 >said 2>&1 & echo $!"));
    one.until("minictl store member list | grep 192.0.2.9");
    two.run(&format!("kill {mistaken}"));

    // The address is public. So a script gets a warning, and a user at a terminal decides.
    one.run("minictl create deployment db --image=none --replicas=0");
    one.run("minictl expose deployment/db --port=5432 --type=LoadBalancer");
    let aborted = two.try_run(&on_terminal(&format!("{join} --address 192.0.2.2"), "abort")).expect_err("aborted");
    assert!(aborted.contains("service default/db") && aborted.contains("has not joined"), "{aborted}");
    assert!(!two.path("/var/lib/minipod/node.conf").exists());
    for command in [format!("{join} --address 192.0.2.2 2>&1"), on_terminal(&join, "requested")] {
        let output = two.run(&command);
        for text in ["public address 192.0.2.2", "5432/TCP", "its datastore has 2 members", "node two is ready"] {
            assert!(output.contains(text), "{text}: {output}");
        }
    }
    one.until("minictl get nodes -l minipod.dev/publish=requested -o name | grep -x node/two");
    let open = one.run("minictl network ports --public | tr -s ' '");
    for (row, is_open) in [
        ("one 192.0.2.1 public 5432/TCP LoadBalancer service default/db", true),
        ("two 192.0.2.2 public 5432/TCP", false),
        ("two 192.0.2.2 public 6443/TCP API", true),
        ("two 192.0.2.2 public 7657/UDP WireGuard", true),
        ("two 192.0.2.2 public 7660/TCP Datastore", true),
    ] {
        assert_eq!(open.contains(row), is_open, "{row}: {open}");
    }
    one.until("(minictl check || true) | grep '^note: 2 Service ports are open at public addresses'");

    one.until("minictl store member list | grep ' two  *yes  *https://192.0.2.2:7660'");
    one.run("minictl get nodes -o wide | grep -c '^one .* 192.0.2.1 \\|^two .* 192.0.2.2 ' | grep -x 2");
    two.run("minictl wait node/one node/two --for=condition=NetworkUnavailable=False --timeout=1m");
    two.until("journalctl -u minipod-scheduler | grep 'the cluster is known'");
}

#[test]
fn api_servers_join_over_ipv6() {
    let downloads = unpacked::downloads();
    let network = Network::new(downloads.path());
    let [one, two] = [("one", 1), ("two", 2)].map(|(name, number)| {
        let machine = installed(&network, name, number);
        machine.run(&format!(
            "echo 1 >/proc/sys/net/ipv6/bindv6only
             ip address add fd00:1::{number}/64 dev eth0 nodad; ip -6 route add default via fd00:1::fe"
        ));
        machine
    });

    // The machine `two` keeps its IPv4 address, which `one` cannot reach.
    one.run("ip -4 address flush dev eth0");
    let output = one.run("minictl init --no-node");
    assert!(output.contains("runs at https://[fd00:1::1]:6443") && output.contains("is encrypted"), "{output}");

    two.run(&format!("minictl join '{}'", one.run("minictl token create --for=apiserver").trim()));
    one.run("minictl store member list | grep -c ' yes  *https://.fd00:1::[12].:7660' | grep -x 2");
    two.until("minictl token create | grep -F '@[fd00:1::2]:6443,[fd00:1::1]:6443,10.0.0.2:6443'");
    two.run("minictl --kubeconfig /var/lib/minipod/store/pki/admin.conf --server https://10.0.0.2:6443 auth whoami");
}
