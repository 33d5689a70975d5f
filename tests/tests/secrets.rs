//! The encryption of Secrets in the store, with real processes: rotations, backups, and servers that lack the key. The
//! tests run the commands of docs/secrets.md.

mod support;

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use minipod_client::ClientError;
use minipod_proto::v1::Secret;
use minipod_tests::cluster::{Cluster, bin_dir, pod, text};
use minipod_tests::port::free_port;
use minipod_tests::wait;
use support::{Process, Server, planted, start_etcd, temporary, until};

const ROTATE: [&str; 2] = ["secrets", "rotate-key"];
const NOWHERE: [&str; 0] = [];
/// With this flag a rotation soon knows that a killed server does not run.
const GRACE: &str = "--node-grace=2s";
const SECURE: [&str; 2] = ["--secure-listen=127.0.0.1:0", GRACE];
const PLAIN: [&str; 2] = ["--secure-listen=off", GRACE];

impl Server {
    fn plant(&self, name: &str) {
        planted::apply(&planted::secret(name), |apply| self.told(apply));
    }

    /// Waits until the server lists these Secrets, and shows each with its value.
    fn shows(&self, names: &[&str]) {
        let listed = until("the server lists the Secrets", || {
            let output = self.minictl(&["get", "secrets", "-o", "name"]);
            if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr) + &self.log()) }
        });
        assert_eq!(listed.replace("secret/", "").lines().collect::<Vec<_>>(), names);
        for name in names {
            assert!(planted::is_in(&self.told(&["get", "secret", name, "-o", "json"])), "{name}");
        }
    }

    fn await_file(&self, name: &str) -> String {
        until(name, || fs::read_to_string(self.dir.join(name)).map_err(|_| self.log()))
    }

    /// Returns what minictl says on standard error.
    fn noted(&self, arguments: &[&str]) -> String {
        let output = self.minictl(arguments);
        assert!(output.status.success(), "{arguments:?}: {}{}", text(&output.stderr), self.log());
        text(&output.stderr)
    }

    fn start_on(&mut self, etcd: &str, more: &[&str]) {
        let (store, dir) = (format!("--store=etcd://{etcd}"), format!("--data-dir={}", self.dir.display()));
        self.start(&[&[store.as_str(), &dir], more].concat());
    }
}

fn word(path: &Path) -> &str {
    path.to_str().expect("UTF-8")
}

