//! Tests of the whole DNS server. All upstream nameservers are mocks on loopback.

use std::{collections::BTreeSet, net::SocketAddr, path::Path, time::Duration};

use hickory_proto::{
    op::{Edns, Message, OpCode, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType},
};
use minipod_proto::v1::{
    NetworkRules, ObjectMeta, ServiceRoute,
    service_route::{Endpoint, Port, ShortNames},
};
use prost::Message as _;
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    sync::oneshot,
};

use crate::{ClientDirectory, Nameservers, Server, Settings, Sockets, forward, zone};

/// The kernel picks a free TCP port, but another process may be using the same UDP port.
fn sockets() -> Sockets {
    (0..100).find_map(|_| Sockets::bind(([127, 0, 0, 1], 0).into()).ok()).expect("a free port")
}

fn start(file: &Path, upstream: Vec<SocketAddr>, end: impl Future<Output = ()> + Send + 'static) -> SocketAddr {
    start_with(file, Some(Box::new(move || upstream.clone())), end)
}

fn start_with(
    file: &Path,
    upstream: Option<Nameservers>,
    end: impl Future<Output = ()> + Send + 'static,
) -> SocketAddr {
    let sockets = sockets();
    let address = sockets.udp.local_addr().expect("an address");
    let clients = ClientDirectory::new(file.with_extension("clients"));
    let settings = Settings { services: file.to_owned(), clients, upstream };
    tokio::spawn(Server::new(settings, sockets).expect("a server").run(end));
    address
}

/// The response of the mock upstream nameserver, selected by the first label of the name.
fn upstream_response(question: &[u8], is_tcp: bool) -> Vec<u8> {
    let request = Message::from_vec(question).expect("a query");
    let name = request.queries[0].name.clone();
    let mut answer = Message::response(request.metadata.id, OpCode::Query);
    answer.queries = request.queries;
    let (count, is_truncated, code) = match (name.to_ascii().split('.').next().unwrap_or_default(), is_tcp) {
        ("large" | "neverwhole", false) => (0, true, ResponseCode::NoError),
        ("large", true) => (60, false, ResponseCode::NoError),
        ("partly", _) => (20, true, ResponseCode::NoError),
        ("broken" | "neverwhole", _) => (0, false, ResponseCode::ServFail),
        ("missing", _) => (0, false, ResponseCode::NXDomain),
        _ => (1, false, ResponseCode::NoError),
    };

    answer.metadata.truncation = is_truncated;
    answer.metadata.response_code = code;
    let address = |last| RData::A(std::net::Ipv4Addr::new(192, 0, 2, last).into());
    answer.answers = (1..=count).map(|last| Record::from_rdata(name.clone(), 60, address(last))).collect();
    if code == ResponseCode::NXDomain {
        let (_, soa) = zone::authority("").expect("a record");
        answer.authorities.push(Record::from_rdata(Name::from_ascii("test.").expect("a name"), 60, soa));
    }

    answer.to_vec().expect("encoded")
}

fn start_upstream() -> SocketAddr {
    let Sockets { udp, tcp } = sockets();
    let address = udp.local_addr().expect("an address");
    udp.set_nonblocking(true).and(tcp.set_nonblocking(true)).expect("nonblocking");
    let udp = UdpSocket::from_std(udp).expect("a socket");
    let tcp = TcpListener::from_std(tcp).expect("a socket");
    tokio::spawn(async move {
        loop {
            let (question, client) = receive(&udp).await;
            udp.send_to(&upstream_response(&question, false), client).await.expect("sent");
        }
    });
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = tcp.accept().await {
            let question = forward::receive(&mut stream).await.expect("a query");
            forward::send(&mut stream, &upstream_response(&question, true)).await.expect("sent");
        }
    });
    address
}

