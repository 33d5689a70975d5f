//! Tests of early responses, 1xx responses and flow control, as an HTTP/2 client of the gateway (the node's ingress
//! proxy) sees them.

use std::future::poll_fn;

use bytes::Bytes;
use h2::{
    SendStream,
    client::{ResponseFuture, SendRequest},
};
use minipod_nodeagent_gateway::Limits;
use minipod_routing::route::{AccessRules, ExternalAuth, Forward};
use tokio::{io::AsyncWriteExt, time::timeout};

use crate::support::{backend::*, client::*, *};

async fn connect(gateway: &Gateway) -> SendRequest<Bytes> {
    let (sender, connection) = h2::client::handshake(tcp(gateway.http).await).await.expect("HTTP/2");
    tokio::spawn(connection);
    sender
}

async fn put(sender: &SendRequest<Bytes>, path: &str) -> (ResponseFuture, SendStream<Bytes>) {
    let request = http::Request::put(format!("http://{HOST}{path}")).body(()).expect("a request");
    with_timeout(sender.clone().ready())
        .await
        .and_then(|mut sender| sender.send_request(request, false))
        .expect("a stream")
}

/// Sends this many bytes, as the windows allow. `None`: the gateway has reset the stream.
async fn upload(stream: &mut SendStream<Bytes>, mut bytes: usize) -> Option<()> {
    while bytes > 0 {
        stream.reserve_capacity(bytes);
        let capacity = with_timeout(poll_fn(|cx| stream.poll_capacity(cx))).await?.ok()?.min(bytes);
        stream.send_data(vec![b'a'; capacity].into(), false).ok()?;
        bytes -= capacity;
    }
    Some(())
}

#[tokio::test]
async fn an_upload_may_continue_briefly_after_an_early_response() {
    let backend = Backend::start("a");
    let rows = shop([route("/small", Forward { max_body_bytes: Some(1), ..web() })], &[backend.address]);
    let gateway = Gateway::with_limits(&rows, Limits { linger: NEVER, ..Limits::default() }).await;
    for (path, want) in [("/missing", 404), ("/small", 413)] {
        let (answer, mut stream) = put(&connect(&gateway).await, path).await;
        upload(&mut stream, 2).await.expect("no reset");
        assert_eq!(with_timeout(answer).await.expect("an answer").status(), want);
        upload(&mut stream, 2 << 20).await.expect("no reset");
    }
    // curl ends its upload before the declared length. That must not be logged as a second request.
    let mut sender = connect(&gateway).await;
    let request = http::Request::put("http://shop.test/small").header("content-length", 9).body(()).expect("a request");
    let (answer, mut stream) = sender.send_request(request, false).expect("a stream");
    let _early = with_timeout(answer).await.expect("an answer");
    stream.send_data(Bytes::new(), true).expect("an end");
    with_timeout(put(&sender, "/missing").await.0).await.expect("an answer");
    assert!(gateway.log("", "").await.entries.iter().map(|entry| entry.status).eq([404, 404]));

    let gateway = Gateway::with_limits(&rows, Limits { linger: SHORT, ..Limits::default() }).await;
    let (_answer, mut stream) = put(&connect(&gateway).await, "/missing").await;
    assert_eq!(with_timeout(poll_fn(|cx| stream.poll_reset(cx))).await.ok(), Some(h2::Reason::NO_ERROR));
}

#[tokio::test]
async fn stalled_uploads_stop_no_other_while_the_gateway_has_spare_memory() {
    const WINDOW: usize = 512 << 10;
    let backend = Backend::start("a");
    // No body is read while the auth server hangs.
    let unresponsive =
        ExternalAuth { backend: "web".into(), host: HOST.into(), path: "/hang".into(), ..Default::default() };
    let routes = [
        guarded("/stalled", AccessRules { external: Some(unresponsive), ..AccessRules::default() }),
        route("/", web()),
    ];
    let limits = Limits { h2_spare_bytes: 4 * WINDOW, read: NEVER, ..Limits::default() };
    let gateway = Gateway::with_limits(&shop(routes, &[backend.address]), limits).await;
    let sender = connect(&gateway).await;
    let mut stalled = Vec::new();
    for _ in 0..5 {
        let (answer, mut stream) = put(&sender, "/stalled").await;
        upload(&mut stream, WINDOW).await.expect("no reset");
        stalled.push((answer, stream));
    }
    let (answer, mut stream) = put(&sender, "/").await;
    stream.send_data("hi".into(), true).expect("a body");
    assert_eq!(with_timeout(answer).await.expect("an answer").status(), 200);

    let (_answer, mut stream) = put(&sender, "/stalled").await;
    upload(&mut stream, WINDOW).await.expect("no reset");
    let (_answer, mut stream) = put(&sender, "/stalled").await;
    assert!(timeout(SHORT, upload(&mut stream, 1)).await.is_err(), "the window has outgrown its limit");
}

#[tokio::test]
async fn early_hints_reach_the_client_before_the_response() {
    const HINT: &str = "HTTP/1.1 103 Early Hints\r\nlink: </a.css>\r\n\r\n";
    let backend = scripted(|mut stream| async move {
        let is_slow = read_head(&mut stream).await.is_some_and(|head| head.contains("/slow"));
        let text = if is_slow { HINT.into() } else { HINT.repeat(20) + "HTTP/1.0 204 No Content\r\n\r\n" };
        stream.write_all(text.as_bytes()).await.expect("an answer");
        rest(&mut stream).await
    });
    let gateway = Gateway::start(&shop([route("/", web())], &[backend])).await;
    let (mut answer, _stream) = put(&connect(&gateway).await, "/slow").await;
    let hint = with_timeout(poll_fn(|cx| answer.poll_informational(cx))).await.and_then(Result::ok).expect("a hint");
    assert!(hint.status() == 103 && hint.headers()["link"] == "</a.css>", "{hint:?}");

    let mut stream = tcp(gateway.http).await;
    stream.write_all(b"GET /slow HTTP/1.1\r\nHost: shop.test\r\n\r\n").await.expect("a request");
    assert_eq!(with_timeout(read_head(&mut stream)).await.as_deref(), Some(HINT));
    for (version, hints) in [("HTTP/1.1", 8), ("HTTP/1.0", 0)] {
        let answer = raw(gateway.http, format!("GET / {version}\r\nHost: {HOST}\r\nConnection: close\r\n\r\n")).await;
        assert!(answer.starts_with(&format!("{}{version} 204 ", HINT.repeat(hints))), "{answer}");
    }
}
