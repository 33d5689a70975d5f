//! The usual course of an upgrade: `minictl upgrade`, `undo`, `upgrade` again and `finish`, while apps serve requests.
//! The test here upgrades this build to itself. `previous_release.rs` takes the same steps from the previous release.

use std::path::Path;

use minipod_tests::wait::blocking as until;

use crate::machine::{self, Machine, Network};
use crate::unpacked::AGENT_OPTIONS;
use crate::{NEXT_VERSION, VERSION, accounts, load, releases};

/// A copy of the minictl of the release that was installed first. The command `minictl` changes with each switch.
const FIRST_MINICTL: &str = "/root/first/minictl";
/// The outcomes of the requests of a node's pod `client`.
const CLIENT_LOG: &str = "/var/tmp/client";
/// Prints everything that a restart or a rollout would change.
const WORKLOADS: &str = r#"
    minictl get pods -o 'jsonpath={range .items[*]}{.metadata.name} {.metadata.uid} {.status.podIP} {.status.containerStatuses[*].containerID} {.status.containerStatuses[*].restartCount} {.status.containerStatuses[*].state}{"\n"}{end}'
    minictl get deployments,replicasets,statefulsets,daemonsets,controllerrevisions \
        -o 'jsonpath={range .items[*]}{.kind} {.metadata.name} {.metadata.generation}{"\n"}{end}'"#;
