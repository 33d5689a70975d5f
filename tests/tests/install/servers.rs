//! Tests three API servers, two of them installed from the release archive. They join a running cluster, survive a
//! failure, are replaced, change their addresses, leave, and are restored from a snapshot. `Page` supplies the commands
//! from the installation guides.

use std::fs;

use crate::machine::{Machine, Network};
use crate::page::Page;
use crate::switch_off;

const SERVER_TOKEN: &str = "minictl token create --for=apiserver";

pub fn run(page: &Page, network: &Network) {
    let [mut a, mut b, mut c] =
        [("a", 4), ("b", 5), ("c", 6)].map(|(name, number)| Machine::new(network, name, number));
    let refusal = a.try_run("sh release/install.sh --archive").expect_err("a clean Debian lacks nft");
    assert!(refusal.contains("install the packages nftables and iproute2"), "{refusal}");
    for machine in [&a, &b, &c] {
        machine.run("apt-get install --yes --no-install-recommends nftables iproute2");
    }
    let local_files = "find /usr/local | sort";
    let without_minipod = a.run(local_files);
    join(page, &a, &b, &c);
    outlive_failures(&mut a, &mut b, &mut c);
    replace(page, &a, &b, &c);
    move_one_of_three(page, &a, &c);
    leave(page, &a, &b, &c);
    restore_and_move(page, &a, &b);
    replace_release_key(page, &b);

    let refusal = a.try_run("minictl uninstall --yes").expect_err("a knows only the former address of b");
    assert!(refusal.contains("no API server responds"), "{refusal}");
    page.run(&a, "uninstall --yes --force");
    a.until_clean();
    assert_eq!(a.run(local_files), without_minipod);
}

fn join(page: &Page, a: &Machine, b: &Machine, c: &Machine) {
    page.run(a, "MINIPOD_CLUSTER_CIDR");
    a.run("sh release/install.sh --archive --init; minictl create secret generic early --from-literal=word=before");
    assert_eq!(a.run("ss --no-header --listening --tcp sport = 7660"), "", "a lone server has no port for members");

    let token = page.run(a, "--for=apiserver");
    for (machine, words, members) in [(b, format!("--archive {token}"), 2), (c, token.clone(), 3)] {
        let output = page.run_with(machine, "release/install.sh TOKEN", &[("TOKEN", &words)]);
        assert!(output.contains(&format!("its datastore has {members} members")), "{output}");
    }
    assert_eq!(page.run(c, "store member list").matches(" yes ").count(), 3);
    assert_eq!(c.run("minictl get secret early -o jsonpath={.data.word}").trim(), "YmVmb3Jl");
    c.until("minictl top nodes | grep '^a .*%'");

    b.run("echo MINIPOD_POD_SECURITY=baseline >>/etc/minipod/apiserver.env");
    page.run(b, "systemctl restart minipod-apiserver");
    let check = page.take("minictl check");
    c.until(&format!(
        "{{ {check} || true; }} | grep 'settings: --cluster-cidr=10.99.0.0/16 .*--pod-security=baseline'"
    ));
}

fn outlive_failures(a: &mut Machine, b: &mut Machine, c: &mut Machine) {
    switch_off(a, "poweroff");
    b.until("minictl label --overwrite namespace default survives=yes");
    b.until("minictl get events | grep 'APIServerGone.*the API server at 10.0.0.4:6443'");

    // After a power failure of all machines, no datastore member may wait for another one before it starts.
    switch_off(b, "poweroff");
    switch_off(c, "poweroff");
    c.boot();
    a.boot();
    b.boot();
    a.until("minictl get namespace default --show-labels | grep survives=yes");
}

