//! Tests datastore maintenance, with real processes on loopback: `minictl store`, etcdctl, a full datastore, and moving
//! the objects to an etcd and back.

use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt as _;
use std::process::{Command, Output, Stdio};

use minipod_tests::cluster::{bin_dir, text};
use minipod_tests::port::free_port;
use serde_json::Value;
use tempfile::TempDir;

use crate::support::{Server, start_etcd, temporary, until};

/// The defaults, 2 s and 5 s, are too short for a busy machine.
const ETCDCTL_TIMEOUTS: [&str; 2] = ["--dial-timeout=30s", "--command-timeout=60s"];

impl Server {
    fn apply(&self, root: &TempDir, name: &str, value: &str) -> Output {
        self.send("apply", root, name, value)
    }

    fn send(&self, verb: &str, root: &TempDir, name: &str, value: &str) -> Output {
        let file = root.path().join("manifest.yaml");
        let manifest = format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\ndata: {{key: {value}}}\n");
        fs::write(&file, manifest).expect("written");
        self.minictl(&[verb, "-f", &file.to_string_lossy()])
    }

    fn must_apply(&self, root: &TempDir, name: &str, value: &str) {
        let output = self.apply(root, name, value);
        assert!(output.status.success(), "apply {name}: {}; the server: {}", text(&output.stderr), self.log());
    }

    fn config_maps(&self) -> Vec<String> {
        let names = self.stdout_of(&["get", "configmaps", "-o", "name"]);
        names.lines().filter(|name| *name != "configmap/kube-root-ca.crt").map(str::to_owned).collect()
    }

    fn status(&self) -> Value {
        serde_json::from_str(&self.stdout_of(&["store", "status", "-o", "json"])).expect("JSON")
    }
}

fn etcdctl(endpoint: &str, arguments: &[&str]) -> Output {
    let mut command = Command::new("etcdctl");
    command.env("ETCDCTL_API", "3").arg(format!("--endpoints={endpoint}")).args(ETCDCTL_TIMEOUTS);
    command.args(arguments).stdin(Stdio::null());
    command.output().expect("etcdctl does not start: install Debian's etcd-client (apt-get install etcd-client)")
}

fn etcdctl_stdout(endpoint: &str, arguments: &[&str]) -> String {
    let output = etcdctl(endpoint, arguments);
    assert!(output.status.success(), "etcdctl {arguments:?}: {}", text(&output.stderr));
    text(&output.stdout)
}

