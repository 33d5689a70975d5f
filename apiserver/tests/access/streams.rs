//! Tests of WebSocket and of the subresource `proxy`, over HTTP/1.1. The test simulates the pod and the node agent,
//! which receives requests on its control stream (session) and opens a separate stream (tunnel) for each.

use minipod_identity::{
    authority::{MONTH, Subject},
    tls::{self, ClientCertificates, OwnCertificate},
};
use minipod_proto::v1::{
    ExecFrame, PortFrame, ServerMessage, TunnelEnd, TunnelFrame, exec_frame, port_frame, server_message,
    tunnel_frame::Frame,
};
use tokio::{
    io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream},
    net::TcpStream,
    sync::mpsc,
};
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::{
    daemons::{agent, next, open_tunnel, session, two_nodes},
    kubernetes::User,
    object,
};
use crate::identity::SecureCluster;
use crate::support::WAIT_TIMEOUT;

const POD: &str = "/api/v1/namespaces/default/pods/a";
const WEBSOCKET: &str = "Connection: Upgrade\r\nUpgrade: websocket\r\nSec-WebSocket-Key: a\r\n";
/// The frame with which the server closes a WebSocket.
const CLOSE: &[u8] = b"\x88\x02\x03\xe8";

async fn send(
    secure: &SecureCluster,
    user: &User<'_>,
    request: &str,
    headers: &str,
) -> impl AsyncRead + AsyncWrite + use<> {
    let mut config = tls::client(&secure.trust(), None).expect("TLS").as_ref().clone();
    config.alpn_protocols.clear();
    let stream = TcpStream::connect(secure.address).await.expect("a connection");
    let connector = tokio_rustls::TlsConnector::from(std::sync::Arc::new(config));
    let mut stream = connector.connect("localhost".try_into().expect("a name"), stream).await.expect("TLS");
    let head = format!("{request} HTTP/1.1\r\nHost: a\r\nAuthorization: Bearer {}\r\n{headers}\r\n", user.token);
    stream.write_all(head.as_bytes()).await.expect("sent");
    stream
}

async fn read_until(stream: &mut (impl AsyncRead + Unpin), end: &[u8]) -> Vec<u8> {
    let mut bytes = Vec::new();
    while !bytes.ends_with(end) {
        let byte = tokio::time::timeout(WAIT_TIMEOUT, stream.read_u8()).await;
        let Ok(Ok(byte)) = byte else { panic!("the stream ends after {}", bytes.escape_ascii()) };
        bytes.push(byte);
    }
    bytes
}

async fn read_head(stream: &mut (impl AsyncRead + Unpin)) -> String {
    String::from_utf8(read_until(stream, b"\r\n\r\n").await).expect("text")
}

/// The pod's end of the next connection to one of its ports.
pub async fn accept(secure: &SecureCluster, session: &mut Streaming<ServerMessage>) -> DuplexStream {
    let id = loop {
        if let server_message::Message::OpenStream(open) = next(session).await {
            break open.stream_id;
        }
    };

    let (sender, frames) = mpsc::channel(4);
    sender.send(TunnelFrame { frame: Some(Frame::Open(id)) }).await.expect("room");
    let mut inbound = agent(secure, "a").tunnel(ReceiverStream::new(frames)).await.expect("a tunnel").into_inner();
    let (pod, mut node) = tokio::io::duplex(1 << 16);
    tokio::spawn(async move {
        loop {
            let mut data = Vec::with_capacity(1 << 14);
            tokio::select! {
                frame = inbound.message() => {
                    if let Some(Frame::Port(PortFrame { frame: Some(port_frame::Frame::Data(data)) })) = frame.ok()??.frame {
                        node.write_all(&data).await.ok()?;
                    }
                }
                Ok(1..) = node.read_buf(&mut data) => {
                    let frame = Frame::Port(PortFrame { frame: Some(port_frame::Frame::Data(data.into())) });
                    if sender.send(TunnelFrame { frame: Some(frame) }).await.is_err() {
                        return Some(());
                    }
                }
            }
        }
    });
    pod
}

