//! Tests real API servers whose datastore is on an ext4 that turns read-only.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use minipod_tests::alarm_receiver::AlertReceiver;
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
        let printed = text(&output.stdout) + &text(&output.stderr);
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

    #[test]
    fn the_other_servers_name_the_failed_disk() {
        let root = temporary();
        let names = ["a", "b", "c"];
        let peers = names.map(|name| format!("{name}=http://127.0.0.1:{}", free_port())).join(",");
        let mut servers = names.map(|name| Server::new(&root, name));
        let disk = ServerDisk::new(&servers[2]);

        for (server, name) in servers.iter_mut().zip(names) {
            let dir = format!("--data-dir={}", server.dir.display());
            let member = [format!("--peers={peers}"), format!("--name={name}")];
            server.spawn(&["--store=embedded", "--problem-haste=100", &dir, &member[0], &member[1]]);
        }
        servers.iter().for_each(Server::await_health);
        let [a, _, c] = &servers;

        disk.disk.make_read_only();
        until_printed(a, &["create", "configmap", "later"], "later");
        until_printed(a, &["problems"], CAUSE);
        until_printed(a, &["store", "status"], CAUSE);

        assert!(c.refused(&["get", "configmap", "later"]).contains(CAUSE), "its data is outdated");
    }
}