#[test]
fn a_datastore_is_inspected_saved_verified_and_restored() {
    let root = temporary();
    let mut server = Server::new(&root, "first");
    server.start_embedded(&["--store-quota=2Gi"]);
    for name in ["one", "two"] {
        server.must_apply(&root, name, "before");
    }

    let table = server.stdout_of(&["store", "status"]);
    let row: Vec<&str> = table.lines().nth(1).expect("a member").split_whitespace().collect();
    assert_eq!((row[1], row[2], row[8], row[9]), ("default", "leader", "2Gi", "3.5.13+minipod"), "{table}");
    assert_eq!(table.lines().count(), 2, "nothing is wrong: {table}");
    let status = server.status();
    assert_eq!((&status["kind"], &status["alarms"]), (&"embedded".into(), &Value::Array(Vec::new())), "{status}");
    let endpoint = server.endpoint();
    assert!(server.stdout_of(&["store", "status", "--endpoints", &endpoint]).contains("leader"));
    let metrics = server.http("/metrics");
    for name in ["minipod_store_is_leader 1", "minipod_store_alarms_no_space 0", "minipod_store_quota_bytes 2147483648"]
    {
        assert!(metrics.lines().any(|line| line == name), "{name} is not in {metrics}");
    }
    assert!(metrics.contains("minipod_store_wal_sync_seconds_bucket{le=\"0.0001\"}"), "{metrics}");
    let value = |name: &str| -> i64 {
        let line = metrics.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(' '));
        line.unwrap_or_else(|| panic!("no {name} in {metrics}")).parse().expect("a number")
    };
    assert!(value("minipod_store_wal_sync_seconds_count") > 2 && value("minipod_store_watchers") >= 1);
    assert!(
        value("minipod_store_keys") >= 3
            && value("minipod_store_applied_index") > 2
            && value("minipod_store_wal_bytes") > 0
    );

    let saved = root.path().join("saved.db");
    let saved_text = saved.to_string_lossy().into_owned();
    let message = server.stdout_of(&["store", "snapshot", &saved_text, "--endpoints", &endpoint]);
    assert!(message.starts_with(&format!("saved {saved_text}: ")) && message.contains(" keys, hash "), "{message}");
    assert!(etcdctl(&endpoint, &["snapshot", "status", &saved_text]).status.success());
    let mode = saved.metadata().expect("the snapshot").permissions().mode();
    assert_eq!(mode & 0o777, 0o600, "others could read the Secrets in it");
    // The API server can also deliver a snapshot, even if its datastore does not listen on a port.
    let through_api = root.path().join("through-api.db");
    let similar = ["through-api.part", "through-api.keys"].map(|name| root.path().join(name));
    for file in &similar {
        fs::write(file, "the user's").expect("written");
    }

    let message = server.stdout_of(&["store", "snapshot", &through_api.to_string_lossy()]);
    assert!(message.starts_with("saved ") && !message.contains(" 0 keys"), "{message}");
    assert_eq!(through_api.metadata().expect("the snapshot").permissions().mode() & 0o777, 0o600);
    assert!(!root.path().join("through-api.db.part").exists());
    for file in &similar {
        assert_eq!(fs::read_to_string(file).expect("the similar file"), "the user's");
    }
    let verified = server.stdout_of(&["store", "verify", &saved_text]);
    assert!(verified.contains("form etcd\nchecksum yes\n") && verified.contains("\nrevision "), "{verified}");
    let data = server.dir.to_string_lossy().into_owned();
    assert!(server.stdout_of(&["store", "verify", &data]).contains("\nhash "), "it works on a running datastore");
    server.must_apply(&root, "three", "after");
    server.stop();

    let whole = server.stdout_of(&["store", "verify", &data]);
    assert!(whole.contains("\nhash ") && whole.contains("\nsnapshot 1 term 1\n"), "{whole}");
    assert!(server.stdout_of(&["store", "dump", &data]).contains(" record 0 term "));
    let segment = server.dir.join("wal/0000000000000001.wal");
    let good = fs::read(&segment).expect("the log");
    let middle = good.iter().rposition(|byte| *byte != 0).expect("records") / 2;
    let mut bad = good.clone();
    bad[middle] ^= 1;
    fs::write(&segment, &bad).expect("written");
    let message = server.refused(&["store", "verify", &data]);
    assert!(message.contains("0000000000000001.wal is damaged at offset") && message.contains("restore"), "{message}");
    fs::write(&segment, &good).expect("written");

    let mut damaged = fs::read(&saved).expect("the snapshot");
    let at = damaged.len() / 2;
    damaged[at] ^= 1;
    let damaged_file = root.path().join("damaged.db");
    fs::write(&damaged_file, damaged).expect("written");
    let message = server.refused(&["store", "verify", &damaged_file.to_string_lossy()]);
    assert!(message.contains("the digest at offset") && message.contains("hint: use an older snapshot"), "{message}");

    let mut again = Server::new(&root, "again");
    let new_dir = again.dir.to_string_lossy().into_owned();
    let restored = again.stdout_of(&["store", "restore", &saved_text, "--data-dir", &new_dir]);
    let revision: i64 =
        restored.trim_end().rsplit(' ').next().and_then(|number| number.parse().ok()).expect("a revision");
    assert!(revision > 1_000_000_000, "everybody who has seen more must list anew: {restored}");
    assert!(
        again.refused(&["store", "restore", &saved_text, "--data-dir", &new_dir]).contains("has a datastore already")
    );
    again.start_embedded(&[]);
    assert_eq!(again.config_maps(), ["configmap/one", "configmap/two"], "as it was when it was saved");
    again.must_apply(&root, "four", "new");
    assert!(again.status()["members"][0]["status"]["revision"].as_i64().expect("a number") > revision);
    let second = root.path().join("second.db").to_string_lossy().into_owned();
    let endpoint = again.endpoint();
    again.stdout_of(&["store", "snapshot", &second, "--endpoints", &endpoint]);
    let equal = until("nobody writes between the snapshot and the comparison", || {
        again.stdout_of(&["store", "snapshot", &second, "--endpoints", &endpoint]);
        let output = again.minictl(&["store", "verify", &second, "--against", &endpoint]);
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    });
    assert!(equal.contains(&format!("equal to {endpoint} at revision")), "{equal}");
}

