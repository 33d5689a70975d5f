//! Tests `minictl upgrade` under failures. Three API servers and a fourth node serve requests and writes throughout.

use crate::machine::{self, Machine, Network};
use crate::unpacked::AGENT_OPTIONS;
use crate::{NEXT_VERSION, VERSION, load, releases};

const UPGRADE: &str = "minictl upgrade new-release --observe=3s --timeout=25s";
/// Prints the process id of each app. A restart would change it.
const APPS: &str = "grep -lsa '^httpd' /proc/[0-9]*/cmdline | grep -xFf apps";

/// minictl runs on `a`, and the Service's pods on `a` and `c`. Only `b` and `d` ever lose power.
struct Cluster<'a> {
    a: Machine<'a>,
    b: Machine<'a>,
    c: Machine<'a>,
    d: Machine<'a>,
}

fn with_cluster(scenario: fn(&mut Cluster)) {
    let downloads = machine::temporary();
    releases::pack_two(downloads.path());
    let script = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/install/faulty-release.sh");
    releases::shell(&downloads.path().join("new-release"), &format!("bash {script} ../keys/release.pem"));

    let network = Network::new(downloads.path());
    let mut cluster = Cluster::start(&network);
    scenario(&mut cluster);
    cluster.assert_no_loss();
}

#[test]
fn a_release_that_fails_is_taken_back_from_all_machines() {
    with_cluster(|cluster| {
        nothing_unverified_runs(cluster);
        a_wrong_option_stops_the_switch(cluster);

        for (fault, cause) in [
            ("echo out of order >&2; exit 1", "out of order"),
            ("trap '' TERM; exec sleep 1d", "not finished starting"),
        ] {
            cluster.servers().iter().for_each(|server| server.write("/etc/fault-apiserver", fault));
            let output = cluster.failed_upgrade();
            assert!(output.contains(cause) && output.matches("has rolled back").count() == 1, "{output}");
        }
        cluster.servers().iter().for_each(|server| drop(server.run("rm /etc/fault-apiserver")));

        a_full_disk_prevents_no_rollback(cluster);
        cluster.assert_apps_run([&cluster.b, &cluster.d]);

        cluster.a.run(UPGRADE);
        cluster.assert_all_run(NEXT_VERSION);
        cluster.a.run(
            "test -s /opt/minipod/snapshot/latest/snapshot.db.keys; minictl store verify /opt/minipod/snapshot/latest/snapshot.db",
        );
        cluster.a.run("minictl upgrade finish; test ! -e /opt/minipod/snapshot");
        assert_eq!(cluster.d.run("ls /opt/minipod/releases").trim(), NEXT_VERSION);

        let refusal = cluster.a.try_run("minictl upgrade undo").expect_err("it is finished");
        assert!(refusal.contains("have no release from before"), "{refusal}");
        cluster.assert_apps_run([&cluster.b, &cluster.d]);
    });
}

fn nothing_unverified_runs(cluster: &Cluster) {
    let Cluster { a, d, .. } = cluster;
    a.run(
        "mkdir forged; ln -s ../new-release/$(cd new-release; ls *.tar.gz) forged/; cp new-release/SHA256SUMS forged
         openssl genpkey -algorithm ed25519 -out other.pem
         openssl pkeyutl -sign -rawin -inkey other.pem -in forged/SHA256SUMS -out forged/SHA256SUMS.sig",
    );
    let refusal = a.try_run("minictl upgrade forged").expect_err("a wrong signature");
    assert_eq!(refusal.matches("verifies the release's signature").count(), 4, "{refusal}");

    d.run("mv /etc/minipod/release-keys .");
    let refusal = a.try_run(UPGRADE).expect_err("one machine has no key");
    assert!(refusal.contains("d: the machine trusts no release"), "{refusal}");
    d.run("mv release-keys /etc/minipod");

    a.run("minictl create clusterrolebinding ann --clusterrole=admin --user=ann");
    let refusal = a.try_run(&format!("{UPGRADE} --as ann")).expect_err("no cluster administrator");
    assert!(refusal.contains("upgrades"), "{refusal}");

    for machine in cluster.machines() {
        assert_eq!(machine.run("ls /opt/minipod/releases").trim(), VERSION);
    }
}

