//! Tests of the API server's secure port, which requires TLS and authentication: which clients it accepts, and what
//! they may do.

#[path = "access/mod.rs"]
mod access;

use std::{
    net::{Ipv6Addr, SocketAddr},
    time::{Duration, SystemTime},
};

use minipod_apiserver::serve::{Config, SecureListen};
use minipod_apiserver_pki::PkiSettings;
use minipod_client::daemon;
use minipod_identity::{
    KeyAndCertificate, NODE_REMOVED,
    authority::{CertificateAuthority, MONTH, Subject, signing_request},
    credentials::Credentials,
    join::JoinToken,
    tls::{OwnCertificate, Trust, fingerprint},
    user::{MASTERS, NODES},
};
use minipod_proto::{
    Resource,
    v1::{
        CanIRequest, CreateJoinTokenRequest, JoinRequest, JoiningMachine, RegisterRequest, SharedFilesRequest,
        WhoAmIRequest, identities_client::IdentitiesClient, key_peers_client::KeyPeersClient,
        nodes_client::NodesClient, objects_client::ObjectsClient,
    },
};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tonic::{Code, Status, transport::Channel};

use crate::support;
use crate::support::{Cluster, WAIT_TIMEOUT, create, delete, eventually, get, list, node, pod};

/// A server with a secure port, and its CA.
struct SecureCluster {
    cluster: Cluster,
    authority: CertificateAuthority,
    address: SocketAddr,
    _files: TempDir,
}

impl SecureCluster {
    async fn start() -> SecureCluster {
        SecureCluster::with_config(|_| ()).await
    }

    async fn with_config(change: impl FnOnce(&mut Config)) -> SecureCluster {
        let files = tempfile::tempdir().expect("a directory");
        let cluster = Cluster::with(|config| {
            let address = SocketAddr::from(([127, 0, 0, 1], 0));
            config.secure = Some(SecureListen { address, or_any_port: false });
            config.pki = PkiSettings { dir: files.path().join("pki"), ..PkiSettings::default() };
            change(config);
        });
        let cluster = cluster.await;
        let pki = cluster.server.pki.wait().await;

        // The server can authenticate a node only once its cache has synced.
        cluster.server.until_cache_is_filled().await;
        let authority = CertificateAuthority::from_pem(&pki.shared.authority_certificate, &pki.shared.authority_key);
        let address = cluster.server.secure.expect("a secure port");
        SecureCluster { cluster, authority: authority.expect("the CA"), address, _files: files }
    }

    fn url(&self) -> String {
        format!("https://{}", self.address)
    }

    fn trust(&self) -> Trust {
        Trust::Authorities(self.authority.certificate().to_owned())
    }

    /// A connection with a client certificate that `authority` issues at the time `now` for this user and group.
    fn with(&self, authority: &CertificateAuthority, (name, group): (&str, &str), now: SystemTime) -> Channel {
        let subject = Subject { name: name.to_owned(), group: group.to_owned(), hosts: Vec::new(), lifetime: MONTH };
        self.show(&authority.issue(&subject, now).expect("a certificate"))
    }

    fn show(&self, own: &KeyAndCertificate) -> Channel {
        let own = Some(OwnCertificate::new(own).expect("a good certificate"));
        self.channel(&Credentials { own, ..Credentials::none(self.trust()) })
    }

    fn channel(&self, credentials: &Credentials) -> Channel {
        credentials.channel(&self.url(), |endpoint| endpoint).expect("a channel")
    }

    fn user(&self, name: &str, group: &str) -> Channel {
        self.with(&self.authority, (name, group), SystemTime::now())
    }

    async fn join_token(&self, daemon: &str, uses: i32) -> JoinToken {
        let request = CreateJoinTokenRequest { daemon: daemon.to_owned(), uses, valid_seconds: 0 };
        let mut api = IdentitiesClient::new(self.user("admin", MASTERS));
        let created = api.create_join_token(request).await.expect("a token").into_inner();
        created.token.parse().expect("a join token")
    }

