//! Receives DNS queries over UDP and TCP, and answers them.

use std::{
    io,
    net::SocketAddr,
    os::unix::fs::MetadataExt,
    path::PathBuf,
    sync::{Arc, Mutex, PoisonError},
    time::Duration,
};

use hickory_proto::{
    op::{Message, MessageType, Metadata, Query, ResponseCode},
    rr::{Name, RData, Record, RecordType},
};
use minipod_proto::v1::NetworkRules;
use prost::Message as _;
use tokio::{
    net::{TcpListener, TcpStream, UdpSocket},
    sync::Semaphore,
};

use crate::{
    forward::{self, DATAGRAM_BYTES, Forwarder},
    zone::{self, Zone},
};

/// How long a client may cache a record, in seconds.
const TTL_S: u32 = 5;
/// The limit for queries that wait for an upstream nameserver, and also the limit for TCP connections. Each such query
/// or connection needs a file descriptor.
const AT_ONCE: usize = 256;
/// The server closes a TCP connection that is idle for this long.
const IDLE: Duration = Duration::from_secs(10);

/// The settings of the server.
pub struct Settings {
    /// The address for UDP and TCP.
    pub address: SocketAddr,
    /// The file in which the agent stores the Services, as a `NetworkRules` message. The server ignores a message
    /// without `is_complete`.
    pub services: PathBuf,
    /// Returns the upstream nameservers, which get the queries for names outside the cluster.
    pub upstream: Box<dyn Fn() -> Vec<SocketAddr> + Send + Sync>,
}

/// Identifies a version of a file: its inode number, and the seconds and nanoseconds of its modification time.
type Version = (u64, i64, i64);

/// The server.
pub struct Server {
    settings: Settings,
    udp: UdpSocket,
    tcp: TcpListener,
    zone: Mutex<Option<(Version, Zone)>>,
    forwarder: Forwarder,
    forwards: Semaphore,
}

impl Server {
    /// Opens the ports.
    ///
    /// # Errors
    /// When the address cannot be used.
    pub async fn bind(settings: Settings) -> io::Result<Arc<Server>> {
        let (udp, tcp) = (UdpSocket::bind(settings.address).await?, TcpListener::bind(settings.address).await?);
        let (zone, forwarder, forwards) = (Mutex::default(), Forwarder::default(), Semaphore::new(AT_ONCE));
        Ok(Arc::new(Server { settings, udp, tcp, zone, forwarder, forwards }))
    }

    /// Answers queries. Never returns.
    pub async fn run(self: Arc<Self>) {
        let (mut buffer, connections) = (vec![0; DATAGRAM_BYTES], Arc::new(Semaphore::new(AT_ONCE)));
        loop {
            let server = Arc::clone(&self);
            // Both arms are cancel safe. An error concerns only one client.
            tokio::select! {
                received = self.udp.recv_from(&mut buffer) => {
                    let Ok((length, client)) = received else { continue };
                    let question = buffer[..length].to_vec();
                    tokio::spawn(async move { server.udp.send_to(&server.answer(&question, false).await?, client).await.ok() });
                }
                accepted = self.tcp.accept() => {
                    let Ok((stream, _)) = accepted else {
                        // An error such as "too many open files" comes again at once.
                        tokio::time::sleep(Duration::from_millis(10)).await;
                        continue;
                    };
                    let Ok(permit) = Arc::clone(&connections).try_acquire_owned() else { continue };
                    tokio::spawn(async move { (server.converse(stream).await, permit).0 });
                }
            }
        }
    }

    async fn converse(&self, mut stream: TcpStream) -> Option<()> {
        loop {
            let question = tokio::time::timeout(IDLE, forward::receive(&mut stream)).await.ok()?.ok()?;
            let answer = self.answer(&question, true).await?;
            tokio::time::timeout(IDLE, forward::send(&mut stream, &answer)).await.ok()?.ok()?;
        }
    }

