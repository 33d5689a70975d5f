//! Installs, upgrades, reboots and removes a cluster on Debian 13, whose systemd, apt and nftables are newer than those
//! of the other tests.

use crate::machine::{self, Machine, Network};
use crate::unpacked::AGENT_OPTIONS;
use crate::{NEXT_VERSION, releases, switch_off};

/// A pod on `one` calls a pod on `two` through its Service, which needs DNS, the firewall rules and the pod network.
const CALL_SERVICE: &str = "minictl exec client -- busybox timeout 3 busybox wget -qO- http://web/ | grep welcome";
/// The process id of the web server.
const WEB_PROCESS: &str = "grep -lsa '^httpd' /proc/[0-9]*/cmdline || true";

#[test]
fn a_cluster_is_installed_upgraded_and_removed() {
    let downloads = machine::temporary();
    releases::pack_two(downloads.path());

    let network = Network::new(downloads.path());
    let [mut one, two] = [("one", 1), ("two", 2)].map(|(name, number)| {
        let machine = Machine::from_root(&network, "debian-13", name, number);
        machine.run("grep -x VERSION_CODENAME=trixie /etc/os-release");
        machine.write("/etc/minipod/nodeagent.env", AGENT_OPTIONS);
        machine
    });

    one.run("sh release/install.sh --init");
    one.run("minictl run client --image=nginx; minictl wait pod/client --for=condition=Ready --timeout=2m");

    let token = one.run("minictl token create");
    let join = format!("sh release/install.sh --archive '{}'", token.trim());
    two.run("apt-get install --yes --no-install-recommends nftables iproute2; sh release/install.sh --archive --init");
    let refusal = two.try_run(&join).expect_err("it runs a cluster of its own");
    assert!(refusal.contains("belongs to another cluster"), "{refusal}");

    // The machine must keep its release key, or `minictl upgrade` below would fail.
    two.run("minictl uninstall --yes --keep-programs");
    two.write("/etc/minipod/nodeagent.env", AGENT_OPTIONS);
    two.run(&format!("minictl join '{}'", token.trim()));
    one.run(
        "minictl cordon one; minictl run web --image=nginx --port=80; minictl expose pod/web --port=80
         minictl wait pod/web --for=condition=Ready --timeout=2m; minictl uncordon one",
    );
    one.until(CALL_SERVICE);

    let web_process = two.run(WEB_PROCESS);
    assert!(!web_process.is_empty());
    one.run("sh new-release/install.sh --observe 3s; minictl upgrade new-release --observe=3s");
    for machine in [&one, &two] {
        assert!(machine.run("readlink /opt/minipod/current").contains(NEXT_VERSION));
    }
    two.run("/opt/minipod/previous/bin/minictl switch-release undo");
    assert!(!two.run("readlink /opt/minipod/current").contains(NEXT_VERSION));
    one.until(CALL_SERVICE);
    assert_eq!(two.run(WEB_PROCESS), web_process, "the upgrade has restarted a container");

    switch_off(&mut one, "reboot");
    one.boot();
    one.until(CALL_SERVICE);

    one.run("minictl delete pod web; minictl node remove two");
    two.run("minictl uninstall --yes");
    two.until_clean();
    one.run("apt-get purge --yes minipod");
    one.until_clean();
}