/// Three API servers without nodes. The test checks how minictl shows the datastore's members, which members can be
/// removed, and how a member returns after it has lost its data.
#[test]
fn members_are_identified_removed_and_added() {
    let root = temporary();
    let names = ["a", "b", "c"];
    let peers = names.map(|name| format!("{name}=http://127.0.0.1:{}", free_port())).join(",");
    let mut servers = names.map(|name| Server::new(&root, name));
    let spawn = |server: &mut Server, name: &str| {
        let dir = format!("--data-dir={}", server.dir.display());
        server.spawn(&["--store=embedded", &dir, &format!("--peers={peers}"), &format!("--name={name}")]);
    };
    servers.iter_mut().zip(names).for_each(|(server, name)| spawn(server, name));
    servers.iter().for_each(Server::await_health);
    let [a, b, c] = &mut servers;
    let states = |server: &Server| -> Vec<(String, bool, String)> {
        let text = |value: &Value| value.as_str().expect("a text").to_owned();
        let members = server.status()["members"].as_array().expect("members").clone();
        let state = |member: &Value| (text(&member["name"]), !member["status"].is_null(), text(&member["problem"]));
        let mut states: Vec<_> = members.iter().map(state).collect();
        states.sort();
        states
    };
    let healthy = names.map(|name| (name.to_owned(), true, String::new()));
    for server in [&*a, &*b, &*c] {
        assert_eq!(states(server), healthy, "{}", server.log());
    }

    drop(c.process.take());
    let seen = states(a);
    assert_eq!(seen[..2], healthy[..2]);
    assert!(!seen[2].1 && seen[2].2.contains("does not respond"), "{seen:?}");
    assert!(a.stdout_of(&["store", "status"]).contains("unreachable"));
    let member = |verb, name| ["store", "member", verb, name];
    for (arguments, words) in [
        (member("remove", "b"), "without b the datastore would lose its quorum"),
        (member("remove", "b"), "start c first, or remove c instead"),
        (member("remove", "x"), "it has a, b and c"),
        (member("remove", "a"), "ask another API server"),
        (member("add", "c"), "c is a member already"),
        (member("add", "x"), "\"x\" is not in --peers"),
    ] {
        let message = a.refused(&arguments);
        assert!(message.contains(words), "{arguments:?}: {message}");
    }

    // The member loses its disk. It can join again after its old entry is removed, either by itself or as a newly added
    // member.
    for is_added in [false, true] {
        let message = a.stdout_of(&member("remove", "c"));
        assert!(message.starts_with("member c removed\n"), "{message}");

        // The other member applies the change a moment later.
        minipod_tests::wait::blocking("a list without c", || {
            let list = b.stdout_of(&["store", "member", "list"]);
            if list.lines().count() == 3 { Ok(()) } else { Err(list) }
        });
        if is_added {
            let message = b.stdout_of(&member("add", "c"));
            assert!(message.starts_with("member c added\n") && message.lines().count() == 5, "{message}");
        }

        fs::remove_dir_all(&c.dir).expect("removed");
        spawn(c, "c");
        until("c is a member again", || {
            let seen = states(a);
            if seen == healthy { Ok(()) } else { Err(format!("{seen:?}; {}", c.log())) }
        });
        drop(c.process.take());
    }
}

