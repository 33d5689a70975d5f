//! Tests a busy node that loses power several times. `cargo xtask vm-test --power` runs this test in a virtual machine.
//! Whenever the test prints the line [`CUT`], xtask kills the machine a little later and boots it again from the same
//! disk. The test then runs again and checks the state that it finds.
//!
//! The test acts as the API server. It saves the reported statuses to disk some time before the cut, so at the next
//! boot the API server's state is out of date. It is off during the first reboot, and does not answer during the second,
//! which comes a year later.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Write as _;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::time::Duration;

use minipod_proto::Resource;
use minipod_proto::boot_record::{LocalStatus, STATUS_FILE};
use minipod_proto::v1::server_message::Message as ToAgent;
use minipod_proto::v1::{NetworkRules, Pod, PodStatus};
use nix::sys::signal::Signal;
use sha2::{Digest as _, Sha256};

use crate::support::fake_registry::{FakeRegistry, Reply, image};
use crate::support::*;

/// `xtask/src/vm/machine.rs` waits for this line.
const CUT: &str = "minipod-vm: cut the power";
/// Number of boots that end with a power cut.
const CUTS: u32 = 3;
/// Size of a layer. It is large enough for the power to fail while the agent fetches, unpacks or flushes it.
const LAYER_BYTES: usize = 24 << 20;
/// The directory of everything that must survive the cuts.
const STATE_DIR: &str = "/power";
/// The pods that run all the time, and may start without an API server.
const RESTARTED_ALONE: [&str; 2] = ["uid-always", "uid-users"];

/// Writes a file so that it survives a power cut.
fn write_durably(name: &str, bytes: &[u8]) {
    let temp_path = Path::new(STATE_DIR).join("draft");
    let target = Path::new(STATE_DIR).join(name);
    let mut file = std::fs::File::create(&temp_path).expect("create");
    file.write_all(bytes).and_then(|()| file.sync_all()).expect("write");
    std::fs::rename(&temp_path, &target).expect("rename");
    std::fs::File::open(STATE_DIR).and_then(|dir| dir.sync_all()).expect("flush");
}

/// Pods that exist during all boots, by uid.
fn pods() -> BTreeMap<&'static str, Pod> {
    let app = |uid, restart, script| scripts(uid, restart, 0, &[("a:app", script)]);
    // Each instance of this container must start without the previous instance's files, even if the API server never
    // heard of that instance.
    let ends = "[ -e /mark ] && echo DIRTY; echo x >/mark; echo x >>/v/runs; sync; exit 3";
    let mut users = app("uid-users", "Always", "id -u; echo x >/mine; sleep 1000");
    users.spec_mut().host_users = Some(false);
    BTreeMap::from([
        ("uid-always", app("uid-always", "Always", "echo up; exec sleep 1000")),
        ("uid-failing", app("uid-failing", "OnFailure", "echo up; exec sleep 1000")),
        ("uid-never", app("uid-never", "Never", "echo up; exec sleep 1000")),
        ("uid-done", app("uid-done", "Never", "echo done")),
        ("uid-ending", app("uid-ending", "Always", ends)),
        ("uid-users", users),
    ])
}

/// The content of the image that is pulled during this boot. It is random, so that it cannot be compressed.
fn content(boot: u32) -> Vec<u8> {
    let mut random = fastrand::Rng::with_seed(u64::from(boot));
    let mut bytes = vec![0; LAYER_BYTES];
    random.fill(&mut bytes);
    bytes
}

/// A pod that prints the checksum of a boot's image content.
fn reader(uid: &str, host: &str, boot: u32) -> Pod {
    let yaml = format!(
        "apiVersion: v1\nkind: Pod\nmetadata: {{name: {uid}}}\nspec:\n  restartPolicy: Never\n  \
         terminationGracePeriodSeconds: 0\n  volumes: [{{name: i, image: {{reference: '{host}/a/b{boot}:1'}}}}]\n  \
         containers:\n    - {{name: app, image: minipod.local/busybox, imagePullPolicy: Never, \
         command: [sh, -c, 'sha256sum </img/file; echo end'], volumeMounts: [{{name: i, mountPath: /img}}]}}\n"
    );
    pod(&yaml, uid)
}

/// A registry with the images of these boots.
fn registry(boots: impl Iterator<Item = u32>) -> FakeRegistry {
    let replies = boots.flat_map(|boot| {
        let (replies, _, _) = image(&content(boot));
        let named = move |(path, reply): (String, Reply)| (path.replace("/a/b/", &format!("/a/b{boot}/")), reply);
        replies.into_iter().map(named)
    });
    FakeRegistry::start(replies.collect())
}