async fn receive(socket: &UdpSocket) -> (Vec<u8>, SocketAddr) {
    let mut bytes = Vec::with_capacity(1 << 16);
    let (_, sender) = socket.recv_buf_from(&mut bytes).await.expect("a datagram");
    (bytes, sender)
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Transport {
    Udp,
    Edns,
    Tcp,
}

fn question(name: &str, kind: RecordType, transport: Transport) -> Message {
    let mut question = Message::query();
    question.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
    if transport == Transport::Edns {
        question.edns.insert(Edns::new()).set_max_payload(1_232);
    }
    question
}

async fn exchange(server: SocketAddr, question: &Message, transport: Transport) -> Message {
    let bytes = question.to_vec().expect("encoded");
    let answer = async {
        if transport == Transport::Tcp {
            let mut stream = TcpStream::connect(server).await.expect("connected");
            forward::send(&mut stream, &bytes).await.expect("sent");
            return forward::receive(&mut stream).await.expect("an answer");
        }

        let socket = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
        socket.send_to(&bytes, server).await.expect("sent");
        let (answer, _) = receive(&socket).await;
        assert!(answer.len() <= question.max_payload().into(), "{} bytes", answer.len());
        answer
    };
    let answer = tokio::time::timeout(Duration::from_secs(30), answer).await.expect("an answer in time");
    Message::from_vec(&answer).expect("a message")
}

/// Summarises the response: its code, its records, the zone of an SOA record, and whether it is truncated.
async fn ask(server: SocketAddr, name: &str, kind: RecordType, transport: Transport) -> String {
    let answer = exchange(server, &question(name, kind, transport), transport).await;
    let mut words = vec![format!("{:?}", answer.metadata.response_code)];
    let (aliases, others): (Vec<_>, Vec<_>) =
        answer.answers.iter().partition(|record| record.record_type() == RecordType::CNAME);
    words.extend(aliases.iter().map(|record| record.data.to_string()));
    words.extend(others.iter().map(|record| record.data.to_string()).collect::<BTreeSet<_>>());
    words.extend(answer.authorities.iter().map(|record| format!("{} of {}", record.record_type(), record.name)));
    words.extend(answer.metadata.truncation.then(|| "cut".into()));
    words.join(" ")
}

fn write_services(file: &Path) {
    let endpoint = |number: u8| Endpoint {
        ip: format!("10.42.0.{number}"),
        hostname: format!("db-{number}"),
        ports: vec![8],
        ..Default::default()
    };
    let service = |name: &str, ip: &str, endpoints: u8| ServiceRoute {
        key: format!("n/{name}"),
        cluster_ip: ip.into(),
        ports: vec![Port { name: "http".into(), protocol: "TCP".into(), port: 80, ..Port::default() }],
        endpoints: (1..=endpoints).map(endpoint).collect(),
        ..ServiceRoute::default()
    };
    let alias = |name: &str, target: &str| ServiceRoute { external_name: target.into(), ..service(name, "", 0) };
    let mut services = vec![
        service("web", "10.43.0.9", 1),
        service("db", "None", 2),
        service("my-db", "None", 1),
        service("many", "None", 99),
        service("empty", "None", 0),
        alias("alias", "web.n.svc.cluster.local"),
        alias("twice", "small.n.svc.cluster.local."),
        alias("circle", "circle.n.svc.cluster.local"),
        alias("dangling", "no.n.svc.cluster.local"),
        alias("address", "192.0.2.7"),
    ];
    for name in ["small", "large", "partly", "neverwhole", "broken", "missing"] {
        services.push(alias(name, &format!("{name}.test")));
    }

    let rules = NetworkRules { services, is_complete: true, ..NetworkRules::default() };
    std::fs::write(file, rules.encode_to_vec()).expect("written");
}

fn start_with_services(dir: &Path) -> SocketAddr {
    write_services(&dir.join("services"));
    start(&dir.join("services"), vec![start_upstream()], std::future::pending())
}

#[tokio::test]
async fn names_get_their_records() {
    use RecordType::{A, AAAA, ANY, CNAME, PTR, SOA, SRV};
    const NO_DATA: &str = "NoError SOA of cluster.local.";
    const NO_NAME: &str = "NXDomain SOA of cluster.local.";
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("services");
    let server = start(&file, vec![start_upstream()], std::future::pending());
    assert_eq!(ask(server, "web.n.svc.cluster.local", A, Transport::Udp).await, "ServFail");

    write_services(&file);
    for (name, kind, want) in [
        ("WEB.n.svc.cluster.local", A, "NoError 10.43.0.9"),
        ("web.n.svc.cluster.local", ANY, "NoError 0 100 80 web.n.svc.cluster.local. 10.43.0.9"),
        ("db.n.svc.cluster.local", A, "NoError 10.42.0.1 10.42.0.2"),
        ("My_db.n.svc.cluster.local", A, "NoError 10.42.0.1"),
        ("db-2.db.n.svc.cluster.local", A, "NoError 10.42.0.2"),
        ("10-42-0-1.web.n.svc.cluster.local", A, "NoError 10.42.0.1"),
        ("db-1.web.n.svc.cluster.local", A, "NoError 10.42.0.1"),
        ("10-42-0-2.web.n.svc.cluster.local", A, NO_NAME),
        ("_http._tcp.web.n.svc.cluster.local", SRV, "NoError 0 100 80 web.n.svc.cluster.local."),
        ("10-1-2-3.n.pod.cluster.local", A, "NoError 10.1.2.3"),
        ("9.0.43.10.in-addr.arpa", PTR, "NoError web.n.svc.cluster.local."),
        ("cluster.local", SOA, "NoError ns.dns.cluster.local. hostmaster.cluster.local. 1 7200 1800 86400 5"),
        // Names that exist, without records of the type.
        ("web.n.svc.cluster.local", AAAA, NO_DATA),
        ("_tcp.web.n.svc.cluster.local", A, NO_DATA),
        ("n.svc.cluster.local", A, NO_DATA),
        ("svc.cluster.local", A, NO_DATA),
        ("n.pod.cluster.local", A, NO_DATA),
        ("pod.cluster.local", A, NO_DATA),
        ("cluster.local", A, NO_DATA),
        ("9.0.43.10.in-addr.arpa", A, "NoError SOA of in-addr.arpa."),
        // Names that do not exist. Clients continue with their search domains only after these.
        ("web.other.svc.cluster.local", A, NO_NAME),
        ("other.svc.cluster.local", A, NO_NAME),
        ("example.com.n.svc.cluster.local", A, NO_NAME),
        ("_udp.web.n.svc.cluster.local", A, NO_NAME),
        ("empty.n.svc.cluster.local", A, NO_NAME),
        ("web.n.pod.cluster.local", A, NO_NAME),
        ("n.cluster.local", A, NO_NAME),
        // External names.
        ("alias.n.svc.cluster.local", A, "NoError web.n.svc.cluster.local. 10.43.0.9"),
        ("alias.n.svc.cluster.local", AAAA, "NoError web.n.svc.cluster.local. SOA of cluster.local."),
        ("broken.n.svc.cluster.local", CNAME, "NoError broken.test."),
        ("twice.n.svc.cluster.local", A, "NoError small.n.svc.cluster.local. small.test. 192.0.2.1"),
        ("address.n.svc.cluster.local", A, "NoError 192.0.2.7"),
        ("dangling.n.svc.cluster.local", A, "NXDomain no.n.svc.cluster.local. SOA of cluster.local."),
        ("missing.n.svc.cluster.local", A, "NXDomain missing.test. SOA of test."),
        ("circle.n.svc.cluster.local", A, "ServFail"),
        ("broken.n.svc.cluster.local", A, "ServFail"),
        ("neverwhole.n.svc.cluster.local", A, "ServFail"),
        // Names that are resolved upstream.
        ("1.2.0.192.in-addr.arpa", PTR, "NoError 192.0.2.1"),
        ("notcluster.local", A, "NoError 192.0.2.1"),
        ("broken.test", A, "ServFail"),
    ] {
        for transport in [Transport::Udp, Transport::Edns, Transport::Tcp] {
            assert_eq!(ask(server, name, kind, transport).await, want, "{name} {kind} {transport:?}");
        }
    }
}

#[tokio::test]
async fn a_truncated_response_has_the_records_that_fit() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = start_with_services(dir.path());

    // The encoder needs space for a whole name before it compresses it, so the last address may be left out.
    for (name, transport, addresses, is_truncated) in [
        ("many.n.svc.cluster.local", Transport::Udp, 28..=29, true),
        ("many.n.svc.cluster.local", Transport::Edns, 72..=73, true),
        ("many.n.svc.cluster.local", Transport::Tcp, 99..=99, false),
        ("large.test", Transport::Udp, 29..=30, true),
        ("large.test", Transport::Edns, 60..=60, false),
        ("large.test", Transport::Tcp, 60..=60, false),
        ("partly.test", Transport::Udp, 20..=20, true),
        ("large.n.svc.cluster.local", Transport::Udp, 26..=27, true),
        ("large.n.svc.cluster.local", Transport::Edns, 60..=60, false),
        ("large.n.svc.cluster.local", Transport::Tcp, 60..=60, false),
        ("partly.n.svc.cluster.local", Transport::Udp, 20..=20, true),
    ] {
        let answer = exchange(server, &question(name, RecordType::A, transport), transport).await;
        let count = answer.answers.iter().filter(|record| record.record_type() == RecordType::A).count();
        assert!(addresses.contains(&count), "{name} {transport:?}: {count}");
        assert_eq!(answer.metadata.truncation, is_truncated, "{name} {transport:?}");
    }
}