/// Prints each running daemon: its process name, the version that is compiled into its binary, and that binary's path.
/// The supervisors are not listed, because they stay with their pods.
const DAEMONS: &str = r#"
    for comm in $(grep -lsE '^minipod-(apiserv|schedul|nodeage|dns|gateway)' /proc/[0-9]*/comm); do
        binary=${comm%/*}/exe
        version=$( (exec -a minipod-nodeagent "$binary" --version) | cut -d' ' -f2)
        echo "$(cat "$comm") ${version%+*} $(readlink "$binary")"
    done | sort"#;

/// One of the two releases.
#[derive(Clone, Copy)]
pub struct Release {
    /// The version under which it is packed and installed.
    pub name: &'static str,
    /// The version that is compiled into its binaries.
    pub compiled: &'static str,
}

#[test]
fn an_upgrade_its_undo_and_its_finish_restart_no_pod() {
    let downloads = machine::temporary();
    releases::pack_two(downloads.path());

    let [old, new] = [VERSION, NEXT_VERSION].map(|name| Release { name, compiled: VERSION });
    run(downloads.path(), &["node"], old, new);
}

/// `downloads` has the releases `old` and `new`, in `release` and `new-release`. One machine creates the cluster, and
/// another one joins for each of `roles`, which are values of `minictl token create --for`.
pub fn run(downloads: &Path, roles: &[&'static str], old: Release, new: Release) {
    let network = Network::new(downloads);
    let mut cluster = Cluster::install(&network, roles);
    if old.compiled != new.compiled {
        // The previous release records no choice, so finishing the upgrade encrypts the network under load.
        cluster.first().run("minictl network decrypt");
    }
    cluster.start_apps();
    cluster.assert_runs(old);

    accounts::leave_files(cluster.first());
    accounts::beside_local_cluster(cluster.first(), || {
        if old.compiled == new.compiled {
            cluster.assert_others_read_nothing();
        }
    });
    // Version 0.1.3 leaves its directories like this.
    cluster.first().run("chmod 755 /var/lib/minipod /var/lib/minipod-local/*");

    cluster.upgrade("new-release --observe=1s");
    cluster.assert_runs(new);
    // After the undo, the old agent has to adopt this pod's new supervisor.
    cluster.start_pod("from-new");

    cluster.upgrade("undo --observe=0s");
    cluster.assert_runs(old);
    cluster.start_pod("from-old");

    cluster.upgrade("new-release --observe=0s");
    cluster.assert_runs(new);

    if old.compiled == new.compiled {
        cluster.upgrade("finish");
    } else {
        cluster.finish_and_close_a_port();
    }
    cluster.assert_runs(new);
    cluster.assert_is_finished(new);
    cluster.start_pod("after-finish");
    cluster.rotate_release_key();
    cluster.assert_others_read_nothing();

    load::stop_and_assert_no_loss(cluster.first());
}

struct Member<'a> {
    name: String,
    has_api_server: bool,
    machine: Machine<'a>,
}

struct Cluster<'a> {
    members: Vec<Member<'a>>,
    /// The output of [`WORKLOADS`] that must not change.
    workloads: String,
}

impl<'a> Cluster<'a> {
    fn install(network: &'a Network, roles: &[&'static str]) -> Cluster<'a> {
        let mut members = Vec::new();
        for (number, role) in (1..).zip(["machine"].iter().chain(roles)) {
            let name = format!("m{number}");
            let machine = Machine::new(network, &name, number);
            machine.write("/etc/minipod/nodeagent.env", AGENT_OPTIONS);
            machine.run("chmod 600 /etc/minipod/nodeagent.env");
            members.push(Member { name, has_api_server: *role == "machine", machine });
        }

        let first = &members[0].machine;
        first.run("sh release/install.sh --init");
        first.run(&format!("mkdir first; ln /opt/minipod/current/bin/minipod {FIRST_MINICTL}"));

        // The first machine has the Debian package, and the others alternate between the archive and the package.
        for ((member, role), options) in members[1..].iter().zip(roles).zip(["--archive", ""].iter().cycle()) {
            let token = first.run(&format!("minictl token create --for={role}"));
            member.machine.run("apt-get install --yes --no-install-recommends nftables iproute2");
            member.machine.run(&format!("sh release/install.sh {options} '{}'", token.trim()));
        }

        Cluster { members, workloads: String::new() }
    }

    fn first(&self) -> &Machine<'a> {
        &self.members[0].machine
    }

    fn start_apps(&mut self) {
        self.first().run("minictl apply -f /opt/test/round-trip.yaml");
        for workload in ["deployment/web", "statefulset/db", "daemonset/client"] {
            self.first().run(&format!("minictl rollout status {workload}"));
        }
        for member in &self.members {
            member.machine.until(&format!("test -s {CLIENT_LOG}"));
        }

        load::start(self.first());
        self.workloads = self.first().run(WORKLOADS);
    }

    /// Runs `minictl upgrade` with the minictl that was installed first.
    fn upgrade(&self, arguments: &str) {
        let output = self.first().run(&format!("{FIRST_MINICTL} upgrade {arguments} 2>&1"));
        println!("$ minictl upgrade {arguments}\n{output}");
    }

    /// The previous release let a published port pass the host firewall. That lasts until the change is acknowledged.
    fn finish_and_close_a_port(&self) {
        let outside = &self.members.last().expect("a machine").machine;
        let connect = "timeout 2 bash -c '</dev/tcp/10.0.0.1/8088'";
        self.first().run(
            "nft 'table inet filter { chain input { type filter hook input priority 0; tcp dport 8088 drop; }; }'
             minictl expose deployment/web --name=outside --type=LoadBalancer --port=8088 --target-port=80",
        );
        outside.until(connect);
        let problems = self.first().until("minictl problems -A -o json | grep 'tcp dport 8088 accept' || false");
        println!("{problems}");

        let refusal = self.first().try_run(&format!("{FIRST_MINICTL} upgrade finish")).expect_err("not acknowledged");
        assert!(refusal.contains("will be encrypted"), "{refusal}");
        outside.run(connect);
        let command = &refusal[refusal.find("minictl upgrade finish --acknowledge=").expect("a command")..];
        self.first().run(&Vec::from_iter(command.split_whitespace().take(4)).join(" "));
        outside.until(&format!("if {connect}; then false; fi"));
        self.first().run("minictl network status | grep '^encryption: On'");

        self.first().run("nft insert rule inet filter input tcp dport 8088 accept");
        outside.until(connect);
    }

    /// Replaces the key that each machine got from `install.sh`.
    fn rotate_release_key(&self) {
        let last = &self.members.last().expect("a machine").machine;
        self.first().run(
            "cp /etc/minipod/release-keys/*.pem old.pem; minictl upgrade key add old.pem
             openssl genpkey -algorithm ed25519 | openssl pkey -pubout >new.pem",
        );
        let refusal = self.first().try_run("minictl upgrade key remove old.pem").expect_err("the only key");
        assert!(refusal.contains("no key would remain"), "{refusal}");

        // This change bypasses minictl's own calls to the machines, as a restored datastore does.
        self.first().run(
            "minictl create configmap minipod-release-keys -n kube-system --from-file=old.pem --from-file=new.pem \
                 --dry-run=client -o yaml | minictl apply -f -",
        );
        last.until("test $(ls /etc/minipod/release-keys/*.pem | wc -l) = 2");

        let id = self.first().run("minictl upgrade key remove old.pem >/dev/null; minictl upgrade key list");
        for member in &self.members {
            assert_eq!(
                member.machine.run("basename -a -s .pem /etc/minipod/release-keys/*.pem"),
                id,
                "on {}",
                member.name
            );
        }
    }

    /// Starts a pod on the last machine. From now on, it must not restart either.
    fn start_pod(&mut self, name: &str) {
        let node = &self.members.last().expect("a machine").name;
        self.first().run(&format!(
            "minictl apply -f - <<<'{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}},
               spec: {{nodeName: {node}, containers: [{{name: main, image: nginx}}]}}}}'
             minictl wait pod/{name} --for=condition=Ready --timeout=2m"
        ));

        let workloads = self.first().run(WORKLOADS);
        let others = workloads.lines().filter(|line| !line.starts_with(name));
        assert_eq!(Vec::from_iter(others), Vec::from_iter(self.workloads.lines()));
        self.workloads = workloads;
    }

    /// Checks that all daemons run this release, and that the apps have noticed nothing.
    fn assert_runs(&self, release: Release) {
        for member in &self.members {
            member.await_daemons(release);
        }

        load::await_progress(self.first(), &["requests", "acknowledged"]);
        for Member { name, machine, .. } in &self.members {
            load::await_progress(machine, &[CLIENT_LOG]);
            assert_eq!(machine.run(&format!("sort -u {CLIENT_LOG}")), "served\n", "the client on {name}");
        }

        // Each agent has to reach the supervisors of its pods for this.
        self.first().run("for pod in $(minictl get pods -o name); do minictl exec $pod -- sleep 0; done");
        assert_eq!(self.first().run(WORKLOADS), self.workloads);
    }

    fn assert_others_read_nothing(&self) {
        let paths = self.members.iter().flat_map(|member| accounts::assert_others_read_nothing(&member.machine));
        accounts::assert_has_private_files(&Vec::from_iter(paths));
    }

    fn assert_is_finished(&self, release: Release) {
        for member in &self.members {
            assert_eq!(member.machine.run("ls /opt/minipod/releases").trim(), release.name);
        }

        let refusal = self.first().try_run(&format!("{FIRST_MINICTL} upgrade undo")).expect_err("it is finished");
        assert!(refusal.contains("cannot undo an upgrade"), "{refusal}");
    }
}

impl Member<'_> {
    /// An agent replaces its own daemons shortly after its start.
    fn await_daemons(&self, Release { name, compiled }: Release) {
        // The kernel cuts a process name to 15 bytes.
        let mut daemons = vec!["dns", "gateway", "nodeage"];
        if self.has_api_server {
            daemons.extend(["apiserv", "schedul"]);
        }
        daemons.sort_unstable();

        let binary = format!("/opt/minipod/releases/{name}/bin/minipod");
        let wanted = Vec::from_iter(daemons.iter().map(|daemon| format!("minipod-{daemon} {compiled} {binary}")));
        until(&format!("the daemons of {} to run {name}", self.name), || {
            let running = self.machine.try_run(DAEMONS)?;
            if running.lines().eq(&wanted) { Ok(()) } else { Err(running) }
        });
    }
}
