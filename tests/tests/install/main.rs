//! Runs the commands of docs/install.md as they stand on the page, on machines with a real systemd. So it also tests
//! the units in deploy/systemd. `stand-ins.sh` replaces `apt-get` and `scp`, and `registry.sh` Docker Hub.

mod machine;
mod page;

use std::fs;

use machine::{Machine, Network};
use page::Page;

/// The commands that this test does not run, each with the reason.
const NOT_RUN: [(&str, &str); 7] = [
    ("cargo build --release --workspace --bins", "takes many minutes; the machines get the programs of this build"),
    ("cargo xtask demo", "is no part of an installation, and has its own test in CI"),
    ("cd minipod", "every command of the test begins in that directory"),
    ("firewall-cmd --zone=trusted --add-interface=minipod0", "the package firewalld would filter the host's network"),
    ("git clone URL minipod", "the machines see the checkout of this test"),
    ("minictl node accept NODE", "needs a lost store; recovery.rs runs it"),
    ("minictl run --image-pull-policy=IfNotPresent", "shows only a flag; access.rs runs it"),
];

/// The nodes have no other registry. They share their disk with the host, so a full disk must not end their pods.
const AGENT_OPTIONS: &str = "MINIPOD_FLAGS=\"--registry-mirror=docker.io=http://10.0.0.1:5000 \
    --eviction-hard=memory.available<50Mi --image-gc-high-threshold=100\"\n";

#[test]
fn the_commands_of_the_installation_work() {
    let page = Page::default();
    std::thread::scope(|scope| {
        scope.spawn(|| three_api_servers(&page));
        let network = Network::new();
        let (mut one, mut two) = (Machine::new(&network, "one", 1), Machine::new(&network, "two", 2));
        two.working_dir = "/root";
        install(&page, &one, &two);
        run_the_first_pod(&page, &one, &two);
        look_around(&page, &one);
        upgrade(&page, &one, &two);
        reboot_a_node(&page, &one, &mut two);
        remove_a_node(&page, &one, &mut two);
        reboot_the_api_server(&mut one);
    });
    assert_eq!(page.left(), NOT_RUN.map(|(command, _)| command));
}

/// Steps 1 to 3. Both machines become nodes.
fn install(page: &Page, one: &Machine, two: &Machine) {
    page.run(one, "apt-get install protobuf");
    page.run_block(one, "enable --now minipod-apiserver", &[]);
    let nodes = one.until(&format!("{} 2>&1", page.take("minictl get nodes")));
    assert!(nodes.contains("nothing found"), "{nodes}");

    page.run(one, "scp ");
    for file in fs::read_dir(one.path("/var/tmp/root@10.0.0.2:")).expect("scp has run").flatten() {
        fs::hard_link(file.path(), two.path("/root").join(file.file_name())).expect("a link");
        fs::hard_link(file.path(), one.path(one.working_dir).join(file.file_name())).expect("a link");
    }
    for node in [two, one] {
        let token = page.run(one, "minictl token create");
        page.run_block(node, "./minictl join", &[("TOKEN", token.trim())]);
        node.write("/etc/minipod/nodeagent.env", AGENT_OPTIONS);
        page.run(node, "systemctl restart minipod-nodeagent");
    }
    one.until("minictl wait node/one node/two --for=condition=Ready");
}

/// Step 4. The machine `two` also stands for the user's own computer.
fn run_the_first_pod(page: &Page, one: &Machine, two: &Machine) {
    one.run("bash /opt/test/registry.sh");
    fs::copy(one.path("/var/lib/minipod/store/pki/admin.conf"), two.path("/root/admin.conf")).expect("a login");
    two.run("install minictl /usr/local/bin/");
    page.run(two, "config set-context");
    for machine in [one, two] {
        let nodes = page.run(machine, "get nodes -o wide");
        assert!(nodes.contains("10.0.0.1") && nodes.contains("10.0.0.2"), "{nodes}");
    }
    // The pod runs on another machine than the user's minictl.
    one.run("minictl cordon two");
    page.run(one, "minictl run web");
    page.run(one, "minictl wait pod/web");
    one.run("minictl uncordon two");
    let forward = page.take("port-forward");
    let fetch = "until busybox wget -qO- http://127.0.0.1:8080; do kill -0 $!; sleep 0.1; done; kill $!";
    assert_eq!(two.run(&format!("{forward} >&2 & {fetch}")), "welcome\n");

    // This command of docs/using.md needs a registry, which the cluster of manual.rs does not have.
    let pull = "minictl image pull nginx";
    assert!(include_str!("../../../docs/using.md").contains(pull));
    one.run(pull);
    one.run(
        "minictl apply -f /opt/test/pods.yaml; minictl wait pod/stayer pod/mover --for=condition=Ready --timeout=2m",
    );
}

/// The commands of the sections about options, problems and an etcd.
fn look_around(page: &Page, one: &Machine) {
    let help = page.run(one, "minipod-apiserver --help");
    for line in page::block("MINIPOD_STORE=etcd").lines() {
        let variable = line.split('=').next().expect("a name");
        assert!(help.contains(&format!("[env: {variable}=")), "the API server has no variable {variable}");
    }
    page.run(one, "minipod-scheduler --help");
    page.run(one, "minipod-nodeagent --help");
    assert!(page.run(one, "journalctl -u minipod-nodeagent").contains("the agent is up"));
    assert!(page.run(one, "journalctl -u minipod-apiserver").contains("session"));
    one.run(&page.take("describe node").replace("NAME", "two"));
    one.run(&page.take("minictl why POD").replace("POD", "web"));
    page.run(one, "token create --for=apiserver");
    page.run(one, "secrets rotate-key");
}

