//! Upgrades from version 0.1.0: with data that it has written, and with its real programs.

mod support;

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use minipod_tests::cluster::{bin_dir, image, text};
use serde_json::Value;
use support::{Process, Server, planted, temporary, until};
use tempfile::TempDir;

const ROTATE: [&str; 2] = ["secrets", "rotate-key"];
const NOWHERE: [&str; 0] = [];
const NODES: [&str; 2] = ["node-a", "node-b"];
const SERVERS: [&str; 3] = ["apiserver-0", "apiserver-1", "apiserver-2"];

/// The standard output of a command that succeeds, or else its standard error.
fn run(command: &mut Command) -> Result<String, String> {
    let output = command.stdin(Stdio::null()).output().map_err(|error| format!("{command:?}: {error}"))?;
    if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
}

/// Runs the minictl of a directory. It finds its servers in the file `config.yaml` of `home`.
fn minictl(bin: &Path, home: &TempDir, arguments: &[&str]) -> Result<String, String> {
    let mut command = Command::new(bin.join("minictl"));
    run(command.env_remove("MINIPOD_SERVER").env("MINIPOD_CONFIG", home.path().join("config.yaml")).args(arguments))
}

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("JSON")
}

#[test]
fn old_data_shows_the_same_objects_and_is_encrypted_by_a_rotation() {
    let (root, data) = (temporary(), Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/0.1.0"));
    let read = |name| fs::read_to_string(data.join(name)).expect(name);
    run(Command::new("tar").arg("xzf").arg(data.join("store.tar.gz")).current_dir(&root)).expect("unpacked");
    let mut server = Server::new(&root, "store");
    let flags = ["--secure-listen=127.0.0.1:0", "--node-grace=1h"];
    server.start_embedded(&flags);
    let config = read("config.yaml").replace(":7650", &format!(":{}", server.api));
    fs::write(root.path().join("config.yaml"), config).expect("written");
    let told = |arguments: &[&str]| minictl(&bin_dir(), &root, arguments).expect("minictl");

    let objects = json(&read("objects.json"));
    for (kind, old) in objects.as_object().expect("kinds") {
        let mut new = json(&told(&["get", kind, "-A", "-o", "json"]))["items"].take();
        new.as_array_mut().expect("items").retain(|item| item["metadata"]["name"] != "kube-root-ca.crt");
        assert_eq!(new, *old, "{kind}");
    }

    // Until the rotation, an API server of version 0.1.0 can read all Secrets, new ones too.
    planted::apply(&planted::secret("new"), told);
    let stored =
        run(Command::new("etcdctl").args(["--endpoints", &server.endpoint(), "get", "/minipod/secrets/shop/new"]));
    assert!(planted::is_in(&stored.expect("etcdctl")));
    told(&["delete", "secret", "new"]);
    let search = || {
        told(&["store", "snapshot", &root.path().join("backup.db").to_string_lossy()]);
        planted::search(root.path())
    };
    assert_eq!(search().len(), 2, "the log and the snapshot");

    told(&ROTATE);
    planted::apply(&planted::secret("new"), told);
    assert_eq!(search(), NOWHERE);
    drop(server.process.take());
    server.start_embedded(&flags);
    let (mut secret, old) = (json(&told(&["get", "secret", "old", "-o", "json"])), &objects["secrets"][0]);
    secret["metadata"]["resourceVersion"] = old["metadata"]["resourceVersion"].clone();
    assert_eq!(secret, *old);
}

/// A cluster that `minictl up` of version 0.1.0 has started.
struct OldCluster {
    old_bin: PathBuf,
    home: TempDir,
    number: String,
    /// The process id and the command line of each old daemon, by the name of its log.
    daemons: BTreeMap<String, (String, Vec<String>)>,
    upgraded: BTreeMap<String, Process>,
    /// What [`OldCluster::state_of`] said when each pod had started.
    pods: BTreeMap<String, String>,
}

impl OldCluster {
    fn start(store: &str) -> OldCluster {
        let old_bin =
            PathBuf::from(std::env::var_os("MINIPOD_FIRST_RELEASE_BIN").expect("run: cargo xtask upgrade-test"));
        let home = temporary();
        let said = minictl(&old_bin, &home, &["up", "--apiservers=3", "--store", store]).expect("the old cluster");
        let servers = said.lines().find_map(|line| line.strip_prefix("export MINIPOD_SERVER=")).expect("addresses");
        // The servers of cluster N are at 172.29.N.1.
        let number = servers.split('.').nth(2).expect("an IP address").to_owned();
        let (daemons, upgraded, pods) = Default::default();
        let mut cluster = OldCluster { old_bin, home, number, daemons, upgraded, pods };
        let processes = fs::read_to_string(format!("/run/mp/{}/processes", cluster.number)).expect("its processes");
        for (pid, _) in processes.lines().filter_map(|line| line.split_once(' ')) {
            let log = fs::read_link(format!("/proc/{pid}/fd/2")).expect("a log");
            let line = fs::read_to_string(format!("/proc/{pid}/cmdline")).expect("a command line");
            let name = log.file_stem().expect("a name").to_string_lossy().into_owned();
            cluster.daemons.insert(name, (pid.to_owned(), line.split_terminator('\0').map(str::to_owned).collect()));
        }
        cluster.old(&["config", "set-context", "old", "--server", servers]);
        cluster.old(&["config", "use-context", "old"]);
        cluster.old(&["image", "load", &image("busybox").to_string_lossy()]);
        let map = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: one}\ndata: {colour: blue}\n";
        planted::apply(&format!("{map}---\n{}", planted::secret("one")), |apply| cluster.old(apply));
        cluster
    }

    fn data(&self) -> PathBuf {
        Path::new("/var/lib/minipod-local").join(&self.number)
    }

    /// Runs the old minictl until it succeeds.
    fn old(&self, arguments: &[&str]) -> String {
        until(&format!("minictl {arguments:?}"), || minictl(&self.old_bin, &self.home, arguments))
    }

    /// Runs today's minictl with the old context, which names the first API server first.
    fn today(&self, arguments: &[&str]) -> Result<String, String> {
        minictl(&bin_dir(), &self.home, arguments)
    }

    /// Replaces a daemon by today's program with the same command line. An agent with a token joins, and then uses only
    /// the secure ports.
    fn upgrade(&mut self, name: &str, token: Option<&str>) {
        let (pid, mut line) = self.daemons[name].clone();
        match self.upgraded.remove(name) {
            Some(process) => process.terminate(),
            None => terminate(&pid),
        }
        line[0] = bin_dir().join(Path::new(&line[0]).file_name().expect("a program")).to_string_lossy().into_owned();
        if let Some(token) = token {
            line.retain(|word| !word.starts_with("--server="));
            line.push(format!("--join={}", token.trim()));
        }
        if line.iter().any(|word| word.starts_with("--store=etcd")) {
            // These servers share their directory, as with the default one, which a test must leave alone.
            line.push(format!("--data-dir={}", self.data().join("shared").display()));
        }
        if let Some(index) = NODES.iter().position(|node| *node == name) {
            line.splice(..0, ["nsenter".to_owned(), format!("--net=/run/netns/mp{}n{index}", self.number)]);
        }
        let process = Process::start(Path::new(&line[0]), &line[1..], self.data().join(format!("{name}.log")));
        self.upgraded.insert(name.to_owned(), process);
        if let Some(address) = line.iter().find_map(|word| word.strip_prefix("--listen=")) {
            self.old(&["--server", &format!("http://{address}"), "get", "secrets"]);
        }
        self.check(name);
    }

    /// The start time of a pod's process, and its files with their inodes and times. So a volume that was empty for a
    /// moment shows too.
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
        let token = until("a token", || self.today(&["token", "create"]));
        self.upgrade(node, Some(&token));
    }

    /// Upgrades everything but the first API server. `stores`: the directories that the plain text has to leave.
    fn upgrade_the_rest(&mut self, stores: &[String]) {
        self.upgrade(NODES[0], None);
        SERVERS[1..].iter().for_each(|server| self.upgrade(server, None));
        self.join(NODES[0]);
        let data = self.data();
        assert!(stores.iter().all(|dir| !planted::search(&data.join(dir)).is_empty()));
        self.today(&ROTATE).expect("the rotation");
        self.check("the rotation");
        for place in stores.iter().chain(&SERVERS.map(|server| format!("{server}.log"))) {
            assert_eq!(planted::search(&data.join(place)), NOWHERE);
        }
        self.join(NODES[1]);
        let scheduler = self.daemons.keys().find(|name| name.starts_with("scheduler")).expect("a scheduler").clone();
        self.upgrade(&scheduler, None);
    }
}

