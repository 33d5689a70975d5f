//! `cargo xtask compose up|down|test|chaos`: runs the cluster of `deploy/compose.yaml` in containers. A second Compose
//! file selects the datastore.

mod build;
pub mod chaos;
mod credentials;
mod registry;

use crate::docker::Daemon;
use crate::{images, run, setup};
use build::{IMAGES, build_images, fill_volume, image_name};
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

/// The project name, which Compose uses as a prefix for the names of volumes and networks. `deploy/compose.yaml` names
/// the containers itself, because different versions of Compose generate different container names.
const PROJECT: &str = "minipod";
const NODES: &[&str] = &["node-1", "node-2", "node-3", "node-4", "node-5"];
const SERVERS: [&str; 3] = ["api-1", "api-2", "api-3"];
/// Prefix of the pods' cgroups, as in `deploy/compose.yaml`. With cgroup v1 they are at the top of the host's
/// hierarchies, so they can outlive the node's container.
const CGROUPS: &str = "minipod-compose-";
/// Part of the command line of a supervisor, the process that manages one pod's containers. It does not match a
/// pre-started supervisor, which has no pod yet and runs with `--spare`.
const SUPERVISOR: &str = "minipod-podshim --dir";
const START_TIMEOUT: Duration = Duration::from_secs(90);

/// The cluster's datastore.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Store {
    /// The datastore embedded in the API servers.
    Embedded,
    /// A separate etcd.
    Etcd,
}

impl Store {
    /// Reads the flags after `compose up` or `compose test`.
    ///
    /// # Errors
    /// When a flag is unknown.
    pub fn of(flags: &[&str]) -> Result<Self, String> {
        match flags {
            [] | ["--store", "embedded"] | ["--store=embedded"] => Ok(Self::Embedded),
            ["--store", "etcd"] | ["--store=etcd"] => Ok(Self::Etcd),
            other => Err(format!("compose: {}: want --store embedded or --store etcd, or nothing", other.join(" "))),
        }
    }

    fn file(self) -> &'static str {
        match self {
            Self::Embedded => "compose.embedded.yaml",
            Self::Etcd => "compose.etcd.yaml",
        }
    }
}

/// Runs one of the verbs `up`, `down` and `test`.
///
/// # Errors
/// When docker is missing or a step fails.
pub fn run(verb: &str, store: Store) -> Result<(), String> {
    install()?;
    match verb {
        "up" => {
            let daemon = Daemon::ensure()?;
            let cluster =
                Cluster { store, ports: ["7650", "7651", "7652"].map(str::to_owned), registry_port: "7653".to_owned() };
            let started = cluster.up();
            daemon.keep();
            started?;
            credentials::add_context(&cluster.servers())?;
            cluster.print_hints();
            Ok(())
        }
        "down" => {
            let _daemon = Daemon::ensure()?;
            down()?;
            credentials::remove_context();
            let names: Vec<String> = IMAGES.iter().map(|image| image_name(image)).collect();
            eprintln!("the images stay for the next start; to remove them: docker image rm {}", names.join(" "));
            Ok(())
        }
        _ => {
            let _daemon = Daemon::ensure_local()?;
            test(store)
        }
    }
}

/// Installs Docker and Compose, if they are missing.
///
/// # Errors
/// When no package archive can be reached.
pub fn install() -> Result<(), String> {
    setup::install(setup::BASE)?;
    setup::install(setup::DOCKER)?;
    if has_plugin() { Ok(()) } else { setup::install(setup::COMPOSE) }
}

/// A cluster that is running or is about to start.
struct Cluster {
    store: Store,
    /// The API servers' ports on this machine.
    ports: [String; 3],
    /// The registry's port on this machine.
    registry_port: String,
}

impl Cluster {
    fn on_free_ports(store: Store) -> Result<Cluster, String> {
        let [a, b, c, registry_port] = free_ports()?;
        Ok(Cluster { store, ports: [a, b, c], registry_port })
    }