/// A snapshot is needed most when the API server is down.
#[test]
fn a_snapshot_uses_the_default_port_if_no_api_server_responds() {
    let root = temporary();
    // Run in a new network namespace, where the port is free.
    let script = r#"
        ip link set lo up
        "$BIN/minipod-apiserver" --store=embedded --data-dir="$DIR/data" --listen=127.0.0.1:7650 --store-listen=127.0.0.1:2379 >"$DIR/log" 2>&1 &
        trap "kill -9 $!" EXIT
        for try in $(seq 300); do
            MINIPOD_SERVER=http://127.0.0.1:1 "$BIN/minictl" store snapshot "$DIR/saved.db" 2>"$DIR/said" && break
            sleep 0.1
        done
        cat "$DIR/said" "$DIR/log""#;

    let mut command = Command::new("unshare");
    command.args(["--net", "bash", "-c", script]).env("BIN", bin_dir()).env("DIR", root.path()).stdin(Stdio::null());
    let message = text(&command.output().expect("unshare runs").stdout);
    assert!(message.starts_with("saved "), "{message}");
    assert!(
        message.contains("no API server responds") && message.contains("the datastore at 127.0.0.1:2379"),
        "{message}"
    );
}

#[test]
fn a_server_that_starts_lists_the_kinds_only_when_it_has_read_the_store() {
    let root = temporary();
    let (etcd, address) = start_etcd(&root);
    let mut server = Server::new(&root, "server");
    let store = format!("--store=etcd://{address}");
    let data = format!("--data-dir={}", server.dir.display());
    let flags = [&store, &data, "--secure-listen=off"];
    server.start(&flags);
    server.stdout_of(&["apply", "-f", concat!(env!("CARGO_MANIFEST_DIR"), "/../deploy/extensions/backups.yaml")]);
    server.stop();

    etcd.signal("-STOP");
    server.spawn(&flags);
    until("the port", || std::net::TcpStream::connect(("127.0.0.1", server.api)).map_err(|error| error.to_string()));
    let kinds = std::thread::scope(|scope| {
        let asking = scope.spawn(|| server.stdout_of(&["api-resources"]));
        // The request arrives during this pause. On a slow machine it comes later, and must get the same response.
        std::thread::sleep(std::time::Duration::from_secs(1));
        etcd.signal("-CONT");
        asking.join().expect("an answer")
    });
    assert!(kinds.contains("backups"), "{kinds}");
}

#[test]
fn objects_move_to_an_etcd_and_back() {
    let root = temporary();
    let mut server = Server::new(&root, "embedded");
    server.start_embedded(&[]);
    server.must_apply(&root, "ours", "x");
    let saved = root.path().join("ours.db").to_string_lossy().into_owned();
    server.stdout_of(&["store", "snapshot", &saved, "--endpoints", &server.endpoint()]);
    server.stop();

    let data = root.path().join("etcd").to_string_lossy().into_owned();
    etcdctl_stdout("127.0.0.1:1", &["snapshot", "restore", &saved, "--data-dir", &data]);
    let (etcd, client) = start_etcd(&root);
    let mut on_etcd = Server::new(&root, "on-etcd");
    on_etcd.start(&[&format!("--store=etcd://{client}")]);
    assert_eq!(on_etcd.config_maps(), ["configmap/ours"]);
    on_etcd.must_apply(&root, "theirs", "y");
    let table = on_etcd.stdout_of(&["store", "status"]);
    assert!(table.contains("leader") && table.contains(" 3.4."), "{table}");
    assert!(table.contains(" 1Gi "), "etcd 3.4 tells its quota among its metrics alone: {table}");
    let back = root.path().join("back.db").to_string_lossy().into_owned();
    on_etcd.stdout_of(&["store", "snapshot", &back]);
    let message = on_etcd.refused(&["store", "verify", &back, "--against", &client]);
    assert!(message.contains("an etcd answers there"), "{message}");
    on_etcd.stop();
    drop(etcd);

    let mut home = Server::new(&root, "home");
    home.stdout_of(&["store", "restore", &back, "--data-dir", &home.dir.to_string_lossy()]);
    home.start_embedded(&[]);
    assert_eq!(home.config_maps(), ["configmap/ours", "configmap/theirs"]);
    home.must_apply(&root, "more", "z");
}

