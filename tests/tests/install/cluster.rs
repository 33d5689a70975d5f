//! Tests a two-machine cluster installed from the Debian package: installation, first pod, upgrade, reboots and
//! removal. `Page` supplies the commands from the installation guides.

use std::fs;

use crate::machine::{Machine, Network};
use crate::page::{self, Page};
use crate::unpacked::AGENT_OPTIONS;
use crate::{NEXT_VERSION, VERSION, switch_off};

pub fn run(page: &Page, network: &Network) {
    let mut one = Machine::new(network, "one", 1);
    let mut two = Machine::new(network, "two", 2);
    install(page, &one, &two);
    run_the_first_pod(page, &one, &two);
    look_around(page, &one);
    upgrade(page, &one, &two);
    reboot_a_node(&one, &mut two);
    remove_a_node(page, &one, &two);
    reboot_the_api_server(&mut one);
    page.run(&one, "apt-get purge");
    one.until_clean();
}

fn install(page: &Page, one: &Machine, two: &Machine) {
    for machine in [one, two] {
        machine.write("/etc/minipod/nodeagent.env", AGENT_OPTIONS);
    }
    let output = one.run(&format!("{} 2>&1", page.take("install.sh --init")));
    assert!(output.contains("is encrypted"), "{output}");
    assert!(output.contains("node one is ready") && output.contains("minictl token create"), "{output}");
    assert!(page.run(one, "minictl init").contains("node one is ready"), "a second run does no harm");

    two.run(
        "cp release/install.sh .; mkdir damaged; cp release/{SHA256SUMS,*.deb} damaged; echo >>$(ls damaged/*.deb)",
    );
    let refusal = two.try_run("sh install.sh --from damaged").expect_err("the checksum differs");
    assert!(refusal.contains("nothing was installed"), "{refusal}");
    let token = page.run(one, "minictl token create");
    let output = page.run_with(two, "--from URL", &[("URL", "http://10.0.0.254:8000"), ("TOKEN", &token)]);
    assert!(output.contains("node two is ready"), "{output}");
    let refusal = two.try_run("minictl init").expect_err("it is a node");
    assert!(refusal.contains("is a node of a cluster already"), "{refusal}");
    page.run_with(two, "minictl join", &[("TOKEN", &one.run("minictl token create"))]);
    let token = one.run("minictl token create --for=scheduler");
    two.run(&format!("minictl join {token}"));
    two.until("journalctl -u minipod-scheduler | grep 'the cluster is known'");
}

/// The machine `two` also serves as the user's own computer.
fn run_the_first_pod(page: &Page, one: &Machine, two: &Machine) {
    fs::copy(one.path("/var/lib/minipod/store/pki/admin.conf"), two.path("/root/admin.conf")).expect("a login");
    page.run(two, "config set-context");
    for machine in [one, two] {
        let nodes = page.run(machine, "get nodes -o wide");
        assert!(nodes.contains("10.0.0.1") && nodes.contains("10.0.0.2"), "{nodes}");
    }
    // The pod runs on a different machine from the user's minictl.
    one.run("minictl cordon two");
    page.run(one, "minictl run web");
    page.run(one, "minictl wait pod/web");
    one.run("minictl uncordon two");
    let forward = page.take("port-forward");
    let fetch = "until exec 3<>/dev/tcp/127.0.0.1/8080; do kill -0 $!; sleep 0.1; done; \
        printf 'GET / HTTP/1.0\\r\\n\\r\\n' >&3; tail -n 1 <&3; kill $!";
    assert_eq!(two.run(&format!("{forward} >&2 & {fetch}")), "welcome\n");

    // This command of docs/guides/images.md needs a registry, which the cluster of manual.rs does not have.
    let pull = "minictl image pull nginx";
    assert!(include_str!("../../../docs/guides/images.md").contains(pull));
    one.run(pull);
    page.run(one, "images/busybox");
    page.run(one, "images/toolbox");
    one.run(
        "minictl apply -f /opt/test/pods.yaml; minictl wait pod/stayer pod/mover --for=condition=Ready --timeout=2m",
    );
}

/// Runs the commands in the sections on options, troubleshooting and external etcd.
fn look_around(page: &Page, one: &Machine) {
    let help = page.run(one, "minipod-apiserver --help");
    for line in page::block("MINIPOD_STORE=etcd").lines() {
        let variable = line.split('=').next().expect("a name");
        assert!(help.contains(&format!("{variable}=")), "the API server has no variable {variable}");
    }

    page.run(one, "minipod-scheduler --help");
    page.run(one, "minipod-nodeagent --help");
    assert!(page.run(one, "journalctl -u minipod-nodeagent").contains("the agent is up"));
    assert!(page.run(one, "journalctl -u minipod-apiserver").contains("session"));

    one.run(&page.take("describe node").replace("NAME", "two"));
    one.run(&page.take("minictl why POD").replace("POD", "web"));
    let rotate = "minictl secrets rotate-key";
    let check = "minictl gateway check";
    assert!(page::UPGRADE_NOTES.contains(rotate) && page::UPGRADE_NOTES.contains(check));

    one.run(rotate);
    let output = one.try_run(check).expect_err("the cluster has no sites");
    assert!(output.contains("found no Ingress"), "{output}");
}

