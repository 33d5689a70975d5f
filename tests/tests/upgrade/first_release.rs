//! Tests upgrades from version 0.1.0, both with data that it wrote and with its real binaries.
//!
//! Version 0.1.0 stores Secrets as plain text. After an upgrade they stay that way until the first *rotation* (`minictl
//! secrets rotate-key`) encrypts them.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use minipod_tests::cluster::{bin_dir, image};
use serde_json::Value;
use tempfile::TempDir;

use crate::daemons::{Daemons, NODES, SERVERS, minictl, old_programs, run};
use crate::support::{Server, planted, temporary, until};

const ROTATE: [&str; 2] = ["secrets", "rotate-key"];
const NOWHERE: [&str; 0] = [];

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

/// Checks and undoes the only change that the upgrade makes to the namespaces `old`.
fn remove_switch_of_service_links(new: &mut Value, old: &Value) {
    for before in old.as_array().expect("items") {
        let is_same = |now: &&mut Value| now["metadata"]["uid"] == before["metadata"]["uid"];
        let now = &mut new.as_array_mut().expect("items").iter_mut().find(is_same).expect("the namespace")["metadata"];
        let annotations = now["annotations"].as_object_mut().expect("annotations");
        assert_eq!(annotations.remove("minipod.dev/service-links"), Some("off".into()));
        if annotations.is_empty() {
            now.as_object_mut().expect("metadata").remove("annotations");
        }
        now["resourceVersion"] = before["metadata"]["resourceVersion"].clone();
    }
}

#[test]
fn old_data_shows_the_same_objects_and_is_encrypted_by_a_rotation() {
    let root = temporary();
    let data = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/0.1.0");
    let read = |name| fs::read_to_string(data.join(name)).expect(name);
    run(Command::new("tar").arg("xzf").arg(data.join("store.tar.gz")).current_dir(&root)).expect("unpacked");
    let mut server = Server::new(&root, "store");
    let flags = ["--secure-listen=127.0.0.1:0", "--node-grace=1h", "--snapshot-min-interval=1h"];
    server.start_embedded(&flags);
    let config = read("config.yaml").replace(":7650", &format!(":{}", server.api));
    fs::write(root.path().join("config.yaml"), config).expect("written");
    let stdout_of = |arguments: &[&str]| minictl(&bin_dir(), &root, arguments).expect("minictl");

    until("the annotations", || {
        let all = minictl(&bin_dir(), &root, &["get", "namespaces", "-o", "json"])?;
        if all.matches("minipod.dev/service-links").count() >= 2 { Ok(()) } else { Err(all) }
    });
    let objects = json(&read("objects.json"));
    for (kind, old) in objects.as_object().expect("kinds") {
        let mut new = json(&stdout_of(&["get", kind, "-A", "-o", "json"]))["items"].take();
        let is_built_in =
            |name: &str| ["kube-", "system-", "extension-apiserver-"].iter().any(|it| name.starts_with(it));
        new.as_array_mut().expect("items").retain(|item| !item["metadata"]["name"].as_str().is_some_and(is_built_in));
        if kind == "namespaces" {
            remove_switch_of_service_links(&mut new, old);
        }
        assert_eq!(new, *old, "{kind}");
    }

    // Until the rotation, an API server of version 0.1.0 can read all Secrets, new ones too.
    planted::apply(&planted::secret("new"), stdout_of);
    let stored =
        run(Command::new("etcdctl").args(["--endpoints", &server.endpoint(), "get", "/minipod/secrets/shop/new"]));
    assert!(planted::is_in(&stored.expect("etcdctl")));
    stdout_of(&["delete", "secret", "new"]);
    let search = || {
        stdout_of(&["store", "snapshot", &root.path().join("backup.db").to_string_lossy()]);
        planted::search(root.path())
    };
    until("the default snapshot", || {
        let files = fs::read_dir(server.dir.join("snapshots")).into_iter().flatten().flatten();
        files.map(|file| file.path()).find(|file| file.extension() == Some("db".as_ref())).ok_or_else(|| server.log())
    });
    assert_eq!(search().len(), 3, "the log and both snapshots");

    stdout_of(&ROTATE);
    planted::apply(&planted::secret("new"), stdout_of);
    assert_eq!(search(), NOWHERE);
    drop(server.process.take());
    server.start_embedded(&flags);
    let mut secret = json(&stdout_of(&["get", "secret", "old", "-o", "json"]));
    let old = &objects["secrets"][0];
    secret["metadata"]["resourceVersion"] = old["metadata"]["resourceVersion"].clone();
    assert_eq!(secret, *old);
}

/// A local cluster started by version 0.1.0's `minictl up`.
struct OldCluster {
    old_bin: PathBuf,
    home: TempDir,
    daemons: Daemons,
    /// The result of [`OldCluster::state_of`] right after each pod's start, by the pod's name.
    pods: BTreeMap<String, String>,
}

