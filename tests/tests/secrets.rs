//! Tests the encryption of Secrets at rest, with real processes: rotations, backups, and servers that lack the key. The
//! tests run the commands of docs/guides/secrets.md.
//!
//! A *rotation* generates a new key and encrypts all Secrets with it. The tests *plant* a known value in Secrets, and
//! then search files and logs for it as plain text.

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::process::Command;

use minipod_client::ClientError;
use minipod_proto::v1::Secret;
use minipod_tests::cluster::{Cluster, bin_dir, pod, text};
use minipod_tests::port::free_port;
use minipod_tests::wait;

use crate::support::{Process, Server, planted, start_etcd, temporary, until};

const ROTATE: [&str; 2] = ["secrets", "rotate-key"];
const NOWHERE: [&str; 0] = [];
/// A short grace period, so that a rotation soon counts a killed API server as not running.
const GRACE: &str = "--node-grace=2s";
const SECURE: [&str; 2] = ["--secure-listen=127.0.0.1:0", GRACE];
const PLAIN: [&str; 2] = ["--secure-listen=off", GRACE];

impl Server {
    fn plant(&self, name: &str) {
        planted::apply(&planted::secret(name), |apply| self.stdout_of(apply));
    }

    /// Waits until the server lists these Secrets, and shows each with its value.
    fn shows(&self, names: &[&str]) {
        let listed = until("the server lists the Secrets", || {
            let output = self.minictl(&["get", "secrets", "-o", "name"]);
            if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr) + &self.log()) }
        });
        assert_eq!(listed.replace("secret/", "").lines().collect::<Vec<_>>(), names);
        for name in names {
            assert!(planted::is_in(&self.stdout_of(&["get", "secret", name, "-o", "json"])), "{name}");
        }
    }

    fn await_file(&self, name: &str) -> String {
        until(name, || fs::read_to_string(self.dir.join(name)).map_err(|_| self.log()))
    }

    /// Runs minictl and returns its standard error. minictl must succeed.
    fn stderr_of(&self, arguments: &[&str]) -> String {
        let output = self.minictl(arguments);
        assert!(output.status.success(), "{arguments:?}: {}{}", text(&output.stderr), self.log());
        text(&output.stderr)
    }

    fn start_on(&mut self, etcd: &str, more: &[&str]) {
        let store = format!("--store=etcd://{etcd}");
        let dir = format!("--data-dir={}", self.dir.display());
        self.start(&[&[store.as_str(), &dir], more].concat());
    }
}