    /// Exchanges a join token for a certificate and its key, as the daemon `name` on the machine with the id `machine`.
    async fn join(&self, token: &JoinToken, name: &str, machine: &str) -> Result<KeyAndCertificate, Status> {
        let (key, signing_request) = signing_request().expect("a key");
        let request = JoinRequest {
            token: token.bootstrap.to_string(),
            signing_request,
            name: name.to_owned(),
            machine: machine.to_owned(),
            joining: Some(JoiningMachine::default()),
            ..JoinRequest::default()
        };

        let stranger = self.channel(&Credentials::none(Trust::Fingerprint(token.authority)));
        let joined = IdentitiesClient::new(stranger).join(request).await?.into_inner();
        Ok(KeyAndCertificate { certificate: joined.certificate, key })
    }
}

async fn list_pods(channel: Channel) -> Result<usize, Status> {
    ObjectsClient::new(channel).list(list("Pod")).await.map(|response| response.into_inner().items.len())
}

#[tokio::test]
async fn only_a_valid_certificate_authenticates() {
    let secure = SecureCluster::start().await;
    assert_eq!(list_pods(secure.user("admin", MASTERS)).await.expect("an administrator"), 0);

    let now = SystemTime::now();
    let other = CertificateAuthority::create(now).expect("another CA");
    let year = Duration::from_secs(365 * 86_400);
    let admin = ("admin", MASTERS);
    for (channel, why) in [
        (secure.channel(&Credentials::none(secure.trust())), "credentials are needed"),
        (secure.with(&other, admin, now), "was not issued by this cluster's CA"),
        (secure.with(&secure.authority, admin, now - year), "has expired"),
        (secure.with(&secure.authority, admin, now + year), "is not valid yet; compare the clocks"),
    ] {
        let refused = list_pods(channel).await.expect_err(why);
        assert_eq!(refused.code(), Code::Unauthenticated, "{refused}");
        assert!(refused.message().contains(why), "{refused}");
    }

    // The client does not trust a server of another cluster.
    let trust = Trust::Fingerprint(fingerprint(other.certificate()).expect("a fingerprint"));
    let stranger = list_pods(secure.channel(&Credentials::none(trust))).await.expect_err("another cluster");
    assert!(format!("{stranger:?}").contains("UnknownIssuer"), "{stranger:?}");
}

#[tokio::test]
async fn a_plaintext_connection_gets_an_error_with_advice() {
    let secure = SecureCluster::start().await;
    let plain = Channel::from_shared(format!("http://{}", secure.address)).expect("an address").connect().await;
    let refused = list_pods(plain.expect("a connection")).await.expect_err("no TLS");
    assert!(refused.message().contains("use https://"), "{refused}");
    // The opposite mistake, TLS at the plaintext port, must give a helpful error too.
    let plain = format!("https://{}", secure.cluster.server.address);
    let channel = Credentials::none(secure.trust()).channel(&plain, |endpoint| endpoint).expect("a channel");
    let refused = list_pods(channel).await.expect_err("no TLS there");
    assert!(format!("{refused:?}").contains("use http://"), "{refused:?}");
}

#[tokio::test]
async fn non_grpc_requests_need_authentication_too() {
    let secure = SecureCluster::start().await;
    let config = minipod_identity::tls::client(&secure.trust(), None).expect("TLS");
    let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new({
        let mut config = config.as_ref().clone();
        config.alpn_protocols = vec![b"http/1.1".to_vec()];
        config
    }));

    for (path, code, body) in [
        ("/version", "200", "\"minor\":\"36\""),
        ("/livez", "200", "ok"),
        ("/readyz", "200", "ok"),
        ("/api/v1/pods", "401", "credentials are needed"),
        ("/", "401", "\"kind\":\"Status\""),
    ] {
        let stream = tokio::net::TcpStream::connect(secure.address).await.expect("a connection");
        let name = "localhost".try_into().expect("a name");
        let mut stream = connector.connect(name, stream).await.expect("TLS");
        let request = format!("GET {path} HTTP/1.1\r\nHost: localhost\r\nConnection: close\r\n\r\n");
        stream.write_all(request.as_bytes()).await.expect("sent");
        let mut response = String::new();
        let _ = stream.read_to_string(&mut response).await;
        assert!(response.starts_with(&format!("HTTP/1.1 {code}")) && response.contains(body), "{path}: {response}");
    }
}