#[tokio::test]
async fn the_endpoint_order_varies_between_responses() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = start_with_services(dir.path());
    for kind in [RecordType::A, RecordType::SRV] {
        let mut firsts = BTreeSet::new();
        for _ in 0..64 {
            let answer =
                exchange(server, &question("db.n.svc.cluster.local", kind, Transport::Udp), Transport::Udp).await;
            firsts.insert(answer.answers[0].data.to_string());
        }
        assert_eq!(firsts.len(), 2, "{firsts:?}");
    }
}

#[tokio::test]
async fn the_response_format_matches_the_query() {
    let dir = tempfile::tempdir().expect("a directory");
    let server = start_with_services(dir.path());
    for name in ["web.n.svc.cluster.local", "no.n.svc.cluster.local", "many.n.svc.cluster.local"] {
        for transport in [Transport::Udp, Transport::Edns] {
            let answer = exchange(server, &question(name, RecordType::A, transport), transport).await;
            assert_eq!(answer.edns.is_some(), transport == Transport::Edns, "{name}");
            assert!(answer.metadata.authoritative, "{name}");
        }
    }

    let usual = question("web.n.svc.cluster.local", RecordType::A, Transport::Edns);
    let [mut newer, mut notify, mut double] = [usual.clone(), usual.clone(), usual.clone()];
    newer.edns.as_mut().expect("EDNS").set_version(1);
    notify.metadata.op_code = OpCode::Notify;
    double.queries.extend(usual.queries);
    for (odd, code) in [(newer, ResponseCode::BADVERS), (notify, ResponseCode::NotImp), (double, ResponseCode::FormErr)]
    {
        // BADVERS has the same number as another code.
        assert_eq!(u16::from(exchange(server, &odd, Transport::Edns).await.metadata.response_code), u16::from(code));
    }
}