    fn up(&self) -> Result<(), String> {
        run::step("build the binaries");
        // minipod-store generates the certificates.
        crate::programs::build_binaries(&[crate::programs::OF_CLUSTER, &["minipod-store"]].concat())?;
        images::build_base()?;
        build_images()?;
        credentials::make_certificates(&SERVERS)?;
        run::step(&format!("start the cluster, store: {:?}", self.store));

        // The old join tokens may have gone with the datastore's volumes, and no container has them any more.
        if run::output(Command::new("docker").args(["container", "inspect", &container(SERVERS[0])])).is_err() {
            credentials::forget_tokens()?;
        }

        // Compose creates the volumes with the first container.
        run::command(self.compose().args(["up", "--no-start", "registry"]))?;
        fill_volume("certs", &credentials::dir())?;
        registry::fill_volumes()?;
        run::command(self.compose().args(["up", "-d", "registry"]).args(SERVERS))?;
        wait("the administrator's login", || credentials::copy_admin(&container(SERVERS[0])))?;
        wait("join tokens", || credentials::make_tokens(|args| self.minictl(args)))?;
        run::command(self.compose().args(["up", "-d"]))?;
        for image in ["busybox", "toolbox"] {
            wait("the registry to take an image", || registry::push(&self.registry_port, image))?;
        }

        wait("all nodes to be ready", || {
            let nodes = self.minictl(&["get", "nodes"])?;
            let ready = nodes.lines().filter(|line| line.split_whitespace().nth(1) == Some("Ready")).count();
            if ready == NODES.len() { Ok(()) } else { Err(format!("{ready} nodes are ready:\n{nodes}")) }
        })
    }

    fn print_hints(&self) {
        eprintln!("the cluster is up; try:\n  export MINIPOD_SERVER={}", self.servers());
        eprintln!("  export PATH=$PATH:{}", run::bin_dir().display());
        eprintln!("  minictl get nodes\n  minictl apply -f deploy/examples/helloworld.yaml");
        let api = container("api-1");
        eprintln!("break it and watch it heal:\n  docker kill {api}; minictl get pods -o wide\n  docker start {api}");
        eprintln!("and when you are done: cargo xtask compose down");
    }

    /// The API servers' addresses, for minictl.
    fn servers(&self) -> String {
        self.ports.iter().map(|port| format!("https://127.0.0.1:{port}")).collect::<Vec<_>>().join(",")
    }

    fn minictl(&self, args: &[&str]) -> Result<String, String> {
        minictl(&self.servers(), args)
    }

    fn compose(&self) -> Command {
        let mut command = compose(&[self.store.file()]);
        command.env("MINIPOD_PORT_REGISTRY", &self.registry_port);
        for (index, port) in self.ports.iter().enumerate() {
            command.env(format!("MINIPOD_PORT_{}", index + 1), port);
        }
        command
    }
}

/// Removes the cluster, whichever datastore it uses. Also removes the remains of a cluster that failed to start.
fn down() -> Result<(), String> {
    credentials::forget_tokens()?;
    let both = [Store::Embedded.file(), Store::Etcd.file()];
    let taken_down = run::command(compose(&both).args(["down", "--volumes", "--timeout", "20"]));
    let cleaned = remove_cgroups(Path::new("/sys/fs/cgroup"));
    taken_down.and(cleaned)
}

/// Starts a cluster and checks it with minictl from outside, as [`Cluster::check`] describes. Removes the cluster in
/// the end.
fn test(store: Store) -> Result<(), String> {
    let cluster = Cluster::on_free_ports(store)?;
    let outcome = cluster.up().and_then(|()| cluster.check());

    // Losing a node takes half a minute, so the test does it only with the embedded datastore.
    let outcome = outcome.and_then(|()| if store == Store::Embedded { cluster.lose_node() } else { Ok(()) });
    if outcome.is_err() {
        // The containers' last log lines help to find the cause.
        let _ = run::command(cluster.compose().args(["logs", "--tail", "40"]));
    }

    let down = down();
    outcome.and(down)
}

impl Cluster {
    /// Runs helloworld and reads its logs, kills one of its containers, kills an API server, and deletes the pod. After
    /// each step, the right processes must be on the node.
    fn check(&self) -> Result<(), String> {
        let example = run::root().join("deploy/examples/helloworld.yaml");
        run::step("apply helloworld from outside the cluster");
        eprint!("{}", self.minictl(&["apply", "-f", &example.to_string_lossy()])?);
        let node = wait("helloworld to run on a node", || self.running())?;
        wait("the log container to print main's journal", || {
            let journal = self.minictl(&["logs", "helloworld", "-c", "log"])?;
            let works = journal.contains("hello from api") && journal.contains("3 * 3 = 9");
            if works { Ok(()) } else { Err(format!("the journal is:\n{journal}")) }
        })?;

        // Only a pulled image has its repository in its id.
        let image =
            self.minictl(&["get", "pod", "helloworld", "-o", "jsonpath={.status.containerStatuses[0].imageID}"])?;
        if !image.starts_with("minipod.local/") {
            return Err(format!("the node has not pulled its image from the registry: the image's id is {image}"));
        }
        run::step("check the invariants");
        self.check_invariants()?;

        run::step(&format!("look at the processes on {node}"));
        let before = processes(&node)?;
        for (what, pattern) in
            [("supervisor", SUPERVISOR), ("api", "httpd -f"), ("compute", "compute.sock"), ("main", "main: started")]
        {
            if !before.iter().any(|process| process.command.contains(pattern)) {
                return Err(format!("{node} runs no {what} ({pattern:?}) among:\n{}", format_processes(&before)));
            }
        }

        run::step("kill -9 main: only main starts again");
        let main = find(&before, "main: started")?;
        run::output(Command::new("kill").args(["-9", &main.pid]))?;
        let after = wait("main to start again", || {
            let now = processes(&node)?;
            let again = find(&now, "main: started")?.pid != main.pid;
            if again { Ok(now) } else { Err("main is still the one that was killed".to_owned()) }
        })?;
        for pattern in ["httpd -f", SUPERVISOR] {
            let old = find(&before, pattern)?;
            let new = find(&after, pattern)?;
            if old.pid != new.pid {
                return Err(format!("{pattern:?} was {} and is {}: it was restarted too", old.pid, new.pid));
            }
        }

        self.lose_apiserver(&node, &after)?;

        run::step("delete it: nothing of it stays on the node");
        self.minictl(&["delete", "pod", "helloworld"])?;
        wait("the pod's processes to be gone", || {
            let left = processes(&node)?;
            let left: Vec<Process> = left.into_iter().filter(|p| p.command.contains(SUPERVISOR)).collect();
            if left.is_empty() { Ok(()) } else { Err(format!("still there:\n{}", format_processes(&left))) }
        })
    }

