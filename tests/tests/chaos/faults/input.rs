//! Chaos faults in which API clients send too much or read too little.

use std::io::{ErrorKind, Read as _, Write as _};
use std::net::TcpStream;

use minipod_client::{ClientError, Query};
use minipod_proto::v1::ConfigMap;
use minipod_tests::cluster::text;
use minipod_tests::target::Target;
use minipod_tests::{wait, wire};

use super::disks::ballast;
use crate::pods::Template;
use crate::run::Run;

const CONNECTIONS: usize = 10_000;
const SLOW_READERS: usize = 30;
/// The first bytes of every HTTP/2 connection (RFC 9113, section 3.4).
const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// minictl refuses bad manifests and says why. The API server refuses what a client sends without these checks.
pub async fn bad_manifests(run: &mut Run) {
    let level = |level: usize| format!("a{level}: &a{level} [{}]\n", vec![format!("*a{}", level - 1); 9].join(", "));
    let bomb = format!("a0: &a0 [x]\n{}apiVersion: v1\nkind: Pod\n", (1..20).map(level).collect::<String>());
    let large = Template { annotations: format!("text: {}", "x".repeat(10 << 20)), ..Template::new("large") };
    let file = run.slot().data().join("bad.yaml");
    for (manifest, word) in [
        ("apiVersion: v1\nkind: Pod\n  metadata: [}".to_owned(), "line"),
        (large.manifest(), "MiB"),
        ("[".repeat(100_000), "deep"),
        (bomb, "alias"),
    ] {
        std::fs::write(&file, manifest).expect("written");
        let done = run.cluster.minictl(&["apply", "-f", &file.to_string_lossy()]);
        assert!(!done.status.success() && text(&done.stderr).contains(word), "want {word:?}: {}", text(&done.stderr));
    }

    let mut large = ballast(run, "large");
    large.data.insert("more".to_owned(), "x".repeat(10 << 20));
    let refused = run.client().create(large).await.map(drop);
    assert!(matches!(refused, Err(ClientError::TooLarge { .. } | ClientError::Invalid { .. })), "{refused:?}");
    let target = Target::read(&run.cluster.local.admin_kubeconfig()).expect("a login");
    // In protobuf, each byte 0x7b opens a group within the one before.
    let noise = std::iter::repeat_with(|| run.rng.u8(..)).take(100_000).collect();
    let nested = vec![0x7b; 1 << 20];
    for request in [noise, nested] {
        let channel = target.channel(|endpoint| endpoint).expect("a channel");
        let answer = wire::unary::<wire::Unread>(channel, "/minipod.v1.Objects/Create", request.into()).await;
        assert!(answer.as_ref().is_err_and(|status| status.message().contains("decode")), "{answer:?}");
    }
    let node = run.any_node();
    run.until_served(&node).await;
}

/// An API server still serves a new client despite many silent connections and watchers that never read. It eventually
/// closes those connections.
pub async fn many_connections(run: &mut Run) {
    minipod_component_base::open_file_limit::raise_open_files();
    // The kubeconfig file points to the first server.
    let target = Target::read(&run.cluster.local.admin_kubeconfig()).expect("a login");
    let address = run.client_of(&run.servers[0]).servers().trim_start_matches("https://").to_owned();

    let mut unread = Vec::new();
    for _ in 0..SLOW_READERS {
        let client = target.client().expect("a client");
        unread.push((client.watch::<ConfigMap>(&Query::all(), 0).await.expect("a watch"), client));
    }
    run.journal.note(format_args!("STRIKE {SLOW_READERS} slow readers and {CONNECTIONS} connections"));
    let open = |_| {
        let mut stream = TcpStream::connect(&address).expect("a connection: is `ulimit -Hn` above 11000?");
        if run.rng.bool() {
            stream.write_all(PREFACE).expect("written");
        }
        stream.set_nonblocking(true).expect("set");
        stream
    };
    let mut idle: Vec<TcpStream> = (0..CONNECTIONS).map(open).collect();

    let newcomer = target.client().expect("a client");
    let map = ballast(run, "ballast");
    wait::until("a new client to be served", || newcomer.create(map.clone())).await;
    for round in 0..20 {
        let patch = format!(r#"{{"data":{{"round":"{round}"}}}}"#);
        wait::until("a write", || newcomer.patch::<ConfigMap>("default", "ballast", &patch)).await;
    }
    let node = run.any_node();
    run.until_served(&node).await;

    let is_open = |mut stream: &TcpStream| match stream.read(&mut [0; 1024]) {
        Ok(count) => count > 0,
        Err(error) => error.kind() == ErrorKind::WouldBlock,
    };
    let deadline = tokio::time::Instant::now() + wait::WAIT_TIMEOUT;
    while !idle.is_empty() {
        assert!(tokio::time::Instant::now() < deadline, "B: {} idle connections stay open", idle.len());
        tokio::time::sleep(std::time::Duration::from_secs(1)).await;
        idle.retain(is_open);
    }
    run.journal.note("the server has closed all idle connections");
}