fn a_wrong_option_stops_the_switch(cluster: &Cluster) {
    for server in cluster.servers() {
        server.run("echo MINIPOD_POD_SECURITY=stricter >>/etc/minipod/apiserver.env");
    }

    let output = cluster.a.try_run(UPGRADE).expect_err("a wrong option");
    assert!(output.contains("stricter") && !output.contains("checking the machine"), "{output}");
    assert_eq!(output.matches("the release refuses the machine").count(), 3, "{output}");

    // The node `a` has the Debian package, and `c` the archive.
    for machine in [&cluster.a, &cluster.c] {
        let refusal = machine.try_run("sh new-release/install.sh").expect_err("a wrong option");
        assert!(refusal.contains(&format!("stays with {VERSION}")) && refusal.contains("stricter"), "{refusal}");
    }

    for server in cluster.servers() {
        server.run("sed -i /stricter/d /etc/minipod/apiserver.env");
    }
    // `install.sh` has left its own copy of the release, which an upload must replace.
    cluster.assert_all_run(VERSION);
}

/// The last machine fails, after the release has filled its disk.
fn a_full_disk_prevents_no_rollback(cluster: &Cluster) {
    let Cluster { a, d, .. } = cluster;
    d.run(&format!(
        "rm -r /opt/minipod/releases/{NEXT_VERSION}; mount --bind /opt/minipod /mnt
         mount -t tmpfs -o size=1200m,mode=755 tmpfs /opt/minipod; cp -a /mnt/. /opt/minipod; umount /mnt
         cat /dev/zero >/opt/minipod/filler || true"
    ));
    let refusal = a.try_run(UPGRADE).expect_err("a full disk");
    assert!(refusal.contains("d has 0 MB free") && refusal.contains("nothing has changed"), "{refusal}");

    d.run("rm /opt/minipod/filler");
    d.write("/etc/fault-nodeagent", "cat /dev/zero >/opt/minipod/filler; exit 1");
    let output = cluster.failed_upgrade();
    assert_eq!(output.matches(&format!(": runs {NEXT_VERSION}")).count(), 3, "{output}");
    assert_eq!(output.matches(&format!(": runs {VERSION}")).count(), 3, "{output}");

    d.run("rm /opt/minipod/filler /etc/fault-nodeagent");
}

#[test]
fn an_interrupted_upgrade_completes_when_it_is_run_again() {
    with_cluster(|cluster| {
        // Each run gets at least one machine further, so all steps need two upgrades.
        for steps in [&["sending", ": runs "][..], &["checking the machine", "restarting its services", "watching for"]]
        {
            for step in steps {
                cluster.start_upgrade_until(step);
                cluster.a.run("systemctl kill --signal=KILL upgrade");
            }
            cluster.a.run(UPGRADE);
            cluster.assert_all_run(NEXT_VERSION);

            cluster.a.run("minictl upgrade undo --observe=0s");
            cluster.assert_all_run(VERSION);
        }

        a_killed_switch_rolls_back(cluster);
        cluster.assert_apps_run([&cluster.b, &cluster.d]);

        machines_lose_power(cluster);
        cluster.a.run(UPGRADE);
        cluster.assert_all_run(NEXT_VERSION);
        cluster.a.until("{ minictl check || true; } | grep -c '^[SDCOIARNVE]  holds' | grep -x 10");
    });
}

fn a_killed_switch_rolls_back(cluster: &Cluster) {
    cluster.start_upgrade_until("b: restarting its services");
    let refusal = cluster.a.try_run(UPGRADE).expect_err("the first command runs");
    assert!(refusal.contains("another `minictl upgrade` is running"), "{refusal}");
    cluster.a.until("grep 'next: ' upgrade.log");
    cluster.a.run("minictl upgrade undo --observe=0s");

    cluster.start_upgrade_until("b: restarting its services");
    cluster
        .b
        .run("until [ -e /opt/minipod/fallback ]; do sleep 0.1; done; systemctl kill --signal=KILL minipod-switch");
    cluster.a.until("grep 'no machine runs' upgrade.log");
    cluster.assert_all_run(VERSION);
}

/// A node loses power during its upload, and then an API server and the node at each step of their switches.
fn machines_lose_power(cluster: &mut Cluster) {
    cluster.d.run(&format!("rm -r /opt/minipod/releases/{NEXT_VERSION}"));

    for (name, step) in [
        ("d", "sending"),
        ("b", "checking the machine"),
        ("b", "restarting its services"),
        ("b", "healthy, watching"),
        ("d", "restarting its services"),
        ("d", "healthy, watching"),
    ] {
        cluster.start_upgrade_until(&format!("{name}: {step}"));
        let machine = if name == "b" { &mut cluster.b } else { &mut cluster.d };
        machine.cut_power();
        // Otherwise minictl would take the other machines back, which the other scenarios cover.
        cluster.a.run("systemctl kill --signal=KILL upgrade || true");

        machine.boot();
        machine.until("systemctl show --value --property=StatusText minipod-nodeagent | grep -x healthy");
        let running = machine.run("readlink /proc/$(systemctl show --value --property=MainPID minipod-nodeagent)/exe");
        assert_eq!(running.trim(), format!("/opt/minipod/releases/{VERSION}/bin/minipod"), "{name}: {step}");
    }
}