    /// Kills an API server. The pod must keep running, and each other API server must reach the pod, even if the pod's
    /// node was connected to the killed server. Then the killed server starts again and must reach the pod too.
    fn lose_apiserver(&self, node: &str, before: &[Process]) -> Result<(), String> {
        let [victim, others @ ..] = SERVERS;
        run::step(&format!("kill {victim}: the others serve, the pod does not notice"));
        let container = container(victim);
        run::output(Command::new("docker").args(["kill", &container]))?;
        for (name, port) in others.iter().zip(&self.ports[1..]) {
            Self::reach(name, port)?;
        }

        let now = processes(node)?;
        for pattern in ["httpd -f", "main: started", SUPERVISOR] {
            let old = find(before, pattern)?;
            let new = find(&now, pattern)?;
            if old.pid != new.pid {
                return Err(format!("{pattern:?} was {} and is {}: it was restarted", old.pid, new.pid));
            }
        }

        run::output(Command::new("docker").args(["start", &container]))?;
        Self::reach(victim, &self.ports[0])
    }

    /// Starts a pod whose annotation lets it move off a lost node, and kills that node. The pod must become ready on
    /// another node, and when the killed node is back, nothing of the pod may remain there.
    fn lose_node(&self) -> Result<(), String> {
        run::step("kill a node: its pod moves");
        self.minictl(&["apply", "-f", &run::root().join("deploy/examples/move.yaml").to_string_lossy()])?;
        let ready = || self.minictl(&["wait", "pod/mover", "--for=condition=Ready", "--timeout=1m"]).map(drop);
        let node = || self.minictl(&["get", "pod", "mover", "-o", "jsonpath={.spec.nodeName}"]);
        let first = ready().and_then(|()| node())?;
        run::output(Command::new("docker").args(["kill", &container(first.trim())]))?;
        wait("the pod to move", || if node()? == first { Err(format!("it is on {first}")) } else { Ok(()) })?;
        ready()?;
        run::output(Command::new("docker").args(["start", &container(first.trim())]))?;
        self.minictl(&["wait", &format!("node/{}", first.trim()), "--for=condition=Ready", "--timeout=1m"])?;
        self.check_invariants()
    }

    /// Runs `minictl check`. All invariants must hold, and none may stay unchecked.
    fn check_invariants(&self) -> Result<(), String> {
        let report = self.minictl(&["check"])?;
        if report.contains("unchecked") {
            Err(format!("minictl check could not check everything:\n{report}"))
        } else {
            Ok(())
        }
    }

    /// Waits until an exec in the pod works through the named API server.
    fn reach(name: &str, port: &str) -> Result<(), String> {
        let server = format!("https://127.0.0.1:{port}");
        wait(&format!("a program in the pod to run by way of {name}"), || {
            let hostname = minictl(&server, &["exec", "helloworld", "-c", "main", "--", "hostname"])?;
            if hostname.trim() == "helloworld" { Ok(()) } else { Err(format!("it says {hostname:?}")) }
        })
    }

    /// The node of the pod helloworld. An error until all four of its containers are ready.
    fn running(&self) -> Result<String, String> {
        let table = self.minictl(&["get", "pod", "helloworld", "-o", "wide"])?;
        let row: Vec<&str> = table.lines().nth(1).unwrap_or_default().split_whitespace().collect();
        let node = NODES.iter().find(|node| row.contains(node));
        match node {
            Some(node) if row.contains(&"4/4") && row.contains(&"Running") => Ok((*node).to_owned()),
            _ => Err(format!("the pod is not running:\n{table}")),
        }
    }
}

