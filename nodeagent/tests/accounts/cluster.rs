//! A test cluster with a real API server and a real node agent. It runs in the test's network namespace, which is not
//! connected to the host, so both use their default ports and no packet leaves the test.

use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::time::{Duration, Instant};

use minipod_identity::credentials::Credentials;
use minipod_identity::kubeconfig::Kubeconfig;
use minipod_proto::v1::Pod;
use minipod_proto::v1::identities_client::IdentitiesClient;
use nix::sched::{CloneFlags, unshare};
use tonic::transport::Channel;

use crate::support::{Node, bin_dir, binary};

/// The API server's default address without TLS.
pub const PLAINTEXT_URL: &str = "http://127.0.0.1:7650";
/// A script that gives the node an address and a default route, on a veth pair with the ends `up0` and `wire`.
const UPLINK: &str = "ip link set lo up; ip link add up0 type veth peer name wire; ip link set wire up; \
    ip link set up0 up; ip address add 192.168.77.1/24 dev up0; ip route add default via 192.168.77.2";

/// A child process that is killed when this value is dropped.
pub struct Process(Child);

impl Process {
    pub fn start(program: &str, arguments: &[&str]) -> Process {
        let mut command = Command::new(binary(program));
        command.args(arguments).env_clear().env("RUST_LOG", "error").stdin(Stdio::null()).stdout(Stdio::null());
        Process(command.spawn().expect(program))
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

pub struct Cluster {
    pub node: Node,
    pub server: Option<Process>,
    /// An in-memory directory for the API servers' files.
    pub dir: tempfile::TempDir,
}

impl Cluster {
    /// A cluster whose API server runs on the node. The agent is not running yet.
    pub async fn new(flags: &[&str]) -> Cluster {
        let dir = tempfile::tempdir_in("/dev/shm").expect("a directory");
        let mut cluster = Cluster { node: Node::new().await, server: None, dir };
        cluster.ok(UPLINK);
        cluster.start_server(flags);
        cluster
    }

    pub fn start_server(&mut self, flags: &[&str]) {
        self.server = None;
        let data = format!("--data-dir={}/first", self.dir.path().display());
        self.server = Some(Process::start("minipod-apiserver", &[&["--store=embedded", &data], flags].concat()));
    }

    /// Moves the test and its node into a new network namespace. The API server stays behind, at 192.168.77.2.
    pub fn leave_server(&self) {
        self.ok("ip link delete up0");
        unshare(CloneFlags::CLONE_NEWNET).expect("a network namespace");
        let server = self.server.as_ref().expect("a server").0.id();
        let in_server_netns = format!("nsenter --net=/proc/{server}/ns/net");
        self.ok(&format!("{UPLINK}; ip link set wire netns {server}; {in_server_netns} ip link set wire up"));
        self.ok(&format!("{in_server_netns} ip address add 192.168.77.2/24 dev wire"));
    }

    /// Starts the agent with a join token, and waits for its node.
    pub fn join(&mut self) {
        let token = self.until("minictl token create");
        let (_, address) = token.rsplit_once('@').expect("a token names its server");
        self.node.server = Some(format!("https://{address}"));
        self.node.start(&[("MINIPOD_JOIN", &token)]);
        self.until("minictl get node node-a");
    }

    /// The administrator's kubeconfig.
    pub fn admin(&self) -> PathBuf {
        self.dir.path().join("first/pki/admin.conf")
    }

    /// Runs a script in the project's directory, as the administrator. Returns its output, or its errors if it fails.
    fn shell(&self, script: &str) -> Result<String, String> {
        let mut shell = Command::new("sh");
        shell.args(["-ec", script]).current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/..")).env_clear();
        shell.env("PATH", format!("{}:/usr/sbin:/usr/bin:/sbin:/bin", bin_dir().display()));
        let output = shell.env("HOME", self.dir.path()).env("MINIPOD_KUBECONFIG", self.admin()).output().expect("sh");
        let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).trim().to_owned();
        if output.status.success() { Ok(text(&output.stdout)) } else { Err(text(&output.stderr)) }
    }

    pub fn ok(&self, script: &str) -> String {
        self.shell(script).unwrap_or_else(|error| panic!("{script}: {error}"))
    }

    /// Checks that a script fails and that its error output contains `why`.
    pub fn refused(&self, script: &str, why: &str) {
        let stderr = self.shell(script).expect_err(script);
        assert!(stderr.contains(why), "{script}: {stderr}");
    }

    /// Retries a script until it succeeds.
    pub fn until(&self, script: &str) -> String {
        until(script, || self.shell(script))
    }

    /// Creates a pod, see [`manifest`], and waits until it runs.
    pub fn run(&self, name: &str, spec: &str, container: &str) -> Pod {
        self.ok(&format!("echo '{}' | minictl apply -f -", manifest(name, spec, container)));
        self.until(&format!("minictl exec {name} -- true"));
        self.pod(name)
    }

    pub fn pod(&self, name: &str) -> Pod {
        let objects = minipod_proto::manifest::parse(&self.ok(&format!("minictl get pod {name} -o yaml")));
        objects.expect("a manifest")[0].as_pod().expect("a pod").clone()
    }

    /// Runs the pod of `deploy/examples/service-account.yaml` as `name`, with `minictl` mounted into it. `spec` is YAML
    /// with additional fields of the pod's spec.
    pub fn run_client(&self, name: &str, spec: &str) {
        let minictl = binary("minictl");
        let example = include_str!("../../../deploy/examples/service-account.yaml");
        let volumes = format!("volumes: [{{name: bin, hostPath: {{path: {}}}}}]", minictl.display());
        let head = format!("name: {name}\nspec:\n  nodeName: node-a\n  {volumes}\n  {spec}");
        let mounts = "      volumeMounts: [{name: bin, mountPath: /bin/minictl, readOnly: true}]\n";
        let manifest = example.replace("name: reader\nspec:", &head) + mounts;
        std::fs::write(self.dir.path().join("client.yaml"), manifest).expect("a file");
        self.ok("minictl apply -f ~/client.yaml");
        self.until(&format!("minictl exec {name} -- test -s /tmp/kubeconfig"));
    }
}

/// The manifest of a pod that runs `sleep` on the test's node. `spec` and `container` are YAML with additional fields
/// of the pod's spec and of its container.
pub fn manifest(name: &str, spec: &str, container: &str) -> String {
    format!(
        "{{apiVersion: v1, kind: Pod, metadata: {{name: {name}}}, spec: {{nodeName: node-a, \
         terminationGracePeriodSeconds: 0, containers: [{{name: app, image: minipod.local/busybox, \
         imagePullPolicy: Never, command: [sleep, infinity], {container}}}], {spec}}}}}"
    )
}

/// A client of the gRPC service that issues and checks tokens. It authenticates with the credentials (`login`) in the
/// kubeconfig `file`.
pub fn identities(file: &Path) -> IdentitiesClient<Channel> {
    let auth = Kubeconfig::read(file).and_then(|read| read.login(None, file)).expect("a login");
    let credentials = Credentials::of(&auth).expect("credentials");
    IdentitiesClient::new(credentials.channel(&auth.server, |endpoint| endpoint).expect("a channel"))
}

/// Retries `attempt` until it succeeds.
pub fn until<T>(what: &str, attempt: impl Fn() -> Result<T, String>) -> T {
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        match attempt() {
            Ok(value) => return value,
            Err(last) => assert!(Instant::now() < deadline, "waited for {what}: {last}"),
        }
        std::thread::sleep(Duration::from_millis(50));
    }
}