#[test]
fn a_full_datastore_is_reported_allows_deletes_and_recovers_automatically() {
    let root = temporary();
    let mut server = Server::new(&root, "small");
    // Keep little history, so that the datastore soon compacts deleted data. With less, a busy server's cache could
    // fall behind the compaction.
    server.start_embedded(&["--store-quota=16Mi", "--keep-history=5s"]);
    let endpoint = server.endpoint();
    let megabyte = "x".repeat(1_000_000);
    let mut accepted = 0;
    let message = until("the datastore is nearly full", || {
        // `create` and not `apply`: `apply` stores a copy of the manifest in an annotation, and annotations cannot be
        // this large.
        let output = server.send("create", &root, &format!("large-{accepted}"), &megabyte);
        let errors = text(&output.stderr);

        // On a busy disk a write can time out. The next attempt shows whether it has happened.
        if output.status.success() || errors.contains("exists already") {
            accepted += 1;
            return Err(format!("{accepted} were taken"));
        }
        if errors.contains("full") { Ok(errors) } else { Err(errors) }
    });
    assert!(
        message.contains("full") && message.contains("--store-quota") && message.contains("minictl store status"),
        "{message}"
    );
    assert!(accepted >= 10, "only {accepted} were taken: {message}");
    assert!(server.http("/healthz").starts_with("HTTP/1.1 200"), "it serves");
    // The datastore may refuse writes before the API server has noticed that it is full.
    until("the server is not ready", || {
        let ready = server.http("/readyz");
        if ready.starts_with("HTTP/1.1 503") && ready.contains("full") { Ok(()) } else { Err(ready) }
    });
    assert_eq!(server.config_maps().len(), accepted, "what is there can be read");

    // Write directly to the datastore, bypassing the API server's limit, until the quota is reached. The datastore must
    // respond with etcd's error text and raise an etcd alarm.
    let value = root.path().join("value");
    fs::write(&value, vec![b'x'; 900_000]).expect("written");
    let put = |key: &str| {
        let mut command = Command::new("etcdctl");
        command.env("ETCDCTL_API", "3").args(ETCDCTL_TIMEOUTS).args(["--endpoints", &endpoint, "put", key]);
        command.stdin(File::open(&value).expect("the value")).output().expect("etcdctl runs")
    };
    let refusal = (0..40).map(|number| put(&format!("/other/{number}"))).find(|output| !output.status.success());
    let refusal = text(&refusal.expect("the quota is reached").stderr);
    assert!(refusal.contains("etcdserver: mvcc: database space exceeded"), "{refusal}");
    assert!(etcdctl_stdout(&endpoint, &["alarm", "list"]).contains("alarm:NOSPACE"));
    let table = server.stdout_of(&["store", "status"]);
    assert!(
        table.contains("alarm NOSPACE of default: the quota is used up") && table.contains("--store-quota"),
        "{table}"
    );
    assert_eq!(server.status()["alarms"][0]["kind"], "NOSPACE");
    assert!(server.http("/metrics").lines().any(|line| line == "minipod_store_alarms_no_space 1"));
    let message = text(&server.apply(&root, "large-0", "changed").stderr);
    assert!(message.contains("the datastore is full") && message.contains("--store-quota"), "{message}");

    // Deleting must work on a full datastore. When the deleted history is compacted, all other writes must work again.
    etcdctl_stdout(&endpoint, &["del", "/other/", "--prefix"]);
    server.stdout_of(&["delete", "configmap", "large-0", "large-1", "large-2"]);
    until("the alarm goes by itself", || {
        let alarms = server.status()["alarms"].to_string();
        if alarms == "[]" { Ok(()) } else { Err(alarms) }
    });
    until("the server is ready again", || {
        let ready = server.http("/readyz");
        if ready.starts_with("HTTP/1.1 200") { Ok(()) } else { Err(ready) }
    });
    server.must_apply(&root, "small", "fits");
}

