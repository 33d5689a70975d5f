//! Detects plaintext leaks. Pods ("talkers") and an external client ("visitor") keep sending a marker string over every
//! path between the nodes, and no packet capture may contain it. Most traffic is UDP, because a misrouted TCP
//! connection would never send its payload. Each `Site` is one machine's location on a simulated internet.

use std::fs::{self, File};
use std::io::Write as _;
use std::net::UdpSocket;
use std::sync::Arc;
use std::time::Duration;

use minipod_tests::capture::Capture;
use minipod_tests::web::client::Client;
use minipod_tests::world::internet::Site;
use minipod_tests::world::{WanCluster, pod_of, until};

use super::{MARKER, plain_packets};

/// The paths on which each node's talker sends.
const OF_PODS: [&str; 5] = ["pod", "machine", "service", "machine-service", "dns"];
/// The test's Services, with their names and node ports. The names are also their hosts at the gateway (the built-in
/// reverse proxy). The first routes to a pod on `Rented`, and the second to a host-network pod on `Cloud`.
pub const SERVICES: [(&str, u16); 2] = [(MARKER, 30_080), ("machine", 30_081)];
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

/// The script of a talker. Each stream restarts after two seconds, so there are both new and established connections.
const TALK: &str = r#"
talk() {
  while :; do
    while echo "$MARKER $1 $NODE"; do usleep 200000; done | timeout 2 /bin/nc -u $2 9000
    usleep 100000
  done 2>/dev/null
}
talk pod $POD & talk machine $MACHINE & talk service $SERVICE & talk machine-service $MACHINE_SERVICE &
while :; do
  timeout 1 nslookup -type=a $MARKER.default.svc.cluster.local >/dev/null 2>&1 && echo "$MARKER dns $NODE" >>/shared/heard
  usleep 500000
done"#;

/// The senders. The visitor stops when this value is dropped.
pub struct Talkers {
    _visitor: Arc<()>,
}

impl Talkers {
    /// Starts a talker on each node, including those that join later, and a visitor in the network of `Home`.
    pub fn start(world: &WanCluster) -> Talkers {
        let dir = world.shared_dir();
        fs::write(dir.join(MARKER), MARKER).expect("written");
        fs::write(dir.join("talk"), TALK).expect("written");
        let [service, machine_service] =
            SERVICES.map(|(name, _)| world.minictl(&format!("get service {name} -o jsonpath={{.spec.clusterIP}}")));
        let variables = [
            ("MARKER", MARKER.to_owned()),
            ("POD", world.pod(&pod_of(Site::Hub)).0),
            ("MACHINE", Site::Hub.public_address().to_string()),
            ("SERVICE", service),
            ("MACHINE_SERVICE", machine_service),
        ];
        let variables =
            variables.map(|(name, value)| format!("{{name: {name}, value: '{}'}}", value.trim())).join(", ");
        world.create(&format!(
            "{{apiVersion: apps/v1, kind: DaemonSet, metadata: {{name: talker}}, spec: {{
              selector: {{matchLabels: {{name: talker}}}}, template: {{metadata: {{labels: {{name: talker}}}}, spec: {{
                terminationGracePeriodSeconds: 0, volumes: [{{name: shared, hostPath: {{path: {}}}}}],
                containers: [{{name: main, image: minipod.local/toolbox, imagePullPolicy: Never,
                  command: [sh, /shared/talk], volumeMounts: [{{name: shared, mountPath: /shared}}],
                  env: [{{name: NODE, valueFrom: {{fieldRef: {{fieldPath: spec.nodeName}}}}}}, {variables}]}}]}}}}}}}}",
            dir.display()
        ));

        let running = Arc::new(());
        let is_wanted = Arc::downgrade(&running);
        let router = world.internet().router(Site::Home);
        let mut heard = File::options().append(true).create(true).open(dir.join("heard")).expect("the file");
        std::thread::spawn(move || {
            router.enter();
            while is_wanted.strong_count() > 0 {
                visit(&mut heard);
                std::thread::sleep(REQUEST_INTERVAL);
            }
        });
        Talkers { _visitor: running }
    }
}

/// Sends the marker to the node ports and to the gateway of `Home`. Failures are expected during disruptions.
fn visit(heard: &mut File) {
    let home = Site::Home.private_address();
    for (name, port) in SERVICES {
        let socket = UdpSocket::bind("0.0.0.0:0").expect("a socket");
        let _ = socket.send_to(format!("{MARKER} node-port {name}\n").as_bytes(), (home, port));
        let answer = Client::new(home).with_timeout(Duration::from_secs(1)).get(&host(name), &format!("/{MARKER}"));
        if answer.is_ok_and(|answer| answer.ends_with(MARKER)) {
            heard.write_all(format!("{MARKER} gateway {name}\n").as_bytes()).expect("written");
        }
    }
}

/// The host of a Service at the gateway.
pub fn host(service: &str) -> String {
    format!("{service}.test")
}

/// Waits until a new marker has arrived from each sender on each path.
pub fn until_all_arrive(world: &WanCluster) {
    let file = world.shared_dir().join("heard");
    let start = fs::read(&file).expect("the file").len();
    let of_pods = world.members.iter().flat_map(|site| OF_PODS.map(|traffic_path| (traffic_path, site.name())));
    let of_visitor = SERVICES.into_iter().flat_map(|(name, _)| [("node-port", name), ("gateway", name)]);
    let mut missing = Vec::from_iter(
        of_pods.chain(of_visitor).map(|(traffic_path, name)| format!("{MARKER} {traffic_path} {name}\n")),
    );
    until("the markers to arrive", || {
        let heard = fs::read_to_string(&file).map_err(|error| error.to_string())?;
        missing.retain(|line| !heard[start..].contains(line));
        if missing.is_empty() { Ok(()) } else { Err(format!("missing: {missing:?}")) }
    });
}

/// Runs `event` as a subtest. Afterwards all markers must arrive again, and the internet must have seen none.
pub fn assert_encrypted_during(world: &mut WanCluster, name: &str, event: impl FnOnce(&mut WanCluster)) {
    let backbone = world.internet().backbone();
    world.part(&format!("no plain text during {name}"), |world| {
        let capture = Capture::during(&backbone, "", || {
            world.part(name, |world| {
                event(world);
                until_all_arrive(world);
            });
        });
        capture.assert_hides(MARKER, &plain_packets(&world.cluster));
    });
}

/// The capture must see a marker that a machine sends unencrypted, over both IPv4 and IPv6, and also one that the
/// internet drops.
pub fn the_capture_sees_plain_text(world: &mut WanCluster) {
    let internet = world.internet();
    let controls = [(Site::Mobile, "192.168.0.1", "control-of-ipv4"), (Site::Six, "2001:db8:5::1", "control-of-ipv6")];
    let capture = Capture::during(&internet.backbone(), "", || {
        for (site, address, text) in controls {
            internet.machine(site).run(&format!("echo {text} | nc.openbsd -u -w 1 {address} 9000"));
        }
    });
    for (_, _, text) in controls {
        assert!(capture.has(text), "the capture misses {text}");
    }
}