impl<'a> Cluster<'a> {
    fn start(network: &'a Network) -> Cluster<'a> {
        let [a, b, c, d] = [("a", 1), ("b", 2), ("c", 3), ("d", 4)].map(|(name, number)| {
            let machine = Machine::new(network, name, number);
            machine.write("/etc/minipod/nodeagent.env", AGENT_OPTIONS);
            machine
        });

        a.run("sh release/install.sh --init");
        c.run("apt-get install --yes --no-install-recommends nftables iproute2");
        for (machine, role, options) in [(&b, "machine", ""), (&c, "machine", "--archive"), (&d, "node", "")] {
            let token = a.run(&format!("minictl token create --for={role}"));
            machine.run(&format!("sh release/install.sh {options} '{}'", token.trim()));
        }

        for (node, app) in [("a", "web"), ("b", "other"), ("c", "web"), ("d", "other")] {
            a.run(&format!(
                "minictl apply -f - <<<'{{apiVersion: v1, kind: Pod, metadata: {{name: on-{node}, labels: {{app: {app}}}}},
                   spec: {{nodeName: {node}, containers: [{{name: main, image: nginx}}]}}}}'
                 minictl wait pod/on-{node} --for=condition=Ready --timeout=2m"
            ));
        }
        a.run(
            "minictl apply -f - <<<'{apiVersion: v1, kind: Service, metadata: {name: web},
               spec: {selector: {app: web}, ports: [{port: 80}]}}'",
        );
        load::start(&a);

        let cluster = Cluster { a, b, c, d };
        for machine in cluster.machines() {
            // The web server forks for each request, so its oldest process is the app.
            machine
                .run("grep -lsa '^httpd' /proc/[0-9]*/cmdline | sort -t/ -k3n | sed -n 1p >apps || true; test -s apps");
        }
        cluster
    }

    fn machines(&self) -> [&Machine<'a>; 4] {
        [&self.a, &self.b, &self.c, &self.d]
    }

    fn servers(&self) -> [&Machine<'a>; 3] {
        [&self.a, &self.b, &self.c]
    }

    /// Starts the upgrade in the background, and returns as soon as it has printed `text`.
    fn start_upgrade_until(&self, text: &str) {
        self.a.run(&format!(
            "while systemctl is-active --quiet upgrade; do sleep 0.1; done; : >upgrade.log
             systemd-run --quiet --collect --unit=upgrade --same-dir -p StandardOutput=append:/root/upgrade.log {UPGRADE}
             until grep -q '{text}' upgrade.log; do
                 systemctl is-active --quiet upgrade || {{ cat upgrade.log; exit 1; }}
                 sleep 0.05
             done"
        ));
    }

    /// Runs an upgrade that must fail and leave all machines with their release. Returns its output.
    fn failed_upgrade(&self) -> String {
        let output = self.a.try_run(UPGRADE).expect_err("the release fails");
        assert!(output.contains(&format!("no machine runs {NEXT_VERSION}")), "{output}");
        self.assert_all_run(VERSION);
        output
    }

    fn assert_all_run(&self, version: &str) {
        for machine in self.machines() {
            let programs = machine.run(
                "for pid in $(systemctl show --value --property=MainPID minipod-{apiserver,scheduler,nodeagent}); do
                     [ $pid = 0 ] || readlink /proc/$pid/exe
                 done | sort -u",
            );
            assert_eq!(programs.trim(), format!("/opt/minipod/releases/{version}/bin/minipod"));
        }
    }

    fn assert_apps_run(&self, machines: [&Machine<'_>; 2]) {
        for machine in machines {
            assert_eq!(machine.run(&format!("set +o pipefail; {APPS}")), machine.run("cat apps"));
        }
    }

    fn assert_no_loss(&self) {
        load::stop_and_assert_no_loss(&self.a);
        self.assert_apps_run([&self.a, &self.c]);
    }
}
