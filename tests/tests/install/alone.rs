//! Tests `minictl up`, which starts a local development cluster, on a machine without a source checkout.

use crate::machine::{Machine, Network};
use crate::page::Page;

/// Installs from the Debian package, with its images, manual pages and completion.
pub fn install_debian_package(page: &Page, network: &Network) {
    let machine = Machine::new(network, "alone", 3);
    assert!(page.run(&machine, "sh release/install.sh").contains("next: `minictl up`"));
    machine.run("test -s /usr/share/doc/minipod/docs/guides/store.md");
    machine.run("test -s /usr/share/man/man1/minictl-up.1.gz -a -s /usr/share/doc/minipod/sbom.cdx.json");
    page.run(&machine, "minictl demo");

    let cluster = up(&machine, network, &page.take("minictl up"));
    let example = cluster.usage.lines().find(|line| line.contains("helloworld")).expect("an example");
    cluster.run(&format!("{example}\nminictl wait pod/helloworld --for=condition=Ready --timeout=1m"));
    runs_pods_on_both_nodes(&cluster);
    let refusal = cluster.run("minictl upgrade new-release 2>&1 || true");
    assert!(refusal.contains("its daemons are not minipod's systemd services"), "{refusal}");
    assert!(!cluster.usage.contains("/opt/minipod/releases"), "an upgrade deletes that: {}", cluster.usage);

    let offered = cluster.run(
        "source /usr/share/bash-completion/completions/minictl
         COMP_WORDS=(minictl logs hello); COMP_CWORD=2; _clap_complete_minictl minictl hello; echo $COMPREPLY",
    );
    assert_eq!(offered, "helloworld\n");
    page.run(&machine, "minictl down");
    assert_eq!(machine.run("nft list tables; ls /var/lib/minipod-local"), "");

    keeps_data(&machine, network);
    machine.run("minictl uninstall --yes");

    // Only `--delete-volumes` erases the cluster that keeps its data.
    assert_ne!(machine.run("ls /var/lib/minipod-local"), "");
    machine.run("rm -r /var/lib/minipod-local");
    machine.until_clean();
}

/// Uses the binaries that `cargo install` built, which are in `/root/cargo`.
pub fn with_cargo(network: &Network) {
    let machine = Machine::new(network, "alone", 3);
    machine.run("apt-get install --yes --no-install-recommends nftables iproute2; ldd cargo/bin/minipod | grep libc");
    let cluster = up(&machine, network, "mkdir empty; cd empty; minictl up");
    runs_pods_on_both_nodes(&cluster);
    assert!(cluster.run("minictl version").contains(&format!("apiserver: {}+", crate::VERSION)), "the commit is known");
    assert!(machine.run("minictl uninstall --yes").contains("cargo uninstall minipod"));
    machine.until_clean();
}

/// A cluster started by `minictl up`.
struct Cluster<'a> {
    machine: &'a Machine<'a>,
    /// The commands that `minictl up` has printed.
    usage: String,
}

impl Cluster<'_> {
    fn run(&self, script: &str) -> String {
        self.machine.run(&format!("{}\n{script}", self.usage.lines().next().expect("the server's address")))
    }
}

/// Runs a command that starts a cluster. The machine resolves names as with systemd-resolved, at a loopback address
/// that the nodes do not share. It trusts the network's registry.
fn up<'a>(machine: &'a Machine, network: &Network, command: &str) -> Cluster<'a> {
    machine.write("/etc/resolv.conf", "nameserver 127.0.0.53\noptions timeout:1 attempts:1\n");
    machine.run("mkdir -p /run/systemd/resolve; echo nameserver 10.0.0.254 >/run/systemd/resolve/resolv.conf");
    machine.write("/root/authority.pem", &network.authority());
    Cluster { machine, usage: machine.run(&format!("export SSL_CERT_FILE=/root/authority.pem; {command}")) }
}

/// Both nodes pull an image from a registry outside the machine, and their pods reach that registry too.
fn runs_pods_on_both_nodes(cluster: &Cluster) {
    for (node, other) in [("node-a", "node-b"), ("node-b", "node-a")] {
        let answer = cluster.run(&format!(
            "minictl uncordon {node}; minictl cordon {other}; minictl run on-{node} --image=images.test/library/nginx
             minictl wait pod/on-{node} --for=condition=Ready --timeout=1m || {{ minictl why on-{node}; exit 1; }}
             minictl exec on-{node} -- busybox wget -qO- http://images.test:5000/v2/_catalog"
        ));
        assert!(answer.contains("library/nginx"), "{answer}");
    }
}

fn keeps_data(machine: &Machine, network: &Network) {
    let command = "minictl up --name dev --keep-data --node=only --apiservers=3";
    let manifest = "/usr/share/minipod/examples/helloworld.yaml";
    let first = up(machine, network, command);
    first.run(&format!("minictl apply -f {manifest}; minictl create secret generic kept --from-literal=a=b"));
    first.run("minictl wait pod/helloworld --for=condition=Ready --timeout=1m; minictl down");

    // Another cluster must leave the data alone.
    machine.run("minictl up --name other --node=one --isolated; minictl down other");
    let refusal = machine.try_run("minictl up --name dev").expect_err("other nodes");
    assert!(refusal.contains("--apiservers=3 --node=only"), "{refusal}");

    let second = up(machine, network, command);
    assert_eq!(second.run("minictl get secret kept -o jsonpath={.data.a}").trim(), "Yg==");
    second.run("until minictl exec helloworld -c main -- true; do sleep 0.2; done");
    assert_eq!(machine.run("minictl down dev --delete-data >&2; ls /var/lib/minipod-local"), "");

    // This one still runs when minipod is removed.
    up(machine, network, "minictl up --keep-data --node=only").run(&format!("minictl apply -f {manifest}"));
}
