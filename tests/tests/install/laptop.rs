//! Runs the commands of docs/guides/laptop.md. A user without root creates a cluster of three machines behind a jump
//! host, and keeps working after the loss of the first one.

use crate::machine::{self, Machine, Network};
use crate::unpacked::AGENT_OPTIONS;
use crate::{VERSION, releases, switch_off};

const GUIDE: &str = include_str!("../../../docs/guides/laptop.md");
const PASSWORD: &str = "open-sesame";
const SSH_CONFIG: &str = "\
Host jump
    HostName 10.0.0.2
Host first
    HostName 10.0.0.3
Host second
    HostName 10.0.0.4
Host third
    HostName 10.0.0.5
Host first second third
    ProxyJump jump
Host *
    StrictHostKeyChecking accept-new
";

#[test]
fn a_user_without_root_creates_a_cluster_over_ssh_and_outlives_its_first_machine() {
    let downloads = machine::temporary();
    releases::create_key(downloads.path());
    releases::pack(downloads.path(), "release", VERSION);
    let network = Network::new(downloads.path());
    let [laptop, jump, mut first, second, third] =
        [("laptop", 1), ("jump", 2), ("first", 3), ("second", 4), ("third", 5)]
            .map(|(name, number)| Machine::from_root(&network, "debian-ssh", name, number));

    let public_key = prepare_laptop(&laptop);
    start_sshd(&jump, &public_key, "10.0.0.1");
    for machine in [&first, &second, &third] {
        start_sshd(machine, &public_key, "10.0.0.2");
        machine.write("/etc/minipod/nodeagent.env", AGENT_OPTIONS);
        machine.run("echo 'anna ALL=(ALL) NOPASSWD: ALL' >/etc/sudoers.d/anna");
    }
    third.run(&format!("echo 'anna ALL=(ALL) ALL' >/etc/sudoers.d/anna; echo anna:{PASSWORD} | chpasswd"));

    create_cluster(&laptop, &first);
    laptop.run(&as_anna(documented("minictl join --ssh anna@second --for=machine")));

    let join_third = documented("minictl join --ssh anna@third --for=machine");
    let refusal = laptop.try_run(&as_anna(join_third)).expect_err("there is no terminal");
    assert!(refusal.contains("sudo needs a password"), "{refusal}");
    let output =
        laptop.run(&as_anna(&format!("echo {PASSWORD} | script --return --command \"{join_third}\" /dev/null")));
    assert_eq!(output.matches("sudo password for").count(), 1, "{output}");
    assert!(output.contains("its datastore has 3 members"), "{output}");

    // No command runs between the last join and the loss, and the kubeconfig names only the first machine.
    switch_off(&mut first, "poweroff");
    laptop.run("test \"$(grep -c 'server: ' /home/anna/.config/minipod/clusters/first.conf)\" = 1");
    laptop.until(&as_anna("minictl label --overwrite namespace default survives=yes"));
    assert_eq!(laptop.until(&as_anna("minictl token list")), "");
    for machine in [&second, &third] {
        assert_eq!(machine.run("find /tmp /var/tmp -name 'minipod-install*'"), "");
    }

    let revoke = "minictl delete serviceaccount/admin-anna-laptop clusterrolebinding/admin-anna-laptop -n kube-system";
    second.run(documented(revoke));
    laptop.until(&as_anna("minictl auth whoami 2>&1 | grep \"admin-anna-laptop was deleted\""));
}

/// Gives Anna an ssh key and the unpacked release. Returns her public key.
fn prepare_laptop(laptop: &Machine) -> String {
    laptop.run("useradd --create-home --shell /bin/bash anna; cp -r release /home/anna");
    laptop.write("/home/anna/.ssh/config", SSH_CONFIG);
    laptop.run("chown -R anna: /home/anna; chmod -R go-w /home/anna");

    laptop.run(&as_anna("tar -xzf release/minipod_*.tar.gz -C release; ln -s release/minipod_*/bin bin"));
    laptop.run(&as_anna("ssh-keygen -q -t ed25519 -N \"\" -f .ssh/id_ed25519; cat .ssh/id_ed25519.pub"))
}

/// Lets Anna log in, but only from the address `client`.
fn start_sshd(machine: &Machine, public_key: &str, client: &str) {
    machine.run("useradd --create-home --shell /bin/bash --password '*' anna");
    // That module needs a capability that the test's machines lack.
    machine.run("sed -i /pam_loginuid/d /etc/pam.d/sshd");
    machine.write("/home/anna/.ssh/authorized_keys", &format!("from=\"{client}\" {public_key}"));
    machine.run("chown -R anna: /home/anna; chmod -R go-w /home/anna; systemctl start ssh");
}

/// The first run finds the API server's port closed. The second one must complete the job.
fn create_cluster(laptop: &Machine, first: &Machine) {
    let init = as_anna(&format!("{} 2>&1", documented("minictl init --ssh anna@first")));

    laptop.run("apt-get install --yes --no-install-recommends nftables");
    laptop.run("nft 'table ip test { chain out { type filter hook output priority 0; tcp dport 6443 reject; }; }'");
    let output = laptop.run(&init);
    assert!(output.contains("node first is ready") && output.contains("open TCP port 6443"), "{output}");
    assert_eq!(first.run("journalctl --unit=ssh | grep -c 'Accepted publickey'"), "1\n");

    laptop.run("nft delete table ip test");
    let output = laptop.run(&init);
    assert!(output.contains("context is now \"first\"") && !output.contains("open TCP port"), "{output}");
    assert!(laptop.run(&as_anna(documented("minictl get nodes"))).contains("first"));

    // As after an upgrade, the machine's release is newer than the laptop's.
    first.run("sed -i.saved 's/^# version .*/# version 9/' /opt/minipod/current/share/minipod/release");
    assert!(laptop.run(&init).contains("using the minipod that is installed"));
    first.run("mv /opt/minipod/current/share/minipod/release{.saved,}");

    let identity = laptop.run(&as_anna("minictl auth whoami"));
    assert!(identity.contains("system:serviceaccount:kube-system:admin-anna-laptop"), "{identity}");
}

fn documented(command: &str) -> &str {
    assert!(GUIDE.contains(command), "the guide lacks {command:?}");
    command
}

/// Runs a script in Anna's login shell, whose profile adds `~/bin` to the `PATH`. It must not contain `'`.
fn as_anna(script: &str) -> String {
    format!("runuser --login anna --command 'set -e; {script}'")
}