#[test]
#[ignore = "needs a machine whose power can be cut: cargo xtask vm-test --power"]
fn a_node_recovers_from_power_cuts() {
    assert!(std::env::var_os("MINIPOD_IN_VM").is_some(), "this test needs power cuts: `cargo xtask vm-test --power`");
    std::fs::create_dir_all(STATE_DIR).expect("a place");
    let boots = std::fs::read_to_string(Path::new(STATE_DIR).join("boots")).ok();
    let boot: u32 = boots.map_or(0, |text| text.trim().parse().expect("a number"));
    write_durably("boots", (boot + 1).to_string().as_bytes());

    let data = Path::new(STATE_DIR).join("data");
    if boot == 0 {
        std::fs::create_dir_all(&data).expect("made");
        load_images(&data, true);
    }

    on_a_node(move || async move {
        let run = PathBuf::from("/run/power");
        std::fs::create_dir_all(&run).expect("made");
        let mut node = Node::on(STATE_DIR.into(), run, "minipod-power".into()).await;
        println!("boot {boot}");
        let fake_registry = registry(0..=boot);
        node.flags.push(format!("--registry-http={}", fake_registry.host));

        // Without the cluster's policies, no pod would start alone.
        let policy_changes = Some(Default::default());
        let rules = NetworkRules { policy_changes, is_complete: true, ..NetworkRules::default() };
        node.api.put_source("rules", ToAgent::NetworkRules(rules)).await;

        if boot > 0 {
            if boot < CUTS {
                check_boot_alone(&mut node, boot).await;
            }
            check_after_boot(&mut node, &fake_registry, boot).await;
        } else {
            for pod in pods().into_values() {
                node.api.put(pod).await;
            }
            node.start(&[]);
        }

        if boot == CUTS {
            return end(&node).await;
        }
        run_until_cut(&node, &fake_registry, boot).await;
    });
}

/// The statuses that the API server had received before the cut.
fn saved_statuses() -> BTreeMap<String, PodStatus> {
    let json = std::fs::read(Path::new(STATE_DIR).join("api.json"));
    json.map(|json| serde_json::from_slice(&json).expect("JSON")).unwrap_or_default()
}

/// Waits until the pods run, starts a pull and requests the power cut.
async fn run_until_cut(node: &Node, fake_registry: &FakeRegistry, boot: u32) {
    for uid in ["uid-always", "uid-failing", "uid-users"] {
        node.wait_running(uid).await;
    }
    if boot == 0 {
        node.wait_running("uid-never").await;
        node.wait("uid-done", "its end", |status| status.phase == "Succeeded").await;
    }

    node.wait("uid-ending", "a second run", |status| container(status, "app").restart_count > 0).await;
    // The API server forgets this pod while the machine is off.
    let gone = format!("uid-gone-{boot}");
    node.api.put(scripts(&gone, "Always", 0, &[("a:app", "echo x >/v/x; sleep 1000")])).await;
    node.wait_running(&gone).await;

    // Add the current statuses to the saved ones. The saved ones are still needed, because after a boot the agent does
    // not report again how finished pods terminated.
    let mut saved_statuses = saved_statuses();
    saved_statuses.extend(pods().into_keys().filter_map(|uid| Some((uid.to_owned(), node.api.status(uid)?))));
    write_durably("api.json", &serde_json::to_vec(&saved_statuses).expect("JSON"));

    // The boot record takes only pods that the API server knows to run.
    for uid in ["uid-always", "uid-failing", "uid-users"] {
        node.api.put(Pod { status: node.api.status(uid), ..pods()[uid].clone() }).await;
    }
    let record = node.data_dir().join("boot-record");
    let has = |uid| {
        std::fs::read(record.join(format!("pod_{uid}")))
            .is_ok_and(|file| file.windows(7).any(|part| part == b"Running"))
    };
    until("the boot record", || RESTARTED_ALONE.into_iter().all(has)).await;
    std::fs::File::open(&record).and_then(|dir| dir.sync_all()).expect("flush");

    // The pull and the running pods continue until the power fails.
    node.api.put(reader(&format!("uid-reader-{boot}"), &fake_registry.host, boot)).await;
    println!("{CUT}");
    tokio::time::sleep(Duration::from_secs(120)).await;
    panic!("the power is still on");
}

/// Starts the agent without an API server, and stops it again. Its pods run on.
async fn check_boot_alone(node: &mut Node, boot: u32) {
    let silent_server = TcpListener::bind("127.0.0.1:0").expect("a port");
    node.server = Some(format!("http://{}", silent_server.local_addr().expect("an address")));
    if boot == 1 {
        drop(silent_server);
    } else {
        run("sh", &["-c", "date -s @$(($(date +%s) + 366 * 86400))"]);
    }
    node.start(&[]);

    let status = || {
        let file = std::fs::read(node.run_dir().join(STATUS_FILE)).unwrap_or_default();
        serde_json::from_slice::<LocalStatus>(&file).unwrap_or_default()
    };
    let state_of =
        |uid: &str| status().pods.into_iter().find(|pod| pod.name == pods()[uid].name()).map(|pod| pod.state);
    until("the node's status", || !status().pods.is_empty()).await;
    println!("{:?}", status());
    until("the pods", || RESTARTED_ALONE.iter().all(|uid| state_of(uid).as_deref() == Some("runs"))).await;
    assert_eq!(state_of("uid-failing").as_deref(), Some("waits for an API server: it must run only once"));
    assert_eq!(status().notes, [""; 0]);

    node.end(Signal::SIGTERM);
    node.server = None;
}

