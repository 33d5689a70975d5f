//! Tests the scenarios in docs/guides/machines.md on installed machines: a missing disk, a wrong clock, and more than a
//! year of downtime.

use minipod_clock::SHIFTS_VARIABLE;

use crate::machine::{Machine, Network};
use crate::switch_off;
use crate::unpacked::{self, installed};

const WAITS: &str = "this machine was part of a cluster, and waits for its disk";

#[test]
fn a_machine_waits_for_its_disk() {
    let downloads = unpacked::downloads();
    let network = Network::new(downloads.path());
    let mut one = installed(&network, "one", 1);
    // systemd would drop the underscore of a name in /etc/hostname.
    one.run("echo Web_Server01 >name; mount --bind name /proc/sys/kernel/hostname");
    let refusal = one.try_run("minictl init").expect_err("no name for a node");
    assert!(refusal.contains("--name") && !one.path("/var/lib/minipod").exists(), "{refusal}");

    let mount = "mount --bind /mnt /var/lib/minipod";
    one.run(&format!("mkdir /var/lib/minipod; {mount}; ip route delete default"));
    let output = one.run("minictl init --no-node --no-encryption 2>&1");
    assert!(output.contains("other machines cannot join") && output.contains("--address"), "{output}");
    assert!(one.run("minictl token create 2>&1 >/dev/null").contains("loopback address"));
    let output = one.run("minictl init --name one --address 10.0.0.1 2>&1");
    assert!(output.contains("runs at https://10.0.0.1:6443"), "{output}");
    assert!(output.contains("is not encrypted; to change that"), "a second run leaves the network as it is: {output}");
    one.run("minictl create namespace kept; minictl get node one -o wide | grep 10.0.0.1");
    // An earlier release has no marker files, and its upgrade restarts the services.
    one.run("rm /etc/minipod/*.data; systemctl restart minipod-apiserver minipod-nodeagent");
    one.until("test -s /etc/minipod/apiserver.data -a -s /etc/minipod/nodeagent.data");

    boot_without_disk(&mut one);
    for command in ["minictl init", "minictl check"] {
        let refusal = one.try_run(command).expect_err("no disk");
        assert!(refusal.contains(WAITS), "{refusal}");
    }
    assert_eq!(one.run("ls -A /var/lib/minipod"), "");
    one.run(mount);
    one.until("minictl get namespace kept && minictl why node/one | grep 'node one is ready'");
    one.run("minictl store snapshot backup.db");

    boot_without_disk(&mut one);
    one.run("minictl init --restore backup.db --no-node; minictl get namespace kept; minictl node remove one");
    one.run("minictl store reopen");
    assert!(one.run("minictl join $(minictl token create)").contains("node one is ready"));

    one.run("systemctl stop minipod-nodeagent; minictl delete node one; minipod-nodeagent --reset=all");
    one.run("minictl init");
}