/// An upgrade, its undo, upgrading the package, stopping the agent and crashing it must all leave each container and
/// its limits unchanged.
fn upgrade(page: &Page, one: &Machine, two: &Machine) {
    two.until("grep -q start /var/tmp/stayer");
    let containers = "for process in $(grep -lsa '^sleep.1d\\|^httpd' /proc/[0-9]*/cmdline); do \
        echo $process; cat ${process%/*}/cgroup; done";
    let agent = "systemctl show --value --property=MainPID minipod-nodeagent";
    let before = [one, two].map(|machine| (machine.run(containers), machine.run(agent)));
    assert!(before.iter().all(|(containers, _)| containers.contains("/minipod/")), "{before:?}");

    upgrade_and_undo(page, one);
    for (machine, (_, old_agent)) in [one, two].into_iter().zip(&before) {
        assert!(machine.run("sh new-release/install.sh --observe 1s").contains("minipod is upgraded"));
        assert_eq!(machine.run("dpkg-query --show --showformat='${Version}' minipod"), NEXT_VERSION);
        assert_ne!(machine.run(agent), *old_agent, "the new agent runs");
    }
    assert!(page.run(one, "upgrade finish").contains("the upgrade is finished"));
    assert_eq!(two.run("ls /opt/minipod/releases").trim(), NEXT_VERSION);

    one.run("minictl exec stayer -- sleep 0");
    assert!(one.run("minictl version").contains("node two: v"));
    page.run(two, "systemctl restart minipod-nodeagent");
    two.run("systemctl stop minipod-nodeagent; systemctl start minipod-nodeagent");
    one.until("minictl exec stayer -- sleep 0");
    two.run("systemctl kill --kill-whom=main --signal=KILL minipod-nodeagent");
    one.until("minictl exec stayer -- sleep 0 && minictl exec web -- sleep 0");
    assert_eq!([one, two].map(|machine| machine.run(containers)), before.map(|(containers, _)| containers));
    assert_eq!(two.run("cat /var/tmp/stayer"), "start\n");
}

fn upgrade_and_undo(page: &Page, one: &Machine) {
    let plan = page.run(one, "new-release --dry-run");
    assert!(plan.contains(&format!("API server one to {NEXT_VERSION}\nstep 2: node two")), "{plan}");
    assert_eq!(one.run("ls /opt/minipod/releases").trim(), VERSION);

    for (command, version) in [("minictl upgrade new-release", NEXT_VERSION), ("upgrade undo", VERSION)] {
        one.run(&format!("{} --observe=1s", page.take(command)));
        let status = page.run(one, "upgrade status");
        assert_eq!(status.matches(&format!("Succeeded ({version})")).count(), 2, "{status}");
    }
}

fn last_end(one: &Machine, pod: &str) -> String {
    let app = ".status.containerStatuses[0]";
    one.run(&format!(
        "minictl get pod {pod} -o 'jsonpath={{{app}.lastState.terminated.reason}} {{{app}.restartCount}}'"
    ))
}

fn reboot_a_node(one: &Machine, two: &mut Machine) {
    one.run("minictl wait pod/mover --for=condition=Ready --timeout=2m");
    switch_off(two, "reboot");
    assert_eq!(fs::read_to_string(two.path("/var/tmp/stayer")).expect("notes"), "start\npreStop\nTERM\n");
    let why = one.run("minictl why stayer");
    assert!(why.contains("has shut down") && why.contains("the pod waits for its node"), "{why}");
    one.until("minictl why mover | grep 'Moved: node two shuts down'");
    one.until("minictl get pod mover -o wide | grep 'Running.* one'");

    two.boot();
    one.run("minictl wait pod/stayer --for=condition=Ready --timeout=2m");
    assert_eq!(last_end(one, "stayer").trim(), "NodeShutdown 1");
}

fn remove_a_node(page: &Page, one: &Machine, two: &Machine) {
    // `drain` refuses a pod with an emptyDir volume.
    one.run("minictl delete pod stayer; minictl cordon one; minictl run last --image=nginx");
    one.run("minictl wait pod/last --for=condition=Ready --timeout=2m");
    let refusal = one.try_run("minictl node remove two").expect_err("a pod has no controller");
    assert!(refusal.contains("add --force"), "{refusal}");
    let output = page.run_with(one, "node remove", &[("NAME", "two --force")]);
    assert!(output.contains("node/two drained") && output.contains("node/two deleted"), "{output}");

    two.run("mkdir -p /var/lib/minipod/claims/shop_db_1");
    let refusal = two.try_run("minictl uninstall --delete-volumes").expect_err("nobody can answer");
    assert!(refusal.contains("add --yes") && refusal.contains("PVCs is lost: shop/db"), "{refusal}");

    page.run(two, "minictl uninstall --yes");
    assert_eq!(two.run("ls -A /var/lib/minipod; ls /var/lib/minipod/claims"), "claims\nshop_db_1\n");
    two.run("rm -r /var/lib/minipod");
    two.until_clean();
}

/// The API server must stop after the agent of its machine. Otherwise it would not learn how the pods terminated.
fn reboot_the_api_server(one: &mut Machine) {
    one.run("minictl apply -f - <<<\"$(sed 's/nodeName: two/nodeName: one/; /^---/,$d' /opt/test/pods.yaml)\"");
    one.run("minictl wait pod/stayer --for=condition=Ready --timeout=2m");
    one.until("grep -q start /var/tmp/stayer");
    switch_off(one, "poweroff");
    one.boot();
    one.until("minictl wait pod/stayer --for=condition=Ready --timeout=2m");
    assert_eq!(last_end(one, "stayer").trim(), "NodeShutdown 1");
}