#[test]
fn remote_datastore_access_requires_certificates() {
    let root = temporary();
    let certs = root.path().join("certs");
    let made = Command::new(bin_dir().join("minipod-store"))
        .arg("certs")
        .arg(&certs)
        .args(["--members", "server=https://127.0.0.1:1"])
        .output()
        .expect("minipod-store runs");
    assert!(made.status.success(), "{}", text(&made.stderr));
    let file = |name: &str| certs.join(name).to_string_lossy().into_owned();
    let mut server = Server::new(&root, "tls");
    let cert = file("server.pem");
    let key = file("server-key.pem");
    let ca = file("ca.pem");
    let flags = [
        format!("--store-cert-file={cert}"),
        format!("--store-key-file={key}"),
        format!("--store-trusted-ca-file={ca}"),
    ];
    // The server listens on all addresses. Clients use 127.0.0.1, which the certificate covers.
    let dir = format!("--data-dir={}", server.dir.display());
    let store = format!("--store-listen=0.0.0.0:{}", server.store);
    server.start(&["--store=embedded", &dir, &store, &flags[0], &flags[1], &flags[2]]);
    server.must_apply(&root, "one", "x");
    let endpoint = server.endpoint();

    let with = [
        format!("--cacert={ca}"),
        format!("--cert={cert}"),
        format!("--key={key}"),
        "get".to_owned(),
        "--prefix".to_owned(),
        "--keys-only".to_owned(),
        "/minipod/configmaps/".to_owned(),
    ];
    let with: Vec<&str> = with.iter().map(String::as_str).collect();
    let keys = etcdctl_stdout(&format!("https://{endpoint}"), &with);
    assert!(keys.contains("/minipod/configmaps/default/one"), "{keys}");
    // Without a certificate from the CA, the datastore refuses clients, both with and without TLS.
    for (url, arguments) in [
        (format!("https://{endpoint}"), &["--dial-timeout=2s", "--command-timeout=3s", with[0], "get", "x"][..]),
        (format!("http://{endpoint}"), &["--dial-timeout=2s", "--command-timeout=3s", "get", "x"]),
    ] {
        assert!(!etcdctl(&url, arguments).status.success(), "{url} {arguments:?}");
    }
    let saved = root.path().join("saved.db").to_string_lossy().into_owned();
    let tls = ["--store-cert", &cert, "--store-key", &key, "--store-cacert", &ca];
    let snapshot = ["store", "snapshot", &saved, "--endpoints", &endpoint];
    server.stdout_of(&[&snapshot[..], &tls].concat());
    server.refused(&snapshot);
    let message = server.refused(&["store", "status", "--endpoints", &endpoint, "--store-cert", &cert]);
    assert!(message.contains("--store-key is missing"), "{message}");
}

#[test]
fn snapshots_are_taken_on_schedule_and_only_the_newest_are_kept() {
    let root = temporary();
    let dir = root.path().join("backups");
    // A file in the place of the directory makes the first snapshots fail.
    fs::write(&dir, "").expect("written");
    let mut server = Server::new(&root, "first");
    server.start_embedded(&["--snapshot-every=1s", "--snapshot-keep=2", &format!("--snapshot-dir={}", dir.display())]);
    until("the event", || {
        Some(server.stdout_of(&["events"])).filter(|all| all.contains("SnapshotFailed")).ok_or(server.log())
    });
    server.stdout_of(&["create", "secret", "generic", "word", "--from-literal=a=b"]);
    fs::remove_file(&dir).expect("removed");
    let snapshots = || {
        let files = fs::read_dir(&dir).into_iter().flatten().flatten().map(|file| file.path());
        files.filter(|file| file.extension() == Some("db".as_ref())).collect::<std::collections::BTreeSet<_>>()
    };
    let first = until("a snapshot", || snapshots().pop_first().ok_or(server.log()));
    let is_replaced = || !first.exists() && !first.with_added_extension("keys").exists() && snapshots().len() == 2;
    until("the first one to be deleted", || is_replaced().then_some(()).ok_or(format!("{:?}", snapshots())));
    server.stop();

    let mut restored = Server::new(&root, "restored");
    let newest = snapshots().pop_last().expect("a snapshot");
    assert_eq!(newest.metadata().expect("a file").permissions().mode() & 0o777, 0o600);
    restored.stdout_of(&["store", "restore", &newest.to_string_lossy(), "--data-dir", &restored.dir.to_string_lossy()]);
    restored.start_embedded(&[]);
    assert_eq!(restored.stdout_of(&["get", "secret", "word", "-o", "jsonpath={.data.a}"]).trim(), "Yg==");
}