#[tokio::test]
async fn a_user_without_roles_learns_which_role_would_help() {
    let secure = SecureCluster::start().await;
    let eve = || secure.user("eve", "");
    let who = IdentitiesClient::new(eve()).who_am_i(WhoAmIRequest {}).await.expect("a login").into_inner();
    assert_eq!((who.user.as_str(), who.groups.as_slice()), ("eve", &["system:authenticated".to_owned()][..]));

    let refused = list_pods(eve()).await.expect_err("no role");
    assert_eq!(refused.code(), Code::PermissionDenied);
    assert!(refused.message().contains("\"eve\" cannot list pods") && refused.message().contains("view"), "{refused}");

    let query = CanIRequest { verb: "delete".into(), resource: "pods".into(), ..CanIRequest::default() };
    let response = IdentitiesClient::new(eve()).can_i(query.clone()).await.expect("an answer").into_inner();
    assert!(!response.allowed && response.reason.contains("cannot delete pods"), "{response:?}");

    // Querying another user's permissions is itself a permission, which eve lacks.
    let about = CanIRequest { user: "admin".into(), groups: vec![MASTERS.into()], ..query };
    let refused = IdentitiesClient::new(eve()).can_i(about.clone()).await.expect_err("not for eve");
    assert_eq!(refused.code(), Code::PermissionDenied);

    let response = IdentitiesClient::new(secure.user("admin", MASTERS)).can_i(about).await.expect("an answer");
    assert!(response.into_inner().allowed);
}

#[tokio::test]
async fn a_node_joins_once_and_acts_only_for_itself() {
    let secure = SecureCluster::start().await;
    let token = secure.join_token("node", 1).await;
    let own = secure.join(&token, "a", "machine-1").await.expect("the first machine joins");
    secure.join(&token, "a", "machine-1").await.expect("the same machine may repeat its request");
    for (token, name, machine, why) in [
        (&token, "b", "machine-2", "was used already"),
        (&secure.join_token("node", 1).await, "a", "machine-2", "remove the old node first: minictl node remove a"),
        (&secure.join_token("node", 1).await, "A/../b", "machine-2", "is no name"),
    ] {
        let refused = secure.join(token, name, machine).await.err().expect(why);
        assert!(refused.message().contains(why), "{refused}");
    }
    let wrong = JoinToken { bootstrap: "abcdef.0123456789abcdef".parse().expect("a token"), ..token.clone() };
    let refused = secure.join(&wrong, "c", "machine-3").await.err().expect("not a token");
    assert_eq!(refused.code(), Code::Unauthenticated, "{refused}");

    let register = |name: &str| RegisterRequest { node: Some(node(name, "4", "8Gi", "10")), ..Default::default() };
    let mut nodes = NodesClient::new(secure.show(&own));
    nodes.register(register("a")).await.expect("its own node");
    let refused = nodes.register(register("b")).await.expect_err("another node");
    assert!(refused.message().contains("is not the agent of node \"b\""), "{refused}");
    let mut objects = ObjectsClient::new(secure.show(&own));
    for kind in ["Secret", "Pod", "Node"] {
        let refused = objects.list(list(kind)).await.expect_err("a node lists nothing");
        assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");
    }
    let refused = objects.create(create(pod("p", "1", "1Gi"))).await.expect_err("a node creates nothing");
    assert_eq!(refused.code(), Code::PermissionDenied, "{refused}");

    // Deleting the Node object must revoke the node's certificate.
    let mut admin = ObjectsClient::new(secure.user("admin", MASTERS));
    admin.delete(delete("Node", "", "a")).await.expect("the node is deleted");
    eventually("the certificate is revoked", || async {
        match NodesClient::new(secure.show(&own)).register(register("a")).await {
            Err(refused) if refused.metadata().contains_key(NODE_REMOVED) => Ok(()),
            other => Err(format!("{other:?}")),
        }
    })
    .await;
    let again = secure.join(&secure.join_token("node", 1).await, "a", "machine-2").await.expect("another machine");
    NodesClient::new(secure.show(&again)).register(register("a")).await.expect("the new machine is the node now");
    let found = admin.get(get("Node", "", "a")).await.expect("the node").into_inner();
    assert_eq!(found.as_node().expect("a node").name(), "a");
}

