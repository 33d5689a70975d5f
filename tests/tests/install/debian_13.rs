//! Installs, upgrades, reboots and removes a cluster on Debian 13, whose systemd, apt and nftables are newer than those
//! of the other tests.

use std::path::Path;
use std::process::Command;

use minipod_tests::cluster::{bin_dir, text};

use crate::machine::{self, Machine, Network};
use crate::unpacked::AGENT_OPTIONS;
use crate::{NEXT_VERSION, VERSION, switch_off};

/// A pod on `one` calls a pod on `two` through its Service, which needs DNS, the firewall rules and the pod network.
const CALL_SERVICE: &str = "minictl exec client -- busybox wget -qO- -T 2 http://web | grep welcome";
/// The process id of the web server.
const WEB_PROCESS: &str = "grep -lsa '^httpd' /proc/[0-9]*/cmdline || true";

#[test]
fn a_cluster_is_installed_upgraded_and_removed() {
    let downloads = machine::temporary();
    pack(&downloads.path().join("release"), VERSION);
    pack(&downloads.path().join("new-release"), NEXT_VERSION);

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
    two.run("apt-get install --yes --no-install-recommends nftables iproute2");
    two.run(&format!("sh release/install.sh --archive '{}'", token.trim()));
    one.run(
        "minictl cordon one; minictl run web --image=nginx --port=80; minictl expose pod/web --port=80
         minictl wait pod/web --for=condition=Ready --timeout=2m; minictl uncordon one",
    );
    one.until(CALL_SERVICE);

    let web_process = two.run(WEB_PROCESS);
    assert!(!web_process.is_empty());
    for machine in [&one, &two] {
        machine.run("sh new-release/install.sh --observe 3s");
        assert!(machine.run("readlink /opt/minipod/current").contains(NEXT_VERSION));
    }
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

fn pack(dir: &Path, version: &str) {
    let mut dist = Command::new(bin_dir().join("xtask"));
    dist.args(["dist", "--version", version, "--programs"]).arg(bin_dir()).arg("--to").arg(dir);

    let packed = dist.output().expect("run `cargo xtask test`");
    assert!(packed.status.success(), "{}", text(&packed.stderr));
}