fn path_str(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

#[test]
fn a_new_cluster_leaks_no_secret_to_files_logs_or_errors() {
    let root = temporary();
    let mut server = Server::new(&root, "new");
    server.start_embedded(&PLAIN);
    server.plant("one");
    server.stdout_of(&["label", "secret", "one", "changed=yes"]);
    server.shows(&["one"]);
    for invalid in [
        "data: {a: VALUE}",
        "data: VALUE",
        "data: {a: [VALUE]}",
        "stringData: VALUE",
        "stringData:\n  a: !VALUE",
        "stringData:\n  a: *VALUE",
        "stringData: {a: !!int VALUE}",
        "stringData: {a: \"VALUE}",
        "stringData: {a: VALUE, a: VALUE}",
        "stringData: {a/b: VALUE}",
        "stringdata: {a: VALUE}",
        "type: kubernetes.io/tls\nstringData: {a: VALUE}",
        "type: kubernetes.io/dockerconfigjson\nstringData: {.dockerconfigjson: '\"VALUE\"'}",
    ] {
        for name in ["one", "new"] {
            let manifest = format!("apiVersion: v1\nkind: Secret\nmetadata: {{name: {name}}}\n{invalid}\n");
            let error_output =
                planted::apply(&manifest.replace("VALUE", planted::VALUE), |apply| server.refused(apply));
            assert!(!planted::is_in(&error_output), "{error_output}");
        }
    }
    let error_output =
        server.refused(&["patch", "secret", "one", "-p", &format!(r#"{{"data":{{"a":"{}"}}}}"#, planted::VALUE)]);
    assert!(error_output.contains("want base64") && !planted::is_in(&error_output), "{error_output}");
    let backup = root.path().join("backup.db");
    server.stdout_of(&["store", "snapshot", path_str(&backup)]);
    assert_eq!(planted::search(root.path()), NOWHERE);

    // Check that the search works: it must find the value in a ConfigMap, which is not encrypted.
    planted::apply(&planted::secret("map").replace("Secret", "ConfigMap"), |apply| server.stdout_of(apply));
    server.stdout_of(&["store", "snapshot", path_str(&backup)]);
    assert_eq!(planted::count_outside_snapshots(root.path()), 2, "the log and the snapshot");
}

#[test]
fn a_snapshot_with_unusable_keys_is_neither_verified_nor_restored() {
    let root = temporary();
    let [own, other] = ["own", "other"].map(|name| {
        let mut server = Server::new(&root, name);
        server.start_embedded(&SECURE);
        server.plant("one");
        server.stdout_of(&["store", "snapshot", path_str(&root.path().join(format!("{name}.db")))]);
        server
    });
    drop(other);

    let [snapshot, keys, rotated, target] =
        ["own.db", "own.db.keys", "own.db.rotated-keys", "target"].map(|name| root.path().join(name));
    let verify = ["store", "verify", path_str(&snapshot)];
    assert_eq!(own.stderr_of(&verify), "");

    let intact = fs::read(&keys).expect("the keys");
    let foreign = fs::read(root.path().join("other.db.keys")).expect("the keys");
    for (file, content, why) in [
        (&keys, &intact[..500], "own.db.keys: the cluster's keys are damaged"),
        (&keys, &foreign[..], "own.db.keys: these are the keys of another cluster"),
        (&rotated, &b"1 c2hvcnQ"[..], "own.db.rotated-keys: line 1 is no key"),
    ] {
        fs::write(file, content).expect("written");
        for words in [&verify[..], &["store", "restore", path_str(&snapshot), "--data-dir", path_str(&target)]] {
            let refusal = own.refused(words);
            assert!(refusal.contains(why) && !target.exists(), "{words:?}: {refusal}");
        }
        fs::remove_file(file).expect("removed");
    }

    assert!(own.stderr_of(&verify).contains("own.db.keys is missing"));
}

#[test]
fn a_backup_includes_its_keys_and_only_secrets_need_them() {
    let root = temporary();
    let [old, new, keys] = ["old.db", "new.db", "new.db.keys"].map(|name| root.path().join(name));
    let mut first = Server::new(&root, "first");
    first.start_embedded(&SECURE);
    first.plant("one");
    assert!(
        first.stderr_of(&["store", "snapshot", path_str(&old), "--no-keys"]).contains("also needs the cluster's keys")
    );
    first.stdout_of(&ROTATE);
    assert!(first.stderr_of(&["store", "snapshot", path_str(&new)]).contains(path_str(&keys)));
    assert_eq!(keys.metadata().expect("the keys").permissions().mode() & 0o777, 0o600);
    first.stop();
    let restore = |name, snapshot: &Path, note| {
        let mut server = Server::new(&root, name);
        let error_output =
            server.stderr_of(&["store", "restore", path_str(snapshot), "--data-dir", path_str(&server.dir)]);
        assert!(error_output.contains(note), "{error_output}");
        server.start_embedded(&SECURE);
        server
    };

    let whole = restore("whole", &new, "keys are restored");
    whole.shows(&["one"]);
    assert_eq!(whole.await_file("pki/ca.pem"), first.await_file("pki/ca.pem"));

    // The keys of a later backup must decrypt an earlier snapshot, and the server must load them without a restart.
    let late = restore("late", &old, "old.db.keys is missing");
    let needs_key = |arguments: &[&str]| {
        let error_output = late.refused(arguments);
        assert!(
            error_output.contains("no key to") && error_output.contains("put secrets.key"),
            "{arguments:?}: {error_output}"
        );
    };
    for arguments in [&["get", "secret", "one"][..], &["get", "secrets", "-A"], &["delete", "secret", "one"], &ROTATE] {
        needs_key(arguments);
    }
    planted::apply(&planted::secret("two"), needs_key);
    late.stdout_of(&["create", "namespace", "other"]);
    late.stdout_of(&["get", "secrets", "-n", "other"]);
    fs::create_dir_all(late.dir.join("pki")).expect("a directory");
    fs::copy(&keys, late.dir.join("pki/backup.keys")).expect("copied");
    late.shows(&["one"]);

    let lost = restore("lost", &old, "old.db.keys is missing");
    assert!(lost.stdout_of(&["secrets", "rotate-key", "--discard-lost"]).contains("secret default/one deleted"));
    lost.plant("two");
    // A Secret that the server can decrypt is not lost.
    lost.stdout_of(&["secrets", "rotate-key", "--discard-lost"]);
    lost.shows(&["two"]);
    lost.await_file("pki/admin.conf");
    lost.stdout_of(&["--kubeconfig", path_str(&lost.dir.join("pki/admin.conf")), "get", "secret", "two"]);
    assert_eq!(planted::search(root.path()), NOWHERE);
}

#[test]
fn damaged_keys_are_repaired_and_lost_ones_are_reported_with_a_command_that_works() {
    const NAMES: [&str; 4] = ["secrets.key", "ca-key.pem", "ca.pem", "tokens.key"];

    let root = temporary();
    let mut server = Server::new(&root, "decaying");
    server.start_embedded(&SECURE);
    server.plant("one");
    server.await_file("pki/admin.conf");
    let pki = server.dir.join("pki");
    let read_keys = || NAMES.map(|name| fs::read_to_string(pki.join(name)).unwrap_or_default());
    let keys = read_keys();

    // Memory repairs both versions of a file.
    NAMES.iter().for_each(|name| damage_with_copy(&pki.join(name)));
    let report = server.stdout_of(&["scrub"]);
    assert!(NAMES.iter().all(|name| report.contains(name)), "{report}");
    assert!(read_keys() == keys, "{report}");

    // At a start, the sources are the second copy and the datastore.
    until("a snapshot", || {
        let files = fs::read_dir(server.dir.join("snapshots")).into_iter().flatten().flatten();
        let has_keys = files.into_iter().any(|file| file.path().extension().is_some_and(|suffix| suffix == "keys"));
        if has_keys { Ok(()) } else { Err(server.log()) }
    });
    server.stop();
    NAMES[..2].iter().for_each(|name| damage(&pki.join(name)));
    NAMES[2..].iter().for_each(|name| damage_with_copy(&pki.join(name)));
    server.start_embedded(&SECURE);
    server.shows(&["one"]);
    until("the keys to return", || {
        server.minictl(&["scrub"]);
        if read_keys() == keys { Ok(()) } else { Err(server.log()) }
    });

    server.stop();
    NAMES[..2].iter().for_each(|name| damage_with_copy(&pki.join(name)));
    server.start_embedded(&SECURE);
    let output = server.minictl(&["scrub"]);
    let report = text(&output.stdout);
    assert!(!output.status.success() && NAMES[..2].iter().all(|name| report.contains(name)), "{report}");

    let command = report.split('`').find(|part| part.starts_with("install ")).expect(&report);
    assert!(Command::new("sh").args(["-c", command]).status().expect("a shell").success(), "{command}");
    server.shows(&["one"]);
    until("a clean scrub", || {
        let output = server.minictl(&["scrub"]);
        if output.status.success() { Ok(()) } else { Err(text(&output.stdout)) }
    });
    assert!(read_keys()[1..] == keys[1..]);
}

/// Changes one character in the base64 of a key.
fn damage(path: &Path) {
    let mut bytes = fs::read(path).expect("the file");
    let middle = bytes.len() / 2;
    bytes[middle] = if bytes[middle] == b'A' { b'B' } else { b'A' };
    fs::write(path, bytes).expect("written");
}

fn damage_with_copy(path: &Path) {
    damage(path);
    damage(&path.with_added_extension("copy"));
}

#[test]
fn three_servers_rotate_keys_while_one_is_unavailable() {
    let root = temporary();
    let names = ["a", "b", "c"];
    let peers = names.map(|name| format!("{name}=http://127.0.0.1:{}", free_port())).join(",");
    let mut servers = names.map(|name| Server::new(&root, name));
    let spawn = |server: &mut Server, name: &str| {
        let dir = format!("--data-dir={}", server.dir.display());
        server.spawn(&[
            "--store=embedded",
            &dir,
            &format!("--peers={peers}"),
            &format!("--name={name}"),
            PLAIN[0],
            GRACE,
        ]);
    };
    servers.iter_mut().zip(names).for_each(|(server, name)| spawn(server, name));
    servers.iter().for_each(Server::await_health);
    servers.iter().zip(names).for_each(|(server, name)| server.plant(name));
    let [a, b, c] = &mut servers;
    // A rotation must purge old values from the datastore's files. A deleted ConfigMap shows this, because its value is
    // not encrypted and so a search can find it.
    planted::apply(&planted::secret("map").replace("Secret", "ConfigMap"), |apply| c.stdout_of(apply));
    c.stdout_of(&["delete", "configmap", "map"]);
    c.stop();
    a.shows(&names);

    assert!(a.stderr_of(&ROTATE).contains("member c is away"));
    let keys = a.await_file("pki/secrets.key");
    let newest = keys.split_whitespace().last().expect("a key");
    let state =
        |server: &Server| (server.await_file("pki/secrets.key").contains(newest), planted::search(&server.dir).len());
    assert_eq!([&*a, b].map(state), [(true, 0), (true, 0)]);
    assert_eq!((state(c).0, planted::count_outside_snapshots(&c.dir)), (false, 1));
    b.plant("d");

    // Server c has missed the rotation. It must get the new key even when server a, which generated the key, is down.
    drop(a.process.take());
    spawn(c, "c");
    c.shows(&["a", "b", "c", "d"]);
    c.await_file("purged");
    assert_eq!(planted::count_outside_snapshots(&c.dir), 0);
    until("c to replace its snapshots too", || if state(c) == (true, 0) { Ok(()) } else { Err(c.log()) });
    a.stdout_of(&["store", "verify", path_str(&a.dir)]);
}

#[test]
fn no_write_during_rotations_fails_or_gets_lost() {
    let root = temporary();
    let mut server = Server::new(&root, "busy");
    server.start_embedded(&PLAIN);
    server.plant("one");
    let mut writes = 0;
    std::thread::scope(|scope| {
        let rotations = scope.spawn(|| [(); 3].map(|()| server.stdout_of(&ROTATE)));
        while !rotations.is_finished() {
            server.stdout_of(&["label", "secret", "one", &format!("write-{writes}=done")]);
            writes += 1;
        }
    });
    server.stop();

    // All Secrets must now be encrypted with the newest key, so the server must work without the older keys.
    let keys = server.await_file("pki/secrets.key");
    fs::write(server.dir.join("pki/secrets.key"), keys.lines().nth(3).expect("four keys")).expect("written");
    fs::remove_file(server.dir.join("pki/secrets.key.copy")).expect("removed");
    server.start_embedded(&PLAIN);
    assert_eq!(server.stdout_of(&["get", "secret", "one", "-o", "json"]).matches("write-").count(), writes);
}

#[test]
fn servers_on_etcd_work_with_a_shared_directory_no_directory_or_key_file_flags() {
    let root = temporary();
    let (_etcd, etcd) = start_etcd(&root);
    // This server must have no usable data directory. A file at the directory's path ensures that, even for root.
    let mut homeless = Server::new(&root, "homeless");
    fs::write(&homeless.dir, "").expect("written");
    homeless.start_on(&etcd, &PLAIN);
    homeless.plant("one");
    assert!(homeless.refused(&ROTATE).contains("writable --data-dir"));

    let mut sharing = ["shared"; 2].map(|name| Server::new(&root, name));
    std::thread::scope(|scope| {
        sharing.iter_mut().for_each(|server| drop(scope.spawn(|| server.start_on(&etcd, &PLAIN))))
    });
    until("the server without a directory has the CA", || {
        let error_output = homeless.log();
        if error_output.contains("only in memory") { Ok(()) } else { Err(error_output) }
    });
    let mut flagged = Server::new(&root, "flagged");
    let files = [("ca-cert", "ca.pem"), ("ca-key", "ca-key.pem"), ("secrets-key", "secrets.key")];
    let flags = files.map(|(flag, file)| format!("--{flag}={}/pki/{file}", sharing[0].dir.display()));
    flagged.start_on(&etcd, &[&flags[0], &flags[1], &flags[2], SECURE[0]]);
    flagged.await_file("pki/admin.conf");

    let backup = root.path().join("backup.db");
    let copies = || {
        flagged.stdout_of(&["store", "snapshot", path_str(&backup)]);
        planted::search(&backup).len() + planted::search(&root.path().join("etcd/member/snap")).len()
    };
    assert_eq!(copies(), 2, "a server that cannot save a key does not encrypt");
    assert!(flagged.stderr_of(&ROTATE).contains("write-ahead log"));
    homeless.plant("two");
    assert_eq!(copies(), 0);
    sharing.iter().chain([&homeless, &flagged]).for_each(|server| server.shows(&["one", "two"]));
    let keys = fs::read(root.path().join("backup.db.keys")).expect("the keys");
    let keys: serde_json::Value = serde_json::from_slice(&keys).expect("JSON");
    assert!(keys["tokens.key"] == sharing[0].await_file("pki/tokens.key"), "all servers sign tokens with one key");

    // A server that has only a TLS port rotates the key. The other servers must authenticate to it with their
    // certificates to fetch the new key.
    let dir = root.path().join("closed");
    let own = [
        format!("--store=etcd://{etcd}"),
        format!("--data-dir={}", dir.display()),
        "--listen=off".into(),
        SECURE[0].into(),
    ];
    let closed = Process::start(&bin_dir().join("minipod-apiserver"), &own, dir.with_extension("log"));
    let kubeconfig = dir.join("pki/admin.conf");
    until("the login", || kubeconfig.metadata().map_err(|_| closed.log_text()));
    homeless.stdout_of(&["--kubeconfig", path_str(&kubeconfig), ROTATE[0], ROTATE[1]]);
    homeless.shows(&["one", "two"]);
}

#[tokio::test]
async fn a_server_without_the_key_empties_no_volume_and_starts_other_pods() {
    let mut cluster = Cluster::start(&[("node", "1Gi")]).await;
    // The test needs a key that it can take away. The cluster's first key comes from a flag, so rotate: the new key is
    // only in the data directory.
    assert!(cluster.minictl(&[ROTATE[0], ROTATE[1]]).status.success());
    assert!(planted::apply(&planted::secret("one"), |apply| cluster.minictl(apply)).status.success());
    cluster.create(pod(&planted::pod("before", "node", "one"))).await;
    // The first report of a running container may lack its user and its stop signal.
    let before = wait::until("the complete status", || async {
        let pod = cluster.until_phase("before", "Running").await;
        let statuses = &pod.status().container_statuses;
        if statuses.iter().all(|status| status.user.is_some()) { Ok(pod) } else { Err(format!("{statuses:?}")) }
    })
    .await;
    let data_dir = if cluster.local.daemon("etcd").is_some() { "apiserver" } else { "store" };
    let file = cluster.local.names().data().join(data_dir).join("pki/secrets.key");
    cluster.local.daemon("apiserver").expect("the API server").kill();
    fs::rename(&file, file.with_extension("away")).expect("renamed");
    fs::remove_file(file.with_added_extension("copy")).expect("removed");
    cluster.local.restart("apiserver").expect("started again");
    wait::until("the server to lack the key", || async {
        match cluster.client().get::<Secret>("default", "one").await {
            Err(ClientError::Unavailable { message, .. }) if message.contains("secrets.key") => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;

    cluster.create(pod(&planted::pod("waits", "node", "one"))).await;
    cluster.create(pod(&planted::pod("other", "node", "none"))).await;
    cluster.until_phase("other", "Running").await;
    cluster.delete("other").await;
    assert_eq!(cluster.pod("waits").await.expect("the pod").status().phase, "Pending");
    let read = ["cat", "/secret/password"];
    assert_eq!(cluster.exec("before", "main", &read).await.as_deref(), Ok(planted::VALUE));

    fs::rename(file.with_extension("away"), &file).expect("renamed");
    cluster.until_phase("waits", "Running").await;
    assert_eq!(cluster.exec("waits", "main", &read).await.as_deref(), Ok(planted::VALUE));
    let after = cluster.until_phase("before", "Running").await;
    assert_eq!(after.status().container_statuses, before.status().container_statuses);
    cluster.local.stop().expect("taken down");
}