#[tokio::test]
async fn only_api_servers_get_the_key_of_the_ca() {
    let secure = SecureCluster::start().await;
    for channel in [secure.user("system:node:a", NODES), secure.user("admin", MASTERS)] {
        let request = SharedFilesRequest { replica: "x".into(), key: "y".into() };
        let refused = KeyPeersClient::new(channel).shared_files(request).await.expect_err("no key");
        assert!(!refused.message().contains("PRIVATE KEY"));
        assert!(matches!(refused.code(), Code::NotFound | Code::PermissionDenied), "{refused}");
    }
}

#[tokio::test]
async fn a_token_for_a_machine_serves_only_an_api_server() {
    let secure = SecureCluster::start().await;
    let token = secure.join_token("machine", 1).await;
    assert_eq!(daemon::examine(&token).await.expect("a valid token").daemon, "machine");
    let refused = secure.join(&token, "a", "agent").await.map(drop).expect_err("an agent");
    assert!(refused.message().contains("use it with `minictl join`"), "{refused}");

    let [first, second] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    for _ in 0..2 {
        daemon::cluster_keys(first.path(), &token, false).await.expect("the keys, also for a second attempt");
    }
    let refused = daemon::cluster_keys(second.path(), &token, false).await.map(drop).expect_err("another machine");
    assert!(refused.to_string().contains("used already"), "{refused}");
}

#[tokio::test]
async fn a_dry_run_probes_ports_only_for_a_joining_api_server() {
    let secure = SecureCluster::start().await;
    let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a port");
    listener.set_nonblocking(true).expect("non-blocking");
    let open = listener.local_addr().expect("an address").port();
    // A socket that is bound but does not listen keeps its port closed.
    let reserved = tokio::net::TcpSocket::new_v4().expect("a socket");
    reserved.bind(([127, 0, 0, 1], 0).into()).expect("a port");
    let closed = reserved.local_addr().expect("an address").port();

    let for_node = secure.join_token("node", 1).await;
    let response = daemon::probe_ports(&for_node, &[open, closed]).await.expect("a valid token");
    assert!(response.unreachable_ports.is_empty() && response.store_peers.is_empty());

    let token = secure.join_token("apiserver", 1).await;
    for (ports, words) in [(&[open; 5][..], "at most 4"), (&[open, 0], "from 1 to 65535")] {
        let refused = daemon::probe_ports(&token, ports).await.expect_err(words);
        assert!(refused.to_string().contains(words), "{refused}");
    }
    let unknown = JoinToken { bootstrap: "abcdef.0123456789abcdef".parse().expect("a token"), ..token.clone() };
    daemon::probe_ports(&unknown, &[open]).await.expect_err("an unknown token");
    listener.accept().expect_err("nothing has connected yet");

    let response = daemon::probe_ports(&token, &[open, closed]).await.expect("a valid token");
    assert_eq!(response.unreachable_ports, [u32::from(closed)]);
    let (mut probe, _) = listener.accept().expect("the probe");
    assert_eq!(std::io::Read::read(&mut probe, &mut [0]).expect("a clean end"), 0);
}