    /// The records of a name. Reloads the file of Services first if it has changed. `None`: the server has not loaded
    /// the Services yet. `Some(None)`: the cluster has no such name.
    fn find(&self, name: &str) -> Option<Option<Vec<RData>>> {
        let (path, mut known) = (&self.settings.services, self.zone.lock().unwrap_or_else(PoisonError::into_inner));
        if let Ok(version) = std::fs::metadata(path).map(|file| (file.ino(), file.mtime(), file.mtime_nsec()))
            && known.as_ref().is_none_or(|(known, _)| *known != version)
            && let Some(rules) = std::fs::read(path).ok().and_then(|bytes| NetworkRules::decode(&*bytes).ok())
            && rules.is_complete
        {
            *known = Some((version, Zone::of(&rules.services)));
        }
        Some(known.as_ref()?.1.find(name))
    }

    async fn forward(&self, question: &[u8], is_tcp: bool) -> Option<Vec<u8>> {
        let _permit = self.forwards.try_acquire().ok()?;
        self.forwarder.ask(question, is_tcp, &self.settings.upstream).await
    }

    /// The answer to a message; `None` if the message is not a valid query, or if the answer cannot be encoded.
    async fn answer(&self, bytes: &[u8], is_tcp: bool) -> Option<Vec<u8>> {
        let request = Message::from_vec(bytes).ok().filter(|it| it.metadata.message_type == MessageType::Query)?;
        let query = request.queries.first()?;
        let mut answer = Message::response(request.metadata.id, request.metadata.op_code);
        answer.metadata = Metadata::response_from_request(&request.metadata);
        (answer.metadata.recursion_available, answer.queries) = (true, request.queries.clone());
        let name = plain(&query.name);
        answer.metadata.response_code = match (self.find(&name), zone::is_ours(&name)) {
            (Some(Some(records)), _) => {
                answer.metadata.authoritative = true;
                answer.answers = self.select(query, records).await;
                ResponseCode::NoError
            }
            (Some(None), true) => ResponseCode::NXDomain,
            // The Services are not loaded yet. `NXDomain` would be wrong here, because a client would cache that the
            // name does not exist.
            (None, true) => ResponseCode::ServFail,
            (_, false) => match self.forward(bytes, is_tcp).await {
                Some(forwarded) => return Some(forwarded),
                None => ResponseCode::ServFail,
            },
        };
        let encoded = answer.to_vec().ok()?;
        if is_tcp || encoded.len() <= request.max_payload().into() {
            Some(encoded)
        } else {
            answer.truncate().to_vec().ok()
        }
    }

    /// Selects the records of the requested type. For a CNAME (a Service of type ExternalName) it adds the records of
    /// the target, because clients do not look up the target themselves.
    async fn select(&self, query: &Query, records: Vec<RData>) -> Vec<Record> {
        let of_type = |name: &Name, records: Vec<RData>| -> Vec<Record> {
            let is_asked = |it: &RData| [query.query_type, RecordType::CNAME].contains(&it.record_type());
            records.into_iter().filter(is_asked).map(|data| Record::from_rdata(name.clone(), TTL_S, data)).collect()
        };
        let mut found = of_type(&query.name, records);
        let Some(RData::CNAME(target)) = found.first().map(|record| record.data.clone()) else { return found };
        if let Some(records) = self.find(&plain(&target)).flatten() {
            found.extend(of_type(&target, records));
        } else if !zone::is_ours(&plain(&target)) {
            let mut question = Message::query();
            question.metadata.recursion_desired = true;
            question.add_query(Query::query(target.0, query.query_type));
            let answer = self.forward(&question.to_vec().unwrap_or_default(), false).await;
            found.extend(
                answer.and_then(|answer| Message::from_vec(&answer).ok()).into_iter().flat_map(|it| it.answers),
            );
        }
        found
    }
}