#[test]
fn a_taken_name_and_a_damaged_datastore_do_not_end_the_cluster() {
    let downloads = unpacked::downloads();
    let network = Network::new(downloads.path());
    let [one, two] = [("one", 1), ("two", 2)].map(|(name, number)| installed(&network, name, number));
    one.run("echo MINIPOD_SNAPSHOT_MIN_INTERVAL=200ms >>/etc/minipod/apiserver.env");
    one.run("minictl init --no-encryption; minictl create namespace precious");

    let [as_server, as_machine] = ["apiserver", "machine"]
        .map(|daemon| format!("minictl join '{}'", one.run(&format!("minictl token create --for={daemon}")).trim()));
    for join in [&as_server, &as_machine] {
        let refusal = two.try_run(&format!("{join} --name one")).expect_err("a taken name");
        assert!(refusal.contains("one already") && !two.path("/var/lib/minipod").exists(), "{refusal}");
    }
    the_preflight_check_stops_a_join(&one, &two, &as_machine);
    two.run(&as_machine);
    let output = two.run("minictl preflight 2>&1");
    assert!(
        output.contains("has passed for: apiserver, scheduler, nodeagent") && !output.contains(" port "),
        "{output}"
    );

    // Version 0.1.2 could leave this state: the datastore member on the machine `two` is called `one` too.
    two.run(r#"sed -i 's/"two"/"one"/' /var/lib/minipod/store/member.json; systemctl restart minipod-apiserver"#);
    one.until("minictl store member list | grep -c ' one  *yes ' | grep -x 2");
    one.until("minictl why node/two | grep 'node two is ready'");
    one.run("minictl node remove two");
    let members = one.run("minictl store member list");
    assert!(members.contains("10.0.0.1:") && !members.contains("10.0.0.2:"), "{members}");

    one.until("cd /var/lib/minipod/store; grep -q precious snapshots/*.db && grep -Fx '[]' others.json");
    one.run(
        "systemctl stop minipod-apiserver
         LC_ALL=C sed -i s/precious/qrecious/ /var/lib/minipod/store/wal/*.wal
         rm /var/lib/minipod/store/snap/*
         systemctl start minipod-apiserver",
    );
    let printed = one.until("journalctl -o cat -u minipod-apiserver | grep '^ *minictl init --restore'");
    assert!(one.run(printed.lines().next().expect("a command")).contains("node one is ready"));
    one.run("minictl get namespace precious; grep -q qrecious /var/lib/minipod/store/former-*/wal/*.wal");
    one.run("minictl store reopen");
}

/// One attempt reports a closed port in each direction, a wrong option and a busy port, and changes nothing.
fn the_preflight_check_stops_a_join(one: &Machine, two: &Machine, join: &str) {
    for machine in [one, two] {
        machine.run(
            "nft 'table inet closed { chain input { type filter hook input priority 0; \
                tcp dport 7660 reject with icmpx admin-prohibited; }; }'",
        );
    }
    two.run(
        "echo MINIPOD_SCHEDULER_PROFILE=tight >/etc/minipod/scheduler.env
         systemd-run --unit=busy --socket-property=ListenStream=0.0.0.0:10250 /bin/true",
    );

    let refusal = two.try_run(&format!("{join} --kubelet-port")).expect_err("four faults");
    for words in [
        "TCP port 7660 of this machine at 10.0.0.2 (inbound)",
        "TCP port 7660 of the API server 10.0.0.1 (outbound)",
        "minipod-scheduler: invalid value 'tight'",
        "minipod-nodeagent: TCP port 10250 is in use by systemd",
    ] {
        assert!(refusal.contains(words), "{words}: {refusal}");
    }
    assert!(!refusal.contains("port 6443") && !two.path("/var/lib/minipod").exists(), "{refusal}");
    assert_eq!(two.run("find /run /var/lib /sys/fs/cgroup -name '*minipod-check*'"), "");

    two.run("rm /etc/minipod/scheduler.env; systemctl stop busy.socket");
    for machine in [one, two] {
        machine.run("nft delete table inet closed");
    }
}

fn boot_without_disk(machine: &mut Machine) {
    switch_off(machine, "reboot");
    machine.boot();
    for daemon in ["apiserver", "nodeagent"] {
        machine.until(&format!("journalctl --boot -u minipod-{daemon} | grep '{WAITS}'"));
    }
}

#[test]
fn three_api_servers_outlive_a_wrong_clock_and_two_years_off() {
    let downloads = unpacked::downloads();
    let network = Network::new(downloads.path());
    let mut machines = [("a", 1), ("b", 2), ("c", 3)].map(|(name, number)| installed(&network, name, number));
    let variable = format!("{SHIFTS_VARIABLE}=/etc/shift");
    let shifted = |script: &str| format!("export {variable}; {script}");
    for machine in &machines {
        set_clock(machine, 400);
        machine.run(&format!("echo {variable} | tee -a /etc/minipod/{{apiserver,scheduler,nodeagent}}.env"));
    }
    let [a, b, c] = &machines;
    a.run(&shifted("minictl init --no-node --no-encryption"));
    for (machine, daemon) in [(b, "apiserver"), (c, "apiserver"), (c, "node")] {
        let token = a.run(&shifted(&format!("minictl token create --for={daemon}")));
        machine.run(&shifted(&format!("minictl join {token}")));
    }
    let run_pod = |machine: &Machine, name: &str| {
        machine.until(&shifted("minictl store member list | grep -c ' yes ' | grep -x 3"));
        machine.until(&shifted(&format!("minictl get pod {name} || minictl run {name} --image=nginx")));
        machine.run(&shifted(&format!("minictl wait pod/{name} --for=condition=Ready --timeout=2m")));
        machine.until(&shifted(&format!("minictl exec {name} -- sleep 0")));
        machine.run(&shifted(&format!("minictl delete pod {name} --grace-period=1")));
    };

    for machine in &machines {
        set_clock(machine, 0);
    }
    // Unlike minictl, kubectl also checks the CA's validity period.
    a.until("tools/kubectl --kubeconfig /var/lib/minipod/store/pki/admin.conf get --raw /api/v1/nodes/c");
    c.until("minictl --kubeconfig /var/lib/minipod/node.conf get node c");
    run_pod(b, "corrected");

    for machine in machines.iter_mut().rev() {
        switch_off(machine, "poweroff");
        set_clock(machine, 730);
    }
    machines.iter_mut().rev().for_each(Machine::boot);
    run_pod(&machines[0], "later");
}

/// Shifts the clock that minipod's processes on the machine see.
fn set_clock(machine: &Machine, days: i64) {
    machine.write("/etc/shift.new", &format!("{}\n", days * 86_400));
    std::fs::rename(machine.path("/etc/shift.new"), machine.path("/etc/shift")).expect("renamed");
}

#[test]
fn init_fails_while_the_network_cannot_be_encrypted() {
    let downloads = unpacked::downloads();
    let network = Network::new(downloads.path());
    let one = installed(&network, "one", 1);

    // Unlike a missing wireguard-go, a taken port also stops the kernel's WireGuard.
    one.write("/etc/systemd/system/taken.socket", "[Socket]\nListenDatagram=7657\n");
    one.write("/etc/systemd/system/taken.service", "[Service]\nExecStart=sleep 1d\n");
    one.run("systemctl start taken.socket");
    let failure = one.try_run("minictl init --skip-preflight").expect_err("no encryption");
    assert!(failure.contains("cannot be encrypted") && failure.contains("--no-encryption"), "{failure}");

    one.run("systemctl stop taken.socket taken.service");
    let output = one.run("minictl init");
    assert!(output.contains("is encrypted"), "{output}");
}