struct Process {
    pid: String,
    command: String,
}

/// The processes in a node's container, with their process ids on this machine.
fn processes(node: &str) -> Result<Vec<Process>, String> {
    let table = run::output(Command::new("docker").args(["top", &container(node), "-eo", "pid,args"]))?;
    let process = |line: &str| {
        let (pid, command) = line.trim_start().split_once(' ')?;
        Some(Process { pid: pid.to_owned(), command: command.to_owned() })
    };
    Ok(table.lines().skip(1).filter_map(process).collect())
}

fn find<'a>(processes: &'a [Process], pattern: &str) -> Result<&'a Process, String> {
    let found = processes.iter().find(|process| process.command.contains(pattern));
    found.ok_or_else(|| format!("no process with {pattern:?} among:\n{}", format_processes(processes)))
}

fn format_processes(processes: &[Process]) -> String {
    processes.iter().map(|process| format!("  {} {}\n", process.pid, process.command)).collect()
}

fn minictl(servers: &str, args: &[&str]) -> Result<String, String> {
    let mut command = Command::new(run::bin_dir().join("minictl"));
    run::output(command.args(["--server", servers, "--kubeconfig"]).arg(credentials::admin()).args(args))
}

/// The name of a service's container, as in deploy/compose.yaml.
fn container(service: &str) -> String {
    format!("minipod-{service}")
}

/// Whether Compose is a plugin of docker, as in Docker's own packages. In Debian 12 it is a separate binary,
/// `docker-compose`.
fn has_plugin() -> bool {
    run::output(Command::new("docker").args(["compose", "version"])).is_ok()
}

fn compose(stores: &[&str]) -> Command {
    let mut command = if has_plugin() {
        let mut docker = Command::new("docker");
        docker.arg("compose");
        docker
    } else {
        Command::new("docker-compose")
    };
    for file in ["compose.yaml"].iter().chain(stores) {
        command.arg("--file").arg(run::root().join("deploy").join(file));
    }

    command.args(["--project-name", PROJECT]).env("MINIPOD_CERTS", credentials::dir());
    command
}

/// Repeats `attempt` until it succeeds. After [`START_TIMEOUT`] the error contains the last failure.
fn wait<T>(what: &str, mut attempt: impl FnMut() -> Result<T, String>) -> Result<T, String> {
    let start = Instant::now();
    loop {
        match attempt() {
            Ok(value) => return Ok(value),
            Err(last) if start.elapsed() > START_TIMEOUT => {
                return Err(format!("waited {} s for {what}: {last}", START_TIMEOUT.as_secs()));
            }
            Err(_) => std::thread::sleep(Duration::from_millis(300)),
        }
    }
}

/// Four different ports on which nothing listens. All four stay bound until the last port is found, because otherwise
/// the kernel could return the same port twice.
fn free_ports() -> Result<[String; 4], String> {
    let find = || std::net::TcpListener::bind("127.0.0.1:0").map_err(|e| format!("find a free port: {e}"));
    let held = [find()?, find()?, find()?, find()?];
    let port = |held: &std::net::TcpListener| held.local_addr().map(|address| address.port().to_string());
    let [a, b, c, d] = held.each_ref().map(|held| port(held).map_err(|e| format!("read a port: {e}")));
    Ok([a?, b?, c?, d?])
}

/// Removes the pods' empty cgroups from every hierarchy. Docker removes only those below a container's cgroup.
fn remove_cgroups(root: &Path) -> Result<(), String> {
    let mounted = fs::read_dir(root).map_err(|e| format!("read {}: {e}", root.display()))?;
    let hierarchies = mounted.flatten().map(|entry| entry.path()).chain([root.to_path_buf()]);
    for hierarchy in hierarchies.filter(|path| path.is_dir() && !path.is_symlink()) {
        for entry in fs::read_dir(&hierarchy).into_iter().flatten().flatten() {
            if entry.file_name().to_string_lossy().starts_with(CGROUPS) {
                remove_cgroup(&entry.path())?;
            }
        }
    }

    Ok(())
}

fn remove_cgroup(dir: &Path) -> Result<(), String> {
    for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
        if entry.path().is_dir() {
            remove_cgroup(&entry.path())?;
        }
    }
    match fs::remove_dir(dir) {
        Err(e) if e.kind() != std::io::ErrorKind::NotFound => Err(format!("remove cgroup {}: {e}", dir.display())),
        _ => Ok(()),
    }
}
