//! Tests of proxying HTTP/1.1, HTTP/2, gRPC and upgrades between all kinds of clients and backends.

use bytes::Bytes;
use http::Request;
use http_body::{Body as _, Frame};
use http_body_util::BodyExt;
use minipod_routing::route::{Forward, Protocol};
use tokio::io::AsyncWriteExt;

use crate::support::{backend::*, client::*, *};

#[tokio::test]
async fn each_client_reaches_each_kind_of_backend() {
    for protocol in [Protocol::Http, Protocol::Https, Protocol::H2c, Protocol::H2] {
        let has_tls = matches!(protocol, Protocol::Https | Protocol::H2);
        let backend = if has_tls { Backend::start_with_tls("a") } else { Backend::start("a") };
        let gateway = Gateway::start(&shop([route("/", Forward { protocol, ..web() })], &[backend.address])).await;
        for mut connection in [Connection::http1(gateway.http).await, Connection::http2(gateway.http).await] {
            let reply = connection.fetch_with(Request::post("/a?b=c"), full("hello")).await;
            let (version, uri) = match protocol {
                Protocol::Http | Protocol::Https => ("HTTP/1.1", "/a?b=c"),
                Protocol::H2c => ("HTTP/2.0", "http://shop.test/a?b=c"),
                Protocol::H2 => ("HTTP/2.0", "https://shop.test/a?b=c"),
            };
            let seen = [":version", ":uri", ":body", "content-length"].map(|name| reply.seen(name).concat());
            assert_eq!(seen, [version, uri, "hello", "5"], "{reply:?}");

            let head = connection.fetch(Request::head("/")).await;
            assert_eq!((head.status, head.header("content-length"), &*head.body), (200, "7", ""));
            assert_eq!(connection.fetch(Request::post("/")).await.seen("content-length"), ["0"]);

            let large: Bytes = (0..3_000_000_u32).map(|number| b'a' + (number % 23) as u8).collect();
            let reply = connection.fetch_with(Request::put("/echo"), full(large.clone())).await;
            assert!(reply.body == large, "{protocol:?}: {} bytes", reply.body.len());
        }
    }
}

#[tokio::test]
async fn bodies_stream_in_both_directions_and_end_with_trailers() {
    let backend = Backend::start("a");
    for protocol in [Protocol::Http, Protocol::H2c] {
        let gateway = Gateway::start(&shop([route("/", Forward { protocol, ..web() })], &[backend.address])).await;
        for mut connection in [Connection::http1(gateway.http).await, Connection::http2(gateway.http).await] {
            let (sender, body) = channel();
            let request = Request::post("/echo").header("te", "trailers").header("reply-trailer", "grpc-status");
            let mut answer = connection.send(request, body).await.expect("a head").into_body();
            for message in ["one", "two", "three"] {
                sender.send(Frame::data(message.into())).await.expect("an open stream");
                let frame = with_timeout(answer.frame()).await.expect("a frame").expect("no error");
                assert_eq!(frame.into_data().expect("data"), message);
            }

            drop(sender);
            let end = with_timeout(answer.collect()).await.expect("an end");
            assert_eq!(end.trailers().expect("trailers")["grpc-status"], "0", "{protocol:?}");
        }
    }
}

#[tokio::test]
async fn a_grpc_error_stays_one_frame_of_headers() {
    let address = scripted(async |stream| {
        let mut connection = h2::server::handshake(stream).await.expect("HTTP/2");
        while let Some(Ok((request, mut respond))) = connection.accept().await {
            let answer = http::Response::builder().header("grpc-status", 5).header("seen-te", &request.headers()["te"]);
            respond.send_response(answer.body(()).expect("a head"), true).expect("an answer");
        }
    });
    let gateway = Gateway::start(&shop([route("/", Forward { protocol: Protocol::H2c, ..web() })], &[address])).await;
    let request = Request::post("/a.B/C").header("te", "trailers").header("content-type", "application/grpc");
    let answer = Connection::http2(gateway.http).await.send(request, full("\0\0\0\0\0")).await.expect("an answer");
    assert_eq!([&answer.headers()["grpc-status"], &answer.headers()["seen-te"]], ["5", "trailers"]);
    assert!(answer.body().is_end_stream());
}

