//! Tests real API servers whose datastore is on an ext4 that turns read-only.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use minipod_tests::alert_receiver::AlertReceiver;
use minipod_tests::cluster::{bin_dir, text};
use minipod_tests::failing_disk::FailingDisk;
use minipod_tests::port::free_port;

use crate::support::{Process, Server, temporary, until};

const CAUSE: &str = "the datastore's disk has failed";

/// The disk under a server's data directory.
struct ServerDisk {
    disk: FailingDisk,
    dir: PathBuf,
}

impl ServerDisk {
    fn new(server: &Server) -> ServerDisk {
        fs::create_dir(&server.dir).expect("a directory");

        ServerDisk { disk: FailingDisk::adopt(&server.dir), dir: server.dir.clone() }
    }
}

impl Drop for ServerDisk {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("--lazy").arg(&self.dir).output();
    }
}

/// Starts the server as its systemd unit does, and waits until it serves reads.
fn start_as_service(server: &mut Server, runtime_dir: &Path) {
    let arguments = [
        format!("RUNTIME_DIRECTORY={}", runtime_dir.display()),
        bin_dir().join("minipod-apiserver").display().to_string(),
        format!("--listen=127.0.0.1:{}", server.api),
        format!("--data-dir={}", server.dir.display()),
        "--store=embedded".to_owned(),
    ];
    server.process = Some(Process::start(Path::new("env"), &arguments, server.dir.with_extension("log")));

    until_printed(server, &["get", "namespaces"], "kube-system");
}

fn until_printed(server: &Server, arguments: &[&str], expected: &str) {
    until(expected, || {
        let output = server.minictl(arguments);

        // Some commands wrap their text.
        let printed = text(&output.stdout) + &text(&output.stderr);
        let printed = Vec::from_iter(printed.split_whitespace()).join(" ");
        if printed.contains(expected) { Ok(()) } else { Err(format!("{printed}; {}", server.log())) }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn the_only_server_alerts_once_and_can_still_be_saved() {
    let root = temporary();
    let receiver = AlertReceiver::start().await;
    let mut server = Server::new(&root, "store");
    let disk = ServerDisk::new(&server);
    start_as_service(&mut server, root.path());
    server.stdout_of(&[
        "alerts",
        "add",
        "ops",
        &receiver.url(),
        "--format=alertmanager",
        "--group-wait=1s",
        "--no-test",
    ]);
    server.stdout_of(&["create", "secret", "generic", "kept", "--from-literal=a=b"]);

    disk.disk.make_read_only();
    assert!(server.refused(&["create", "configmap", "refused"]).contains(CAUSE));
    let transitions = receiver.until_transition("StoreDown", false).await;
    assert!(transitions[0].cause.contains(CAUSE), "{transitions:?}");
    until_printed(&server, &["problems"], CAUSE);

    server.stop();
    start_as_service(&mut server, root.path());
    assert!(server.refused(&["create", "configmap", "refused"]).contains(CAUSE));
    server.stdout_of(&["store", "verify", &server.dir.to_string_lossy()]);
    let saved = root.path().join("saved.db").display().to_string();
    until_printed(&server, &["store", "snapshot", &saved], "saved.db.keys");

    // A repeated alert would be sent after the group wait.
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert_eq!(receiver.requests().len(), 1, "{:#?}", receiver.requests());

    server.stop();
    disk.disk.reboot();
    start_as_service(&mut server, root.path());
    receiver.until_transition("StoreDown", true).await;

    let mut copy = Server::new(&root, "copy");
    copy.stdout_of(&["store", "restore", &saved, "--data-dir", &copy.dir.to_string_lossy()]);
    copy.start_embedded(&[]);
    assert_eq!(copy.stdout_of(&["get", "secret", "kept", "-o", "jsonpath={.data.a}"]).trim(), "Yg==");
}

mod long {
    use super::*;

    const NAMES: [&str; 3] = ["a", "b", "c"];

    fn peer_list() -> String {
        NAMES.map(|name| format!("{name}=http://127.0.0.1:{}", free_port())).join(",")
    }

    fn spawn_member(server: &mut Server, name: &str, peers: &str) {
        let flags =
            [format!("--data-dir={}", server.dir.display()), format!("--peers={peers}"), format!("--name={name}")];
        let mark = format!("--data-mark={}", server.dir.with_extension("mark").display());

        server.spawn(&["--store=embedded", "--problem-haste=100", &flags[0], &flags[1], &flags[2], &mark]);
    }

    #[test]
    fn the_other_servers_name_the_failed_disk_and_replace_its_damaged_log() {
        let root = temporary();
        let peers = peer_list();
        let mut servers = NAMES.map(|name| Server::new(&root, name));
        let disk = ServerDisk::new(&servers[2]);
        servers.iter_mut().zip(NAMES).for_each(|(server, name)| spawn_member(server, name, &peers));
        servers.iter().for_each(Server::await_health);
        let [a, _, c] = &mut servers;

        disk.disk.make_read_only();
        until_printed(a, &["create", "configmap", "later"], "configmap/later created");
        until_printed(a, &["problems"], CAUSE);
        until_printed(a, &["store", "status"], CAUSE);
        assert!(c.refused(&["get", "configmap", "later"]).contains(CAUSE), "its data is outdated");
        assert!(a.refused(&["store", "member", "remove", "b"]).contains("would lose its quorum"));

        // The repair of the file system has emptied the log.
        c.stop();
        disk.disk.reboot();
        fs::write(c.dir.join("wal/0000000000000001.wal"), "").expect("emptied");
        spawn_member(c, "c", &peers);
        let command = until("the advice", || {
            let log = c.log();
            let command = log.split('`').find(|part| part.starts_with("mkdir") && log.contains("this server again"));
            command.map(str::to_owned).ok_or_else(|| log.clone())
        });

        c.process = None;
        until_printed(a, &["scrub"], "Not checked: API server c: its datastore member does not work");
        assert!(!a.minictl(&["scrub", "--status"]).status.success());

        assert!(Command::new("sh").args(["-c", &command]).status().expect("a shell").success(), "{command}");
        spawn_member(c, "c", &peers);
        until_printed(c, &["get", "configmaps"], "later");
    }
}