#[tokio::test]
async fn outside_names_do_not_exist_only_if_forwarding_is_off() {
    let without = start_with(Path::new("/nowhere"), None, std::future::pending());
    assert_eq!(ask(without, "a.test", RecordType::A, Transport::Udp).await, "NXDomain");

    // A machine's resolv.conf is empty while it waits for DHCP.
    let waiting = start(Path::new("/nowhere"), Vec::new(), std::future::pending());
    assert_eq!(ask(waiting, "a.test", RecordType::A, Transport::Udp).await, "ServFail");
}

#[tokio::test]
async fn an_unresponsive_nameserver_regains_priority_only_after_it_responds() {
    let first = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    let upstream = vec![first.local_addr().expect("an address"), start_upstream()];
    let server = start(Path::new("/nowhere"), upstream, std::future::pending());
    assert_eq!(ask(server, "a.test", RecordType::A, Transport::Udp).await, "NoError 192.0.2.1");

    receive(&first).await;
    // From now on the first nameserver responds to every query with NXDOMAIN.
    tokio::spawn(async move {
        loop {
            let (question, client) = receive(&first).await;
            let id = Message::from_vec(&question).expect("a query").metadata.id;
            let answer = Message::error_msg(id, OpCode::Query, ResponseCode::NXDomain);
            first.send_to(&answer.to_vec().expect("encoded"), client).await.expect("sent");
        }
    });
    assert_eq!(ask(server, "b.test", RecordType::A, Transport::Udp).await, "NoError 192.0.2.1", "from the second one");

    for number in 0..300 {
        if ask(server, &format!("c{number}.test"), RecordType::A, Transport::Udp).await == "NXDomain" {
            return;
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }

    panic!("the first nameserver does not get its place back");
}

#[tokio::test]
async fn a_draining_server_answers_accepted_queries() {
    let slow = UdpSocket::bind("127.0.0.1:0").await.expect("a socket");
    let (end, ended) = oneshot::channel::<()>();
    let (seen, has_seen) = oneshot::channel::<()>();
    let until = async move {
        let _ = ended.await;
        drop(seen);
    };
    let server = start(Path::new("/nowhere"), vec![slow.local_addr().expect("an address")], until);
    let answer_late = async {
        let (question, client) = receive(&slow).await;
        drop(end);
        let _ = has_seen.await;
        slow.send_to(&upstream_response(&question, false), client).await.expect("sent");
    };
    let (answer, ()) = tokio::join!(ask(server, "a.test", RecordType::A, Transport::Udp), answer_late);
    assert_eq!(answer, "NoError 192.0.2.1");
}

#[tokio::test]
async fn a_probe_needs_a_running_server_and_no_upstream() {
    let dir = tempfile::tempdir().expect("a directory");
    let upstream = sockets().udp;
    let silent = upstream.local_addr().expect("an address");
    let server = start(&dir.path().join("rules"), vec![silent], std::future::pending());

    let probed = tokio::task::spawn_blocking(move || crate::probe(server, Duration::from_secs(60))).await;
    probed.expect("no panic").expect("a response");
    upstream.set_nonblocking(true).expect("nonblocking");
    upstream.recv(&mut [0]).expect_err("nothing was forwarded");

    let error = crate::probe(silent, Duration::from_millis(10)).expect_err("no response");
    assert_eq!(error.kind(), std::io::ErrorKind::WouldBlock);
}

#[tokio::test]
async fn only_a_compose_pod_gets_short_names() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("rules");
    let names =
        ShortNames { names: vec!["missing.test".into()], pod_label: "net=true".into(), ..ShortNames::default() };
    let route = ServiceRoute { key: "shop/web".into(), cluster_ip: "10.43.0.1".into(), ..ServiceRoute::default() };
    let services = vec![ServiceRoute { short_names: vec![names], ..route }];
    let rules = NetworkRules { services, is_complete: true, ..NetworkRules::default() };
    std::fs::write(&file, rules.encode_to_vec()).expect("written");
    let server = start(&file, vec![start_upstream()], std::future::pending());

    let clients = ClientDirectory::new(file.with_extension("clients"));
    for (label, kind, transport, want) in [
        ("compose.minipod.dev/project", RecordType::A, Transport::Udp, "NoError 10.43.0.1"),
        ("compose.minipod.dev/project", RecordType::A, Transport::Tcp, "NoError 10.43.0.1"),
        ("compose.minipod.dev/project", RecordType::AAAA, Transport::Udp, "NoError"),
        ("app", RecordType::A, Transport::Udp, "NXDomain SOA of test."),
    ] {
        let labels = [label, "net"].map(|key| (key.to_owned(), "true".to_owned())).into();
        let pod = ObjectMeta { namespace: "shop".into(), labels, ..ObjectMeta::default() };
        clients.assign([127, 0, 0, 1].into(), &pod).expect("recorded");

        // The fake upstream knows only names in lowercase.
        let name = if label == "app" { "missing.test." } else { "Missing.Test." };
        assert_eq!(ask(server, name, kind, transport).await, want, "{label}");
    }

    // Only the upstream's response has an SOA record.
    let labels = ["project", "isolated"].map(|key| (format!("compose.minipod.dev/{key}"), "true".to_owned())).into();
    let isolated = ObjectMeta { namespace: "shop".into(), labels, ..ObjectMeta::default() };
    clients.assign([127, 0, 0, 1].into(), &isolated).expect("recorded");
    assert_eq!(ask(server, "missing.test.", RecordType::A, Transport::Udp).await, "NXDomain");
}