#[tokio::test]
async fn an_upgrade_carries_bytes_both_ways_but_never_leads_to_http2() {
    let backend = Backend::start("a");
    let gateway = Gateway::start(&shop([route("/", web())], &[backend.address])).await;
    assert_echoes(&mut websocket(gateway.http).await).await;

    let mut stream = tcp(gateway.http).await;
    let request = "GET /upgrade HTTP/1.1\r\nHost: shop.test\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\nearly";
    stream.write_all(request.as_bytes()).await.expect("a request");
    with_timeout(read_head(&mut stream)).await.expect("an answer");
    stream.shutdown().await.expect("half a close");
    assert_eq!(rest(&mut stream).await, "early");

    let reply = gateway.fetch(get("/upgrade").header("connection", "upgrade").header("upgrade", "h2c")).await;
    assert_eq!((reply.status, reply.seen("upgrade").len()), (200, 0));

    let of_http2 = route("/", Forward { protocol: Protocol::H2c, ..web() });
    let gateway = Gateway::start(&shop([of_http2], &[backend.address])).await;
    assert_echoes(&mut websocket(gateway.http).await).await;
}

#[tokio::test]
async fn old_clients_pipelines_and_expect_work() {
    let backend = Backend::start("a");
    let gateway = Gateway::start(&[site("", [route("/", web())]), endpoints("web", &[backend.address])]).await;
    let answer = raw(gateway.http, "GET /old HTTP/1.0\r\n\r\n").await;
    assert!(answer.starts_with("HTTP/1.0 200 ") && answer.contains(":version: HTTP/1.1"), "{answer}");

    let two = "GET /1 HTTP/1.1\r\nHost: a\r\n\r\nGET /2 HTTP/1.1\r\nHost: a\r\nConnection: close\r\n\r\n";
    let responses = raw(gateway.http, two).await;
    assert_eq!(responses.lines().filter_map(|line| line.strip_prefix(":uri: ")).collect::<Vec<_>>(), ["/1", "/2"]);

    let mut stream = tcp(gateway.http).await;
    let head = "PUT / HTTP/1.1\r\nHost: a\r\nExpect: 100-continue\r\nContent-Length: 2\r\nConnection: close\r\n\r\n";
    stream.write_all(head.as_bytes()).await.expect("a head");
    assert_eq!(with_timeout(read_head(&mut stream)).await.as_deref(), Some("HTTP/1.1 100 Continue\r\n\r\n"));
    stream.write_all(b"hi").await.expect("a body");
    assert!(rest(&mut stream).await.ends_with(":body: hi\n"));
}

#[tokio::test]
async fn an_invalid_response_gives_502_and_a_truncated_one_fails() {
    for (answer, want) in [
        ("nonsense\r\n\r\n", Some(502)),
        ("HTTP/1.1 101 Switching Protocols\r\nConnection: upgrade\r\nUpgrade: websocket\r\n\r\n", Some(502)),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: gzip, chunked\r\n\r\n0\r\n\r\n", Some(502)),
        ("HTTP/1.1 200 OK\r\nContent-Length: 1\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n0\r\n\r\n", Some(200)),
        ("HTTP/1.1 103 Early Hints\r\n\r\nHTTP/1.0 200 OK\r\n\r\nhi", Some(200)),
        ("HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n2\r\nhi\r\n", None),
    ] {
        let address = scripted(move |mut stream| async move {
            read_head(&mut stream).await;
            stream.write_all(answer.as_bytes()).await
        });
        let gateway = Gateway::start(&shop([route("/", web())], &[address])).await;
        let whole = async {
            let response = Connection::http1(gateway.http).await.send(get("/"), full("")).await.ok()?;
            Some((response.status().as_u16(), response.collect().await.ok()?.to_bytes()))
        };
        let whole = with_timeout(whole).await;
        assert_eq!(whole.as_ref().map(|(status, _)| *status), want, "{answer}");
        assert!(whole.is_none_or(|(status, body)| status != 200 || body == "hi"), "{answer}");
    }
}