impl OldCluster {
    fn start(store: &str) -> OldCluster {
        let old_bin = old_programs("MINIPOD_FIRST_RELEASE_BIN");
        let home = temporary();
        let message = minictl(&old_bin, &home, &["up", "--apiservers=3", "--store", store]).expect("the old cluster");
        let servers = message.lines().find_map(|line| line.strip_prefix("export MINIPOD_SERVER=")).expect("addresses");
        let cluster = OldCluster { old_bin, home, daemons: Daemons::find(servers), pods: BTreeMap::new() };
        cluster.old(&["config", "set-context", "old", "--server", servers]);
        cluster.old(&["config", "use-context", "old"]);
        cluster.old(&["image", "load", &image("busybox").to_string_lossy()]);

        let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: one}\ndata: {colour: blue}\n";
        planted::apply(&format!("{map}---\n{}", planted::secret("one")), |apply| cluster.old(apply));
        cluster
    }

    /// Runs the old minictl until it succeeds.
    fn old(&self, arguments: &[&str]) -> String {
        until(&format!("minictl {arguments:?}"), || minictl(&self.old_bin, &self.home, arguments))
    }

    /// Runs the current minictl with the old version's configuration, which lists `apiserver-0` first.
    fn current_minictl(&self, arguments: &[&str]) -> Result<String, String> {
        minictl(&bin_dir(), &self.home, arguments)
    }

    /// Replaces a daemon with the current binary and the same command line. If `token` is given, the daemon is an agent
    /// that exchanges this join token for a certificate, and from then on connects only with TLS.
    fn upgrade(&mut self, name: &str, token: Option<&str>) {
        let mut line = self.daemons.command_line(name);
        if let Some(token) = token {
            line.retain(|word| !word.starts_with("--server="));
            line.push(format!("--join={}", token.trim()));
        }

        if line.iter().any(|word| word.starts_with("--store=etcd")) {
            // Without this flag, the servers would share the machine's default data directory, which a test must not
            // touch. So they share a test directory instead.
            line.push(format!("--data-dir={}", self.daemons.data().join("shared").display()));
        }

        self.daemons.replace(name, line.clone());
        if let Some(address) = line.iter().find_map(|word| word.strip_prefix("--listen=")) {
            self.old(&["--server", &format!("http://{address}"), "get", "secrets"]);
        }
        self.check(name);
    }

    /// The start time of a pod's process, and the content, inode and timestamp of the files in its volumes. The result
    /// changes if the container has restarted, or if a volume was empty even for a moment.
    fn state_of(&self, pod: &str) -> String {
        let script = "cut -d' ' -f22 /proc/1/stat; for f in /secret/password /map/colour; do stat -Lc '%i %y' $f; cat $f; done; true";
        self.old(&["exec", pod, "--", "sh", "-c", script])
    }

    /// Checks that a new pod starts on each node, and that nothing has happened to the earlier pods.
    fn check(&mut self, after: &str) {
        for node in NODES {
            let name = format!("pod-{}", self.pods.len());
            planted::apply(&planted::pod(&name, node, "one"), |apply| self.old(apply));
            let state = self.state_of(&name);
            assert!(planted::is_in(&state) && state.contains("blue"), "{name} after {after}: {state}");
            self.pods.insert(name, state);
        }

        for (name, state) in &self.pods {
            assert_eq!(self.state_of(name), *state, "{name} after {after}");
        }
    }

    fn join(&mut self, node: &str) {
        let token = until("a token", || self.current_minictl(&["token", "create"]));
        self.upgrade(node, Some(&token));
    }

    /// Upgrades everything but the first API server, and rotates the key. After the rotation, the directories `stores`
    /// must contain no Secret as plain text.
    fn upgrade_the_rest(&mut self, stores: &[String]) {
        self.upgrade(NODES[0], None);
        SERVERS[1..].iter().for_each(|server| self.upgrade(server, None));
        self.join(NODES[0]);
        let data = self.daemons.data();
        assert!(stores.iter().all(|dir| !planted::search(&data.join(dir)).is_empty()));

        self.current_minictl(&ROTATE).expect("the rotation");
        self.check("the rotation");
        for place in stores.iter().chain(&SERVERS.map(|server| format!("{server}.log"))) {
            assert_eq!(planted::search(&data.join(place)), NOWHERE);
        }

        self.join(NODES[1]);
        let scheduler = self.daemons.scheduler();
        self.upgrade(&scheduler, None);
    }
}

#[test]
#[ignore = "needs the programs of version 0.1.0: cargo xtask upgrade-test"]
fn a_rolling_upgrade_restarts_no_container_and_empties_no_volume() {
    let embedded = SERVERS.map(|server| format!("store-{server}")).to_vec();
    for (store, dirs) in [("embedded", embedded), ("etcd", vec!["etcd/member/snap".to_owned()])] {
        let mut cluster = OldCluster::start(store);
        cluster.check("the start");
        cluster.upgrade(SERVERS[0], None);
        let message = cluster.current_minictl(&ROTATE).expect_err("two old servers run");
        assert!(message.contains("is of version 0.1.0"), "{store}: {message}");
        cluster.upgrade_the_rest(&dirs);
    }
}