/// An upgrade, a stop and a crash of the agent leave each container as it is, with its limits.
fn upgrade(page: &Page, one: &Machine, two: &Machine) {
    two.until("grep -q start /var/tmp/stayer");
    let container =
        "for process in $(grep -lsa ^sleep.1d /proc/[0-9]*/cmdline); do echo $process; cat ${process%/*}/cgroup; done";
    let before = two.run(container);
    assert!(before.contains("/minipod/"), "{before}");

    page.run(one, "store snapshot");
    one.run("test -s backup.db -a -s backup.db.keys; systemctl restart minipod-apiserver minipod-scheduler");
    page.run(two, "install -s minipod-nodeagent");
    page.run(two, "systemctl daemon-reload");
    page.run(two, "systemctl restart minipod-nodeagent");
    two.run("systemctl stop minipod-nodeagent; systemctl start minipod-nodeagent");
    one.until("minictl exec stayer -- sleep 0");
    two.run("systemctl kill --kill-whom=main --signal=KILL minipod-nodeagent");
    one.until("minictl exec stayer -- sleep 0");
    assert_eq!(two.run(container), before);
    assert_eq!(two.run("cat /var/tmp/stayer"), "start\n");
}

fn last_end(one: &Machine, pod: &str) -> String {
    let app = ".status.containerStatuses[0]";
    one.run(&format!(
        "minictl get pod {pod} -o 'jsonpath={{{app}.lastState.terminated.reason}} {{{app}.restartCount}}'"
    ))
}

fn reboot_a_node(page: &Page, one: &Machine, two: &mut Machine) {
    one.run("minictl wait pod/mover --for=condition=Ready --timeout=2m");
    reboot(page, two);
    assert_eq!(fs::read_to_string(two.path("/var/tmp/stayer")).expect("notes"), "start\npreStop\nTERM\n");
    let why = one.run("minictl why stayer");
    assert!(why.contains("has shut down") && why.contains("the pod waits for its node"), "{why}");
    one.until("minictl why mover | grep 'Moved: node two shuts down'");
    one.until("minictl get pod mover -o wide | grep 'Running.* one'");

    two.boot();
    one.run("minictl wait pod/stayer --for=condition=Ready --timeout=2m");
    assert_eq!(last_end(one, "stayer").trim(), "NodeShutdown 1");
}

fn remove_a_node(page: &Page, one: &Machine, two: &mut Machine) {
    // `drain` refuses a pod with an emptyDir volume.
    one.run("minictl delete pod stayer; minictl cordon one; minictl run last --image=nginx");
    one.run("minictl wait pod/last --for=condition=Ready --timeout=2m");
    one.run(&page.take("minictl drain").replace("NODE", "two"));
    page.run(two, "systemctl disable");
    one.run(&page.take("delete node").replace("NODE", "two"));
    for command in page::commands_of(page::block("rm -r")).iter().filter(|command| *command != "reboot") {
        page.run(two, command);
    }
    reboot(page, two);
    two.boot();
    let left = two.run(
        "find /etc /run /var/lib /usr/local /sys/fs/cgroup /sys/class/net -name 'minipod*' | sort; nft list tables",
    );
    assert_eq!(left, "/etc/minipod\n/etc/minipod-test-machine\n");
}

/// The API server must stop after the agent of its machine. Otherwise it would not learn how the pods have ended.
fn reboot_the_api_server(one: &mut Machine) {
    one.run("minictl apply -f - <<<\"$(sed 's/nodeName: two/nodeName: one/; /^---/,$d' /opt/test/pods.yaml)\"");
    one.run("minictl wait pod/stayer --for=condition=Ready --timeout=2m");
    one.until("grep -q start /var/tmp/stayer");
    let _ = one.try_run("poweroff");
    one.until_off();
    one.boot();
    one.until("minictl wait pod/stayer --for=condition=Ready --timeout=2m");
    assert_eq!(last_end(one, "stayer").trim(), "NodeShutdown 1");
}

fn reboot(page: &Page, machine: &mut Machine) {
    // The shutdown may end the command before it returns.
    let _ = machine.try_run(&page.take("reboot"));
    machine.until_off();
}

/// The section "Three API servers", in a network of its own.
fn three_api_servers(page: &Page) {
    let network = Network::new();
    let mut members =
        [("a", 1), ("b", 2), ("c", 3)].map(|(name, number)| (name, number, Machine::new(&network, name, number)));
    page.run(&members[0].2, "minipod-store certs");
    let certs = members[0].2.path(machine::CHECKOUT).join("certs");
    for (name, number, machine) in &members {
        fs::create_dir_all(machine.path("/etc/minipod/certs")).expect("a directory");
        for file in ["ca.pem".to_owned(), format!("{name}.pem"), format!("{name}-key.pem")] {
            fs::copy(certs.join(&file), machine.path("/etc/minipod/certs").join(&file)).expect("a certificate");
        }
        let options = page::block("MINIPOD_PEERS")
            .replace("ADVERTISE=10.0.0.1", &format!("ADVERTISE=10.0.0.{number}"))
            .replace("NAME=a", &format!("NAME={name}"))
            .replace("certs/a", &format!("certs/{name}"));
        machine.write("/etc/minipod/apiserver.env", &options);
        page.run_block(machine, "enable --now minipod-apiserver", &[]);
    }
    for (name, _, machine) in &members {
        machine.until("minictl get nodes");
        machine.run(&format!("minictl create namespace of-{name}"));
    }
    let [(.., a), (.., b), _] = &mut members;
    let _ = a.try_run("poweroff");
    a.until_off();
    b.until("minictl label --overwrite namespace of-a survives=yes");
    b.until("minictl get events | grep 'APIServerGone.*the API server at 10.0.0.1:6443'");
}