#[tokio::test]
async fn logs_exec_and_watches_work_over_websocket() {
    let secure = two_nodes().await;
    let mut session = session(&secure, None).await;
    let user = User::with_role(&secure, "edit", "default").await;
    let log = vec![Frame::Data("hi".into()), Frame::End(TunnelEnd::default())];
    let program = [exec_frame::Frame::Stdout("hi".into()), exec_frame::Frame::ExitCode(0)];
    let program = program.map(|frame| Frame::Exec(ExecFrame { frame: Some(frame) })).to_vec();
    let exec = "exec?command=a&stdout=1";

    for (part, protocol, frames, want) in [
        ("log", "binary.k8s.io", &log, &b"\x82\x02hi"[..]),
        ("log", "base64.binary.k8s.io", &log, b"\x81\x04aGk="),
        (exec, "channel.k8s.io", &program, b"\x82\x01\x01\x82\x03\x01hi"),
        (exec, "", &program, b"\x82\x01\x01\x82\x03\x01hi"),
        (exec, "base64.channel.k8s.io", &program, b"\x81\x011\x81\x051aGk="),
    ] {
        let header =
            if protocol.is_empty() { String::new() } else { format!("sec-websocket-protocol: {protocol}\r\n") };
        let mut client = send(&secure, &user, &format!("GET {POD}/{part}"), &format!("{WEBSOCKET}{header}")).await;
        let _tunnel = open_tunnel(&secure, &mut session, |_| true, frames.clone()).await;
        let head = read_head(&mut client).await;
        assert!(head.starts_with("HTTP/1.1 101") && head.contains(&header), "{head}");
        assert_eq!(read_until(&mut client, CLOSE).await, [want, CLOSE].concat(), "{part} {protocol}");
    }

    let mut client = send(&secure, &user, "GET /api/v1/watch/namespaces/default/pods", WEBSOCKET).await;
    read_head(&mut client).await;
    for _ in ["a", "b"] {
        let message = read_until(&mut client, b"}}\n").await;
        assert!(message[0] == 0x81 && message[4..].starts_with(br#"{"type":"ADDED""#), "{}", message.escape_ascii());
    }
}

#[tokio::test]
async fn the_proxy_passes_on_all_methods_with_tls_and_upgrades() {
    let secure = two_nodes().await;
    let mut session = session(&secure, None).await;
    let user = User::with_role(&secure, "edit", "default").await;
    secure.add(object("Service", "name: s", "spec: {ports: [{port: 80}]}")).await;
    let service = "/api/v1/namespaces/default/services/s/proxy";
    let head = read_head(&mut send(&secure, &user, &format!("HEAD {service}?a=b"), "").await).await;
    assert!(head.starts_with("HTTP/1.1 301") && head.contains(&format!("location: {service}/?a=b\r\n")), "{head}");

    let subject = Subject { name: "other".into(), group: String::new(), hosts: Vec::new(), lifetime: MONTH };
    let own = secure.authority.issue(&subject, std::time::SystemTime::now()).expect("a certificate");
    let clients = ClientCertificates::of(secure.authority.certificate()).expect("a CA");
    let config = tls::server(OwnCertificate::new(&own).expect("a key"), clients).expect("TLS");
    let prefix = "/api/v1/namespaces/default/pods/https:a:443/proxy";
    let mut client = send(&secure, &user, &format!("OPTIONS {prefix}/x"), "").await;
    let mut pod =
        tokio_rustls::TlsAcceptor::from(config).accept(accept(&secure, &mut session).await).await.expect("TLS");
    let head = read_head(&mut pod).await;
    assert!(head.starts_with("OPTIONS /x ") && !head.contains("Bearer"), "{head}");
    let page =
        "HTTP/1.1 200 OK\r\nContent-Type: text/html\r\nLocation: /y\r\nContent-Length: 13\r\n\r\n<a href=\"/z\">";
    pod.write_all(page.as_bytes()).await.expect("sent");
    assert!(read_head(&mut client).await.contains(&format!("location: {prefix}/y\r\n")));
    assert_eq!(read_until(&mut client, b">").await, format!("<a href=\"{prefix}/z\">").as_bytes());

    let mut client = send(&secure, &user, &format!("GET {POD}/proxy/"), WEBSOCKET).await;
    let mut pod = accept(&secure, &mut session).await;
    assert!(read_head(&mut pod).await.contains("upgrade: websocket"));
    pod.write_all(b"HTTP/1.1 101 OK\r\nConnection: Upgrade\r\nUpgrade: websocket\r\n\r\ndown.").await.expect("sent");
    assert!(read_head(&mut client).await.starts_with("HTTP/1.1 101"));
    client.write_all(b"up.").await.expect("sent");
    assert_eq!([read_until(&mut client, b".").await, read_until(&mut pod, b".").await].concat(), b"down.up.");
}
