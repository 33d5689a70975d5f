//! Three API servers from the archive: they join a running cluster, outlive a failure, and one is replaced.

use crate::machine::{Machine, Network};
use crate::page::Page;
use crate::switch_off;

pub fn run(page: &Page, network: &Network) {
    let [mut a, mut b, mut c] =
        [("a", 4), ("b", 5), ("c", 6)].map(|(name, number)| Machine::new(network, name, number));
    let refusal = a.try_run("sh release/install.sh --archive").expect_err("a clean Debian lacks nft");
    assert!(refusal.contains("install the packages nftables and iproute2"), "{refusal}");
    for machine in [&a, &b, &c] {
        machine.run("apt-get install --yes --no-install-recommends nftables iproute2");
    }
    let local_files = "find /usr/local | sort";
    let without_minipod = c.run(local_files);
    a.run("sh release/install.sh --archive --init; minictl create secret generic early --from-literal=word=before");
    assert_eq!(a.run("ss --no-header --listening --tcp sport = 7660"), "", "a lone server has no port for members");

    let token = page.run(&a, "--for=apiserver");
    for (machine, members) in [(&b, 2), (&c, 3)] {
        let said = page.run_with(machine, "--archive TOKEN", &[("TOKEN", &token)]);
        assert!(said.contains(&format!("its store has {members} members")), "{said}");
    }
    assert_eq!(page.run(&c, "store member list").matches(" yes ").count(), 3);
    assert_eq!(c.run("minictl get secret early -o jsonpath={.data.word}").trim(), "YmVmb3Jl");
    c.until("minictl top nodes | grep '^a .*%'");

    switch_off(&mut a, "poweroff");
    b.until("minictl label --overwrite namespace default survives=yes");
    b.until("minictl get events | grep 'APIServerGone.*the API server at 10.0.0.4:6443'");
    // After a power failure of all machines, no member may wait for another one before it starts.
    switch_off(&mut b, "poweroff");
    switch_off(&mut c, "poweroff");
    [&mut c, &mut a, &mut b].into_iter().for_each(Machine::boot);
    a.until("minictl get namespace default --show-labels | grep survives=yes");

    // A member without its log must not begin a second store.
    c.run("systemctl stop minipod-apiserver; rm -r /var/lib/minipod/store/wal; systemctl start minipod-apiserver");
    c.until("journalctl -u minipod-apiserver | grep 'has lost its log'");
    a.until(&page.take("member remove").replace("NAME", "c"));
    c.run("minictl uninstall --yes --keep-programs");
    c.run(&format!("minictl join {}", b.run("minictl token create --for=apiserver")));
    // The line B depends on the free space of the host's disk.
    c.until("{ minictl check || true; } | grep -c '^[SDCOIAR]  holds' | grep -x 7");

    c.run("minictl uninstall --yes");
    c.until_clean();
    assert_eq!(c.run(local_files), without_minipod);
}