fn replace(page: &Page, a: &Machine, b: &Machine, c: &Machine) {
    // A member that has lost its WAL must not bootstrap a second datastore.
    c.run("systemctl stop minipod-apiserver; rm -r /var/lib/minipod/store/wal; systemctl start minipod-apiserver");
    c.until("journalctl -u minipod-apiserver | grep 'has lost its log'");
    a.until(&page.take("node remove").replace("NAME", "c"));
    c.run("minictl uninstall --yes --keep-programs");
    c.run(&format!("minictl join {}", b.run(SERVER_TOKEN)));
    // Each letter is an invariant that `minictl check` reports. B is left out, because it depends on the host's free
    // disk space.
    c.until("{ minictl check || true; } | grep -c '^[SDCOIARNVE]  holds' | grep -x 10");
    c.until(&page.take("minictl network status"));
    c.until(&page.take("minictl problems"));
}

fn change_address(machine: &Machine, address: &str) {
    machine.run(&format!(
        "ip -4 address flush dev eth0; ip address add {address}/24 dev eth0; ip route replace default via 10.0.0.254"
    ));
}

fn move_one_of_three(page: &Page, a: &Machine, c: &Machine) {
    change_address(c, "10.0.0.16");
    c.run("systemctl restart minipod-apiserver");
    c.until(
        "journalctl -u minipod-apiserver | grep 'known as https://10.0.0.6:7660, but its machine now has 10.0.0.16'",
    );
    let output = page.run_with(c, "minictl join TOKEN", &[("TOKEN", &a.until(SERVER_TOKEN))]);
    assert!(output.contains("member c is removed") && output.contains("its datastore has 3 members"), "{output}");
    a.until("minictl store member list | grep ' c  *yes  *https://10.0.0.16:7660'");
    c.run("test -d /var/lib/minipod/store/former-*/wal");
}

fn leave(page: &Page, a: &Machine, b: &Machine, c: &Machine) {
    b.run("systemctl stop minipod-apiserver");
    for command in ["minictl uninstall --yes", "minictl uninstall --yes --keep-data", "apt-get purge --yes minipod"] {
        let refusal = c.try_run(command).expect_err("a alone would be no majority");
        assert!(refusal.contains("without the API server c the cluster stops"), "{refusal}");
    }

    b.run("systemctl start minipod-apiserver");
    b.until("minictl get namespace default");
    c.until(&page.take("apt-get purge"));
    c.until_clean();
    a.until("minictl store member list | grep -c ' yes ' | grep -x 2");
}

/// Restores a snapshot of `a` on `b`, whose options specify no address range. Then `b` is the only API server, and
/// changes its address.
fn restore_and_move(page: &Page, a: &Machine, b: &Machine) {
    a.until("minictl store snapshot snapshot.db");
    a.run("systemctl stop minipod-apiserver");
    for file in ["/root/snapshot.db", "/root/snapshot.db.keys"] {
        fs::copy(a.path(file), b.path(file)).expect("a snapshot");
    }
    let restore = "minictl init --restore snapshot.db";
    assert!(include_str!("../../../docs/guides/restore.md").contains(restore));
    assert!(b.run(restore).contains("node b is ready"));
    b.run("minictl store reopen");
    assert_eq!(b.run("minictl get node b -o jsonpath={.spec.podCIDR}").trim(), "10.99.1.0/24");
    assert_eq!(b.run("minictl get secret early -o jsonpath={.data.word}").trim(), "YmVmb3Jl");

    change_address(b, "10.0.0.15");
    let output = page.run(b, "minictl init");
    assert!(output.contains("https://10.0.0.15:6443") && output.contains("node b is ready"), "{output}");
    b.until("journalctl -u minipod-apiserver | grep 'was at https://10.0.0.5:6443 and is now at 10.0.0.15'");
    a.run(&format!("minictl join {}", b.run("minictl token create")));
    b.until("minictl top nodes | grep -c '^[ab] .*%' | grep -x 2");
}

fn replace_release_key(page: &Page, server: &Machine) {
    let listed = page.run(server, "upgrade key list");
    let former = listed.lines().next().expect("the key of the installation");

    server.run("openssl genpkey -algorithm ed25519 | openssl pkey -pubout >release-key.pem");
    page.run(server, "upgrade key add");
    page.run_with(server, "upgrade key remove", &[("ID", former)]);

    let present = page.run(server, "upgrade key list");
    assert!(present.lines().count() == 1 && !present.contains(former), "{listed} became {present}");
}