async fn until(what: &str, is_done: impl Fn() -> bool) {
    let poll = async {
        while !is_done() {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    tokio::time::timeout(WAIT_TIMEOUT, poll).await.unwrap_or_else(|_| panic!("waited in vain for {what}"));
}

/// Checks the pods after a boot. The API server knows only the saved statuses.
async fn check_after_boot(node: &mut Node, fake_registry: &FakeRegistry, boot: u32) {
    let saved_statuses = saved_statuses();
    for (uid, mut pod) in pods() {
        pod.status = saved_statuses.get(uid).cloned();
        node.api.put(pod).await;
    }
    node.start(&[]);
    let restarts_before = |uid: &str| container(&saved_statuses[uid], "app").restart_count;
    for uid in ["uid-always", "uid-failing", "uid-users"] {
        let status = node.wait_running(uid).await;
        let app = container(&status, "app");
        assert!(app.restart_count > restarts_before(uid), "{uid}: {app:?}");
        let end = last(app).expect("the run before it");
        assert_eq!((end.reason.as_str(), end.exit_code), ("ContainerStatusUnknown", 137), "{uid}");
    }
    if saved_statuses["uid-never"].phase != "Failed" {
        let never = node.wait("uid-never", "its end", |status| status.phase == "Failed").await;
        assert_eq!(container(&never, "app").restart_count, 0);
    }
    assert!(!node.api.events("uid-never").iter().any(|event| event == "Started"), "it was started again");
    // The finished pod must not start again.
    assert!(!node.api.events("uid-done").iter().any(|event| event == "Started"), "it was started again");
    node.wait("uid-ending", "a new run", |status| {
        container(status, "app").restart_count > restarts_before("uid-ending")
    })
    .await;
    let logs = entries(&node.data_dir().join("logs"));
    let ending = logs.iter().find(|path| path.to_string_lossy().ends_with("uid-ending")).expect("its logs");
    for log in entries(&ending.join("app")) {
        let text = std::fs::read_to_string(&log).unwrap_or_default();
        assert!(!text.contains("DIRTY"), "{} began with another run's files", log.display());
    }
    node.wait_gone(&format!("uid-gone-{}", boot - 1)).await;
    node.wait_gone(&format!("uid-reader-{}", boot - 1)).await;

    // Every pod must have its own address, and the agent's records must contain only the addresses of these pods.
    let uids = ["uid-always", "uid-failing", "uid-users", "uid-ending"];
    let ips: BTreeSet<String> =
        uids.iter().map(|uid| node.api.status(uid).expect("known").pod_ip).filter(|ip| !ip.is_empty()).collect();
    assert_eq!(ips.len(), uids.len(), "{ips:?}");
    let allocations = entries(&node.data_dir().join("ipam")).into_iter().flat_map(|range| records(&range));
    let entry = |file: PathBuf| {
        let ip = file.file_name().expect("a name").to_string_lossy().into_owned();
        (std::fs::read_to_string(&file).expect("an entry"), ip)
    };
    let allocations: Vec<(String, String)> = allocations.map(entry).collect();
    let holders: BTreeMap<&str, &str> = allocations.iter().map(|(uid, ip)| (uid.as_str(), ip.as_str())).collect();
    assert_eq!(holders.len(), allocations.len(), "somebody has two: {allocations:?}");
    for uid in uids {
        assert_eq!(holders.get(uid).copied(), node.api.status(uid).map(|status| status.pod_ip).as_deref(), "{uid}");
    }
    let unexpected: Vec<_> = holders.keys().filter(|uid| !uids.contains(uid) && **uid != "uid-never").collect();
    assert!(unexpected.is_empty(), "{unexpected:?} have addresses");
    assert_eq!(records(&node.data_dir().join("users")).len(), 1, "one pod has users of its own");

    // No partly unpacked image may remain. The content of every image must be correct, whether the agent fetched it
    // before the cut or fetches it now.
    for dir in entries(&node.data_dir().join("layers")) {
        assert!(!dir.to_string_lossy().contains("/.work-"), "{} is left", dir.display());
    }
    for earlier_boot in 0..boot {
        let uid = format!("uid-read-{boot}-{earlier_boot}");
        node.api.put(reader(&uid, &fake_registry.host, earlier_boot)).await;
        let log = node.wait_log(&uid, "app", "end\n").await;
        let sum: String = Sha256::digest(content(earlier_boot)).iter().map(|byte| format!("{byte:02x}")).collect();
        assert!(log.starts_with(&sum), "boot {earlier_boot}: {log}");
        node.api.delete(&uid, 0).await;
        node.wait_finished(&uid).await;
        node.wait_gone(&uid).await;
    }
}

/// Checks that all pods can still be removed.
async fn end(node: &Node) {
    for uid in pods().into_keys() {
        node.api.delete(uid, 0).await;
        node.wait_finished(uid).await;
        node.wait_gone(uid).await;
    }
}

/// The files in a directory, without their second copies.
fn records(dir: &std::path::Path) -> Vec<PathBuf> {
    entries(dir).into_iter().filter(|path| path.extension().is_none_or(|extension| extension != "copy")).collect()
}
