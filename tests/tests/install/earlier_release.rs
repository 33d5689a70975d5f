//! Tests `install.sh` between the release of commit 05f262cb and this one: up, down and up again, on a machine with the
//! Debian package and one with the archive.

use crate::machine::{self, Machine, Network};
use crate::unpacked::AGENT_OPTIONS;
use crate::{VERSION, releases};

const APPS: &str = "grep -lsa '^sleep.1d' /proc/[0-9]*/cmdline || true";
const AGENT_BINARY: &str = "readlink /proc/$(systemctl show --value --property=MainPID minipod-nodeagent)/exe";
const DOWNGRADE: &str = "sh release/install.sh --downgrade --from old-release --observe 3s";

#[test]
#[ignore = "needs the binaries that `cargo xtask upgrade-test` builds"]
fn a_cluster_upgrades_and_returns_with_its_pods_and_data() {
    let binaries = std::env::var("MINIPOD_FOURTH_RELEASE_BIN").expect("run `cargo xtask upgrade-test 05f262cb`");
    let downloads = machine::temporary();
    releases::create_key(downloads.path());
    releases::pack(downloads.path(), "release", VERSION);
    let tests = env!("CARGO_MANIFEST_DIR");
    let script = format!("mkdir old-release; cd old-release; bash {tests}/tests/install/earlier-release.sh");
    releases::shell(downloads.path(), &format!("{script} 05f262cb {binaries} {tests}/.."));

    let network = Network::new(downloads.path());
    let [one, two] = [("one", 1), ("two", 2)].map(|(name, number)| Machine::new(&network, name, number));
    install_earlier_release(&one, &two);
    let apps = two.run(APPS);

    a_wrong_option_stops_the_upgrade(&one);
    upgrade(&one, &two, "release/install.sh");
    assert!(one.run("minictl upgrade status").contains("level 1"));
    one.run("minictl create secret generic newer --from-literal=a=b");

    let refusal = one.try_run("sh release/install.sh --from old-release").expect_err("an older release");
    assert!(refusal.contains("add --downgrade"), "{refusal}");
    downgrade(&one, &two);

    // The earlier script must be able to install this release too.
    upgrade(&one, &two, "old-release/install.sh --from release");
    assert_eq!(one.run("minictl get secret newer -o jsonpath={.data.a}").trim(), "Yg==");
    assert_eq!(two.run(APPS), apps);
    assert_eq!(two.run("cat /var/tmp/stayer"), "start\n");

    for machine in [two, one] {
        machine.run("minictl uninstall --yes");
        machine.until_clean();
    }
}

fn install_earlier_release(one: &Machine, two: &Machine) {
    for machine in [one, two] {
        machine.write("/etc/minipod/nodeagent.env", AGENT_OPTIONS);
    }

    one.run("sh old-release/install.sh --init");
    two.run("apt-get install --yes --no-install-recommends nftables iproute2");
    two.run(&format!("sh old-release/install.sh --archive '{}'", one.run("minictl token create").trim()));
    one.run("minictl apply -f /opt/test/pods.yaml; minictl wait pod/stayer --for=condition=Ready --timeout=2m");
    two.until("grep -q start /var/tmp/stayer");
}

fn a_wrong_option_stops_the_upgrade(one: &Machine) {
    one.run("echo MINIPOD_POD_SECURITY=stricter >>/etc/minipod/apiserver.env");
    let refusal = one.try_run("sh release/install.sh").expect_err("a wrong option");
    assert!(refusal.contains("stricter") && refusal.contains("nothing was installed"), "{refusal}");

    assert_eq!(one.run(AGENT_BINARY).trim(), "/usr/bin/minipod");
    one.run("sed -i /stricter/d /etc/minipod/apiserver.env");
}

fn upgrade(one: &Machine, two: &Machine, script: &str) {
    for machine in [one, two] {
        let output = machine.run(&format!("sh {script}"));
        assert!(output.contains("restarted and healthy"), "{output}");
        assert_eq!(machine.run(AGENT_BINARY).trim(), format!("/opt/minipod/releases/{VERSION}/bin/minipod"));
    }
    one.run("minictl exec stayer -- sleep 0");
}

fn downgrade(one: &Machine, two: &Machine) {
    one.run(
        "minictl apply -f - <<<'{apiVersion: v1, kind: Service, spec: {type: NodePort, ports: [{port: 80}]},
           metadata: {name: private, annotations: {minipod.dev/publish-on: kubernetes.io/hostname=one}}}'",
    );
    let refusal = one.try_run(DOWNGRADE).expect_err("the earlier release would publish the Service everywhere");
    assert!(refusal.contains("default/private") && refusal.contains("nothing was installed"), "{refusal}");
    one.run("minictl delete service private");

    for (machine, binary) in [(two, "/usr/local/bin/minipod"), (one, "/usr/bin/minipod")] {
        machine.run(&format!("{DOWNGRADE}; test ! -e /opt/minipod"));
        assert_eq!(machine.run(AGENT_BINARY).trim(), binary);
    }

    one.until("minictl version | grep 'apiserver: 0.1.2' && minictl exec stayer -- sleep 0");
    assert_eq!(one.run("minictl get secret newer -o jsonpath={.data.a}").trim(), "Yg==");
    one.run("minictl run later --image=nginx; minictl wait pod/later --for=condition=Ready --timeout=2m");
    one.until("{ minictl check || true; } | grep -c '^[SDCOIARNVE]  holds' | grep -x 10");
}