impl Drop for OldCluster {
    fn drop(&mut self) {
        for (name, process) in std::mem::take(&mut self.upgraded) {
            // The output of a test is shown only if it fails.
            eprintln!("--- {name}\n{}", process.said());
        }
        let down = self.today(&["down", &self.number]);
        assert!(down.is_ok() || std::thread::panicking(), "{down:?}");
    }
}

/// Ends a daemon that is no child of the test.
fn terminate(pid: &str) {
    run(Command::new("kill").args(["-TERM", pid])).expect("kill");
    until("the end of the old daemon", || match fs::read_to_string(format!("/proc/{pid}/status")) {
        Ok(status) if !(status.contains("(zombie)") && status.contains("Threads:\t1\n")) => Err(status),
        _ => Ok(()),
    });
}

#[test]
#[ignore = "needs the programs of version 0.1.0: cargo xtask upgrade-test"]
fn a_rolling_upgrade_restarts_no_container_and_empties_no_volume() {
    let embedded = SERVERS.map(|server| format!("store-{server}")).to_vec();
    for (store, dirs) in [("embedded", embedded), ("etcd", vec!["etcd/member/snap".to_owned()])] {
        let mut cluster = OldCluster::start(store);
        cluster.check("the start");
        cluster.upgrade(SERVERS[0], None);
        let said = cluster.today(&ROTATE).expect_err("two old servers run");
        assert!(said.contains("is of version 0.1.0"), "{store}: {said}");
        cluster.upgrade_the_rest(&dirs);
    }
}
