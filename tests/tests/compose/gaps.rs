//! Updates and restarts services with a volume, a slow start and no healthcheck, while clients keep connecting.

use std::collections::BTreeMap;
use std::io::{self, Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::{Arc, Mutex};
use std::thread::JoinHandle;
use std::time::Duration;

use minipod_proto::planned_gaps::STILL_SERVING;
use minipod_tests::cluster::Cluster;
use minipod_tests::{wait, web};

use crate::manual::shell::Shell;

const HOST: &str = "app.localhost";
const PUBLISHED_PORT: u16 = 8_080;
const INTERVAL: Duration = Duration::from_millis(20);

/// Version 1 of `app` ignores SIGTERM. Version 2 first calls its own name, and would never listen if that had to wait.
/// `client` begins to call it once `/tmp/go` exists.
fn project(version: u32) -> String {
    format!(
        r#"name: gaps
services:
  app:
    image: minipod.local/busybox
    command: [sh, -c, '[ {version} = 1 ] || trap exit TERM;
      [ {version} = 1 ] || timeout 20 wget -qO- http://app:81/ 2>&1 | grep -q refused || exit 1;
      sleep 3; echo {version} >/data/index.html; httpd -f -p 80 -h /data & wait']
    stop_grace_period: 1h
    volumes: [data:/data]
    ports: ["{PUBLISHED_PORT}:80"]
    x-minipod: {{host: {HOST}, port: 80}}
    deploy: {{update_config: {{monitor: 1s}}}}
  client:
    image: minipod.local/busybox
    command: [sh, -c, 'until [ -e /tmp/go ]; do sleep 0.1; done;
      while true; do wget -qO- http://app/ 2>&1; sleep 0.02; done']
    stop_grace_period: 1s
    deploy: {{update_config: {{monitor: 1s}}}}
volumes: {{data: {{}}}}
"#
    )
}

/// The body of a successful response on a new connection.
fn fetch(address: SocketAddr) -> io::Result<String> {
    let mut stream = TcpStream::connect(address)?;
    stream.set_read_timeout(Some(wait::WAIT_TIMEOUT))?;
    stream.write_all(format!("GET / HTTP/1.0\r\nHost: {HOST}\r\n\r\n").as_bytes())?;

    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    match response.split_once("\r\n\r\n") {
        Some((head, body)) if head.contains(" 200 ") => Ok(body.trim_end().to_owned()),
        _ => Err(io::Error::other(response)),
    }
}

/// A client outside the cluster. It stops when the last other reference to its outcomes is dropped.
struct Visitor {
    /// The number of requests for each body or error.
    outcomes: Arc<Mutex<BTreeMap<String, usize>>>,
    thread: JoinHandle<()>,
}

impl Visitor {
    fn start(address: SocketAddr) -> Visitor {
        wait::blocking(&format!("the app at {address}"), || fetch(address).map_err(|error| error.to_string()));

        let outcomes: Arc<Mutex<BTreeMap<String, usize>>> = Arc::default();
        let shared = Arc::downgrade(&outcomes);
        let thread = std::thread::spawn(move || {
            while let Some(outcomes) = shared.upgrade() {
                let outcome = fetch(address).unwrap_or_else(|error| error.to_string());
                *outcomes.lock().expect("no panic").entry(outcome).or_default() += 1;
                std::thread::sleep(INTERVAL);
            }
        });
        Visitor { outcomes, thread }
    }

    fn outcomes(&self) -> BTreeMap<String, usize> {
        self.outcomes.lock().expect("no panic").clone()
    }
}

fn outcomes_of_pod(shell: &Shell) -> BTreeMap<String, usize> {
    let mut outcomes = BTreeMap::new();
    for line in shell.output_of("minictl logs -n gaps deployment/client").lines() {
        *outcomes.entry(line.to_owned()).or_default() += 1;
    }
    outcomes
}

/// Waits for more responses of this version, and checks that no request has failed so far.
fn assert_served(client: &str, version: &str, outcomes: impl Fn() -> BTreeMap<String, usize>) {
    let before = outcomes().get(version).copied().unwrap_or(0);
    wait::blocking(&format!("version {version} for {client}"), || {
        let outcomes = outcomes();
        assert!(outcomes.keys().all(|outcome| outcome == "1" || outcome == "2"), "{client}: {outcomes:#?}");
        if outcomes.get(version).is_some_and(|count| *count > before) { Ok(()) } else { Err(format!("{outcomes:?}")) }
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn an_update_and_a_restart_of_a_service_with_a_volume_refuse_no_connection() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let compose = |command: &str| shell.output_of(&format!("MINIPOD_ENGINE=none minictl compose {command} 2>&1"));
    shell.save("compose.yaml", &project(1));
    compose("up");

    let node = web::node_ip(&cluster, 0);
    let published = Visitor::start((node, PUBLISHED_PORT).into());
    let gateway = Visitor::start((node, 80).into());
    shell.output_of("minictl exec -n gaps deployment/client -- touch /tmp/go");
    let assert_all_served = |version| {
        assert_served("the published port", version, || published.outcomes());
        assert_served("the gateway", version, || gateway.outcomes());
        assert_served("the cluster IP", version, || outcomes_of_pod(&shell));
    };
    assert_all_served("1");

    shell.save("compose.yaml", &project(2));
    std::thread::scope(|scope| {
        scope.spawn(|| compose("up"));

        let pods = "pods -n gaps -l compose.minipod.dev/service=app";
        wait::blocking("the old pod to serve after its stop signal", || {
            let status = shell.output_of(&format!("minictl get {pods} -o yaml"));
            if status.contains(STILL_SERVING) { Ok(()) } else { Err(status) }
        });
        assert_all_served("1");
        shell.output_of(&format!("minictl delete {pods} --grace-period=4 --wait=false"));
    });
    assert_all_served("2");

    compose("restart app");
    assert_all_served("2");

    for Visitor { outcomes, thread } in [published, gateway] {
        drop(outcomes);
        thread.join().expect("no panic");
    }
    cluster.local.stop().expect("taken down");
}

/// Three services in one pod. `proxy` passes each connection to `app`, and `db` has the volume.
fn shared_project(app_start: &str) -> String {
    format!(
        r#"name: shared
services:
  proxy:
    image: minipod.local/busybox
    command: [sh, -c, 'nc -ll -p 80 -e nc 127.0.0.1 81']
    ports: ["{PUBLISHED_PORT}:80"]
    stop_grace_period: 1s
    deploy: {{update_config: {{monitor: 1s}}}}
  app:
    image: minipod.local/busybox
    network_mode: service:proxy
    command: [sh, -c, 'trap exit TERM; {app_start} >/tmp/index.html; httpd -f -p 81 -h /tmp & wait']
    stop_grace_period: 1s
  db:
    image: minipod.local/busybox
    network_mode: service:proxy
    command: [sleep, '1000']
    stop_grace_period: 1s
    volumes: [data:/data]
volumes: {{data: {{}}}}
"#
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn a_change_to_one_service_of_a_shared_network_leaves_the_others_running() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let up = |app_start: &str| {
        shell.save("compose.yaml", &shared_project(app_start));
        shell.output_of("MINIPOD_ENGINE=none minictl compose up 2>&1 && echo is up || true")
    };
    let pod_and_restarts = || {
        let restarts = "{range .items[0].status.containerStatuses[?(@.name!=\"app\")]} {.restartCount}{end}";
        shell.output_of(&format!("minictl get pods -n shared -o 'jsonpath={{.items[*].metadata.uid}}{restarts}'"))
    };
    assert!(up("echo 1").contains("is up"));
    let before = pod_and_restarts();
    assert!(before.trim_end().ends_with(" 0 0"), "{before}");

    let address = (web::node_ip(&cluster, 0), PUBLISHED_PORT).into();
    let visitor = Visitor::start(address);
    let output = up("sleep 1; echo 2");
    assert!(output.contains("is up"), "{output}");
    assert_served("the published port", "2", || visitor.outcomes());
    let why = shell.output_of("minictl why deployment/proxy -n shared");
    assert!(why.contains("revision 2 replaces only container app"), "{why}");

    let Visitor { outcomes, thread } = visitor;
    drop(outcomes);
    thread.join().expect("no panic");

    // The failed service has no volume, so it returns although its pod has one.
    let output = up("echo broken >&2; exit 3; echo 3");
    assert!(output.contains("broken") && !output.contains("is up"), "{output}");
    let answer = wait::blocking("the old version", || fetch(address).map_err(|error| error.to_string()));
    assert_eq!(answer, "2");
    assert_eq!(pod_and_restarts(), before);
    cluster.local.stop().expect("taken down");
}

/// Three services in one pod. Only `follower` restarts with `app`.
fn project_with_mode(mode: &str) -> String {
    format!(
        r#"name: modes
x-common: &common
  image: minipod.local/busybox
  command: [sh, -c, 'trap exit TERM; echo started; sleep 1000 & wait']
services:
  follower:
    <<: *common
    network_mode: service:app
    depends_on: {{app: {{condition: service_started, restart: true}}}}
  app:
    <<: *common
    environment: {{MODE: {mode}}}
    deploy: {{update_config: {{monitor: 1s}}}}
  idle:
    <<: *common
    network_mode: service:app
"#
    )
}

#[tokio::test(flavor = "multi_thread")]
async fn up_restarts_dependents_in_a_shared_network_and_overrides_an_undo() {
    let cluster = Cluster::start(&[("a", "1Gi")]).await;
    let shell = Shell::new(&cluster);
    let compose = |words: &str| shell.run(&format!("MINIPOD_ENGINE=none minictl compose {words}"));
    let up = |mode: &str| {
        shell.save("compose.yaml", &project_with_mode(mode));
        compose("up").expect("up");
    };
    let mode = || compose("exec -T app sh -c 'echo $MODE'").unwrap_or_default();
    let restarts = |container: &str| {
        let count = format!("{{.items[0].status.containerStatuses[?(@.name==\"{container}\")].restartCount}}");
        shell.output_of(&format!("minictl get pods -n modes -o 'jsonpath={count}'")).trim().to_owned()
    };

    up("first");
    up("second");
    assert_eq!([restarts("follower"), restarts("idle")], ["1", "0"]);

    shell.output_of("minictl rollout undo deployment/app -n modes");
    wait::until_true("the first mode again", || mode() == "first\n").await;
    up("second");
    assert_eq!(mode(), "second\n");
    cluster.local.stop().expect("taken down");
}