#[test]
fn a_new_cluster_has_a_secret_in_no_file_log_or_error() {
    let root = temporary();
    let mut server = Server::new(&root, "new");
    server.start_embedded(&PLAIN);
    server.plant("one");
    server.told(&["label", "secret", "one", "changed=yes"]);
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
            let said = planted::apply(&manifest.replace("VALUE", planted::VALUE), |apply| server.refused(apply));
            assert!(!planted::is_in(&said), "{said}");
        }
    }
    let said =
        server.refused(&["patch", "secret", "one", "-p", &format!(r#"{{"data":{{"a":"{}"}}}}"#, planted::VALUE)]);
    assert!(said.contains("want base64") && !planted::is_in(&said), "{said}");
    let backup = root.path().join("backup.db");
    server.told(&["store", "snapshot", word(&backup)]);
    assert_eq!(planted::search(root.path()), NOWHERE);

    // The same search finds the value of an object that is not encrypted.
    planted::apply(&planted::secret("map").replace("Secret", "ConfigMap"), |apply| server.told(apply));
    server.told(&["store", "snapshot", word(&backup)]);
    assert_eq!(planted::search(root.path()).len(), 2, "the log and the snapshot");
}

#[test]
fn a_backup_brings_its_keys_and_without_them_everything_else_works() {
    let root = temporary();
    let [old, new, keys] = ["old.db", "new.db", "new.db.keys"].map(|name| root.path().join(name));
    let mut first = Server::new(&root, "first");
    first.start_embedded(&SECURE);
    first.plant("one");
    assert!(first.noted(&["store", "snapshot", word(&old), "--no-keys"]).contains("also needs the cluster's keys"));
    first.told(&ROTATE);
    assert!(first.noted(&["store", "snapshot", word(&new)]).contains(word(&keys)));
    assert_eq!(keys.metadata().expect("the keys").permissions().mode() & 0o777, 0o600);
    first.stop();
    let restore = |name, snapshot: &Path, note| {
        let mut server = Server::new(&root, name);
        let said = server.noted(&["store", "restore", word(snapshot), "--data-dir", word(&server.dir)]);
        assert!(said.contains(note), "{said}");
        server.start_embedded(&SECURE);
        server
    };

    let whole = restore("whole", &new, "keys are restored");
    whole.shows(&["one"]);
    assert_eq!(whole.await_file("pki/ca.pem"), first.await_file("pki/ca.pem"));

    // The keys of a later backup open an earlier snapshot, and the running server takes them.
    let late = restore("late", &old, "old.db.keys is missing");
    let needs_key = |arguments: &[&str]| {
        let said = late.refused(arguments);
        assert!(said.contains("no key to") && said.contains("put secrets.key"), "{arguments:?}: {said}");
    };
    for arguments in [&["get", "secret", "one"][..], &["get", "secrets", "-A"], &["delete", "secret", "one"], &ROTATE] {
        needs_key(arguments);
    }
    planted::apply(&planted::secret("two"), needs_key);
    late.told(&["create", "namespace", "other"]);
    late.told(&["get", "secrets", "-n", "other"]);
    fs::create_dir_all(late.dir.join("pki")).expect("a directory");
    fs::copy(&keys, late.dir.join("pki/backup.keys")).expect("copied");
    late.shows(&["one"]);

    let lost = restore("lost", &old, "old.db.keys is missing");
    assert!(lost.told(&["secrets", "rotate-key", "--discard-lost"]).contains("secret default/one deleted"));
    lost.plant("two");
    lost.shows(&["two"]);
    lost.await_file("pki/admin.conf");
    lost.told(&["--kubeconfig", word(&lost.dir.join("pki/admin.conf")), "get", "secret", "two"]);
    assert_eq!(planted::search(root.path()), NOWHERE);
}

#[test]
fn three_servers_rotate_while_one_is_away() {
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
    // A deleted ConfigMap shows whether former values leave the files.
    planted::apply(&planted::secret("map").replace("Secret", "ConfigMap"), |apply| c.told(apply));
    c.told(&["delete", "configmap", "map"]);
    c.stop();
    a.shows(&names);

    assert!(a.noted(&ROTATE).contains("member c is away"));
    let keys = a.await_file("pki/secrets.key");
    let newest = keys.split_whitespace().last().expect("a key");
    let state =
        |server: &Server| (server.await_file("pki/secrets.key").contains(newest), planted::search(&server.dir).len());
    assert_eq!([&*a, b, c].map(state), [(true, 0), (true, 0), (false, 1)]);
    b.plant("d");

    // The server that made the key is not needed for it.
    drop(a.process.take());
    spawn(c, "c");
    c.shows(&["a", "b", "c", "d"]);
    c.await_file("purged");
    assert_eq!(state(c), (true, 0));
    a.told(&["store", "verify", word(&a.dir)]);
}

#[test]
fn no_write_during_rotations_fails_or_gets_lost() {
    let root = temporary();
    let mut server = Server::new(&root, "busy");
    server.start_embedded(&PLAIN);
    server.plant("one");
    let mut writes = 0;
    std::thread::scope(|scope| {
        let rotations = scope.spawn(|| [(); 3].map(|()| server.told(&ROTATE)));
        while !rotations.is_finished() {
            server.told(&["label", "secret", "one", &format!("write-{writes}=done")]);
            writes += 1;
        }
    });
    server.stop();
    // The newest key alone is enough.
    let keys = server.await_file("pki/secrets.key");
    fs::write(server.dir.join("pki/secrets.key"), keys.lines().nth(3).expect("four keys")).expect("written");
    server.start_embedded(&PLAIN);
    assert_eq!(server.told(&["get", "secret", "one", "-o", "json"]).matches("write-").count(), writes);
}

#[test]
fn servers_of_an_etcd_share_a_directory_have_none_or_get_files_by_flags() {
    let root = temporary();
    let (_etcd, etcd) = start_etcd(&root);
    // Not even root can make a directory below a file.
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
        let said = homeless.log();
        if said.contains("only in memory") { Ok(()) } else { Err(said) }
    });
    let mut flagged = Server::new(&root, "flagged");
    let files = [("ca-cert", "ca.pem"), ("ca-key", "ca-key.pem"), ("secrets-key", "secrets.key")];
    let flags = files.map(|(flag, file)| format!("--{flag}={}/pki/{file}", sharing[0].dir.display()));
    flagged.start_on(&etcd, &[&flags[0], &flags[1], &flags[2], SECURE[0]]);
    flagged.await_file("pki/admin.conf");

    let backup = root.path().join("backup.db");
    let copies = || {
        flagged.told(&["store", "snapshot", word(&backup)]);
        planted::search(&backup).len() + planted::search(&root.path().join("etcd/member/snap")).len()
    };
    assert_eq!(copies(), 2, "a server that cannot save a key does not encrypt");
    assert!(flagged.noted(&ROTATE).contains("write-ahead log"));
    homeless.plant("two");
    assert_eq!(copies(), 0);
    sharing.iter().chain([&homeless, &flagged]).for_each(|server| server.shows(&["one", "two"]));
    let keys = fs::read(root.path().join("backup.db.keys")).expect("the keys");
    let keys: serde_json::Value = serde_json::from_slice(&keys).expect("JSON");
    assert!(keys["tokens.key"] == sharing[0].await_file("pki/tokens.key"), "all servers sign tokens with one key");

    // The others fetch the key of a server without a plain port with their certificates.
    let dir = root.path().join("closed");
    let own = [
        format!("--store=etcd://{etcd}"),
        format!("--data-dir={}", dir.display()),
        "--listen=off".into(),
        SECURE[0].into(),
    ];
    let closed = Process::start(&bin_dir().join("minipod-apiserver"), &own, dir.with_extension("log"));
    let login = dir.join("pki/admin.conf");
    until("the login", || login.metadata().map_err(|_| closed.said()));
    homeless.told(&["--kubeconfig", word(&login), ROTATE[0], ROTATE[1]]);
    homeless.shows(&["one", "two"]);
}

#[tokio::test]
async fn a_server_without_the_key_empties_no_volume_and_starts_other_pods() {
    let mut cluster = Cluster::start(&[("node", "1Gi")]).await;
    // The first key of a local cluster comes from a flag. The key of a rotation is only in the data directory.
    assert!(cluster.minictl(&[ROTATE[0], ROTATE[1]]).status.success());
    assert!(planted::apply(&planted::secret("one"), |apply| cluster.minictl(apply)).status.success());
    cluster.create(pod(&planted::pod("before", "node", "one"))).await;
    let before = cluster.until_phase("before", "Running").await;
    let file = cluster.local.names().expect("it is up").data().join("store/pki/secrets.key");
    fs::rename(&file, file.with_extension("away")).expect("renamed");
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