#[tokio::test]
async fn a_dry_run_refuses_the_name_of_another_machines_node() {
    let secure = SecureCluster::start().await;
    let token = secure.join_token("node", 2).await;
    secure.join(&token, "a", "first").await.expect("a node");

    for (name, machine, is_free) in [("a", "first", true), ("a", "second", false), ("b", "second", true)] {
        let joining = JoiningMachine { node_name: name.into(), node_machine: machine.into(), ..Default::default() };
        let checked = daemon::check_names("/nowhere/node.conf".as_ref(), &token, joining).await;
        assert_eq!(checked.is_ok(), is_free, "{name} on {machine}: {checked:?}");
    }
}

#[tokio::test]
async fn an_api_server_without_levels_cannot_join_and_leaves_the_token_unused() {
    let secure = SecureCluster::start().await;
    let mut api = IdentitiesClient::new(secure.channel(&Credentials::none(secure.trust())));

    for daemon in ["apiserver", "machine"] {
        let token = secure.join_token(daemon, 1).await;
        let (_, signing_request) = signing_request().expect("a key");
        let request = JoinRequest {
            token: token.bootstrap.to_string(),
            signing_request,
            machine: "first".into(),
            ..JoinRequest::default()
        };
        let refused = api.join(request).await.expect_err(daemon);
        assert!(refused.code() == Code::FailedPrecondition && refused.message().contains("install.sh"), "{refused}");

        secure.join(&token, "", "second").await.expect("a server of this release");
    }
}

#[tokio::test]
async fn the_secure_port_takes_both_families_and_sees_plain_ipv4_addresses() {
    let secure = SecureCluster::with_config(|config| {
        config.secure = Some(SecureListen { address: (Ipv6Addr::UNSPECIFIED, 0).into(), or_any_port: false });
        config.serves_both_families = true;
        config.advertise = "[::1]:6443".to_owned();
    });
    let mut secure = secure.await;
    secure.address.set_ip(Ipv6Addr::LOCALHOST.into());

    let token = secure.join_token("node", 1).await;
    let port = secure.address.port();
    assert_eq!(token.servers[0], format!("[::1]:{port}"));

    for (host, seen) in [("[::1]", "::1"), ("127.0.0.1", "127.0.0.1")] {
        let token = JoinToken { servers: vec![format!("{host}:{port}")], ..token.clone() };
        assert_eq!(daemon::examine(&token).await.expect(host).seen_address, seen);
    }
}

#[tokio::test]
async fn a_second_server_gets_the_same_ca() {
    // A server without the CA can call only a plaintext port, which the first one advertises if it has no other.
    let etcd = support::Etcd::start();
    let first_files = tempfile::tempdir().expect("a directory");
    let pki = PkiSettings { dir: first_files.path().join("pki"), ..PkiSettings::default() };
    let first = support::Server::start(minipod_apiserver::serve::Config { pki, ..support::config(&etcd) }).await;
    let first_pki = tokio::time::timeout(WAIT_TIMEOUT, first.pki.wait()).await.expect("a CA in time");

    let files = tempfile::tempdir().expect("a directory");
    let mut config = support::config(&etcd);
    let address = SocketAddr::from(([127, 0, 0, 1], 0));
    config.secure = Some(SecureListen { address, or_any_port: false });
    config.pki = PkiSettings { dir: files.path().join("pki"), ..PkiSettings::default() };

    let second = support::Server::start(config).await;
    let pki = tokio::time::timeout(WAIT_TIMEOUT, second.pki.wait()).await.expect("the CA in time");
    assert_eq!(pki.authority.certificate(), first_pki.authority.certificate());
    assert!(files.path().join("pki/ca-key.pem").exists() && files.path().join("pki/admin.conf").exists());
}