fn plain(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::{
        ServiceRoute,
        service_route::{Endpoint, Port},
    };

    use super::*;

    async fn start(file: PathBuf, upstream: Vec<SocketAddr>) -> Arc<Server> {
        let address = ([127, 0, 0, 1], 0).into();
        let server =
            Server::bind(Settings { address, services: file, upstream: Box::new(move || upstream.clone()) }).await;
        server.inspect(|server| drop(tokio::spawn(Arc::clone(server).run()))).expect("bound")
    }

    async fn ask(server: &Server, name: &str, kind: RecordType) -> String {
        let mut question = Message::query();
        question.add_query(Query::query(Name::from_ascii(name).expect("a name"), kind));
        let answer = server.answer(&question.to_vec().expect("encoded"), false).await.expect("an answer");
        let answer = Message::from_vec(&answer).expect("a message");
        let words = answer
            .answers
            .iter()
            .map(|record| record.data.to_string())
            .chain(answer.metadata.truncation.then(|| "cut".into()));
        [format!("{:?}", answer.metadata.response_code)].into_iter().chain(words).collect::<Vec<_>>().join(" ")
    }

    #[tokio::test]
    async fn names_get_their_records() {
        let dir = tempfile::tempdir().expect("a directory");
        let write = |name: &str, services| {
            let rules = NetworkRules { services, is_complete: true, ..NetworkRules::default() };
            std::fs::write(dir.path().join(name), rules.encode_to_vec()).expect("written");
        };
        let endpoint = |number: u8| Endpoint {
            ip: format!("10.42.0.{number}"),
            hostname: format!("db-{number}"),
            ports: vec![8],
            ..Default::default()
        };
        let service = |name: &str, ip: &str, endpoints: u8| ServiceRoute {
            key: format!("n/{name}"),
            cluster_ip: ip.into(),
            external_name: "web.n.svc.cluster.local".into(),
            ports: vec![Port { name: "http".into(), protocol: "TCP".into(), port: 80, node_port: 0 }],
            endpoints: (1..=endpoints).map(endpoint).collect(),
            ..ServiceRoute::default()
        };
        // The server `outside` plays the machine's nameserver. It knows one reverse name.
        write("outside", vec![service("far", "192.0.2.1", 0)]);
        let outside = start(dir.path().join("outside"), Vec::new()).await;
        let server = start(dir.path().join("own"), vec![outside.udp.local_addr().expect("an address")]).await;
        assert_eq!(ask(&server, "web.n.svc.cluster.local", RecordType::A).await, "ServFail");
        write(
            "own",
            vec![
                service("web", "10.43.0.9", 1),
                service("db", "None", 2),
                service("alias", "", 0),
                service("many", "None", 99),
            ],
        );
        for (name, kind, want) in [
            ("WEB.n.svc.cluster.local", RecordType::A, "NoError 10.43.0.9"),
            ("web.n.svc.cluster.local", RecordType::AAAA, "NoError"),
            ("web.other.svc.cluster.local", RecordType::A, "NXDomain"),
            ("db.n.svc.cluster.local", RecordType::A, "NoError 10.42.0.1 10.42.0.2"),
            ("db-2.db.n.svc.cluster.local", RecordType::A, "NoError 10.42.0.2"),
            ("_http._tcp.web.n.svc.cluster.local", RecordType::SRV, "NoError 0 100 80 web.n.svc.cluster.local."),
            ("alias.n.svc.cluster.local", RecordType::A, "NoError web.n.svc.cluster.local. 10.43.0.9"),
            ("10-1-2-3.n.pod.cluster.local", RecordType::A, "NoError 10.1.2.3"),
            ("9.0.43.10.in-addr.arpa", RecordType::PTR, "NoError web.n.svc.cluster.local."),
            ("many.n.svc.cluster.local", RecordType::A, "NoError cut"),
            ("1.2.0.192.in-addr.arpa", RecordType::PTR, "NoError far.n.svc.cluster.local."),
            ("notcluster.local", RecordType::A, "ServFail"),
        ] {
            assert_eq!(ask(&server, name, kind).await, want, "{name}");
        }
    }
}
