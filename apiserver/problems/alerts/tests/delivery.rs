//! Tests alert delivery to well-behaved and misbehaving receivers.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_alerts::{AlertMessage, Delivery, Receiver};
use minipod_proto::{
    alerts::{AlarmTarget, AlertFormat},
    v1::Time,
};
use tokio::{
    io::{AsyncReadExt, AsyncWriteExt},
    net::TcpListener,
};
use tokio_rustls::{
    TlsAcceptor,
    rustls::{ServerConfig, pki_types::PrivateKeyDer},
};

use crate::alert_receiver::{AlertReceiver, ReceiverBehavior, URL_SECRET};

pub fn receiver(values: &[(&str, &str)]) -> Result<Receiver, String> {
    Receiver::read(|key| values.iter().find(|pair| pair.0 == key).map_or("", |pair| pair.1).to_owned())
}

pub async fn send(receiver: &Receiver, format: AlertFormat) -> Delivery {
    let mut target = AlarmTarget::default();
    (target.spec.format, target.spec.cluster_name) = (format, "Büro".to_owned());
    receiver.send(AlertMessage::test(&target, Time::default()).request()).await
}

pub fn reason(delivery: &Delivery) -> &str {
    delivery.failure.as_ref().map_or("", |failure| &failure.reason)
}

#[tokio::test]
async fn a_request_has_the_method_and_the_credentials_of_its_target() {
    let server = AlertReceiver::start().await;
    let with_token = receiver(&[("url", &format!("\u{feff}{}?a=b\r\n", server.url())), ("token", "tk_1\n")]);
    let with_password = receiver(&[("url", &server.url().replace("//", "//me:p%40ss@"))]);
    let taken = Delivery { status: 200, answer: "ok".to_owned(), failure: None };
    assert_eq!(send(&with_token.expect("valid"), AlertFormat::Ntfy).await, taken);
    assert_eq!(send(&with_password.expect("valid"), AlertFormat::Heartbeat).await, taken);

    let [ntfy, heartbeat] = &server.requests()[..] else { panic!("two requests") };
    assert_eq!(ntfy.line, format!("POST /{URL_SECRET}?a=b HTTP/1.1"));
    assert!(ntfy.headers["authorization"] == "Bearer tk_1" && ntfy.headers["x-title"].starts_with("=?UTF-8?B?"));
    assert_eq!(heartbeat.line, format!("GET /{URL_SECRET} HTTP/1.1"));
    assert_eq!(heartbeat.headers["authorization"], "Basic bWU6cEBzcw==");
}

#[tokio::test]
async fn a_bad_answer_is_a_failure_that_does_not_show_the_url() {
    let server = AlertReceiver::start().await;
    let elsewhere = AlertReceiver::start().await;
    let url = format!("{}?key=qu%65ry-key", server.url());
    let receiver = receiver(&[("url", &url), ("token", "tk_token")]).expect("valid");
    let answering = |head: &str, body: &str| ReceiverBehavior::Answering(head.to_owned(), body.to_owned());
    let echo = format!("<pre>\nCannot POST {url}\u{1b}[2J query-key tk_token{}", "x".repeat(100_000));
    let later = "503 No\r\nDate: Sun, 06 Nov 1994 08:49:37 GMT\r\nRetry-After: Sun, 06 Nov 1994 08:50:37 GMT";

    for (mood, wanted, delay) in [
        (answering("204 No Content", ""), "", 0),
        (ReceiverBehavior::Endless, "", 0),
        (answering("404 No", &echo), "the receiver answers with 404 Not Found", 0),
        (answering("410 No", "channel_is_archived"), "the receiver answers with 410 Gone (channel_is_archived)", 0),
        (answering("429 No\r\nRetry-After: 7", "{}"), "the receiver answers with 429 Too Many Requests", 7),
        (answering(later, ""), "the receiver answers with 503 Service Unavailable", 61),
        (answering(&format!("302 No\r\nLocation: {}", elsewhere.url()), ""), "the receiver answers with 302 Found", 0),
        (answering("200 OK", "OK (not found)"), "the receiver does not know this check", 0),
        (
            ReceiverBehavior::Closing,
            "the API server cannot reach the receiver: connection closed before message completed",
            0,
        ),
    ] {
        server.set_behavior(mood);
        let delivery = send(&receiver, AlertFormat::Slack).await;
        assert_eq!(reason(&delivery), wanted);
        assert_eq!(delivery.failure.as_ref().map_or(0, |failure| failure.retry_after.as_secs()), delay, "{wanted}");
        let shown = format!("{} {}", delivery.answer, reason(&delivery));
        let secrets = [URL_SECRET, "127.0.0.1", "ry-key", "tk_token", "\n", "\u{1b}"];
        assert!(shown.len() < 500 && !secrets.iter().any(|secret| shown.contains(secret)), "{shown}");
    }

    assert!(elsewhere.requests().is_empty());
    server.set_behavior(ReceiverBehavior::Hanging);
    let delivery = send(&receiver.with_timeout(Duration::from_millis(50)), AlertFormat::Slack).await;
    assert!(reason(&delivery).starts_with("the receiver gives no response within"), "{delivery:?}");
}

#[tokio::test]
async fn tls_needs_a_certificate_that_the_machine_or_the_secret_trusts() {
    let made = rcgen::generate_simple_self_signed(["localhost".to_owned()]).expect("a certificate");
    let key = PrivateKeyDer::try_from(made.signing_key.serialize_der()).expect("a key");
    let config = ServerConfig::builder_with_provider(Arc::new(minipod_tls::provider()));
    let config = config.with_safe_default_protocol_versions().expect("versions").with_no_client_auth();
    let acceptor =
        TlsAcceptor::from(Arc::new(config.with_single_cert(vec![made.cert.der().clone()], key).expect("TLS")));
    let server = AlertReceiver::start().await;
    let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let port = listener.local_addr().expect("an address").port();
    let state = server.state();
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            if let Ok(stream) = acceptor.accept(stream).await {
                tokio::spawn(Arc::clone(&state).serve(stream));
            }
        }
    });

    let pem = made.cert.pem();
    for (host, authority, wanted) in [
        ("localhost", "", "the API server cannot reach the receiver: invalid peer certificate: UnknownIssuer"),
        ("127.0.0.1", pem.as_str(), "the API server cannot reach the receiver: its certificate is for another host"),
        ("localhost", pem.as_str(), ""),
    ] {
        let receiver = receiver(&[("url", &format!("https://{host}:{port}/")), ("ca.crt", authority)]).expect("valid");
        assert_eq!(reason(&send(&receiver, AlertFormat::Alertmanager).await), wanted);
    }

    assert_eq!(server.requests().len(), 1);
}

#[tokio::test]
async fn a_wrong_scheme_gets_the_right_one_as_advice() {
    let plain_refusal = &b"HTTP/1.1 400 Bad Request\r\n\r\n"[..];
    let tls_alert = &[21, 3, 3, 0, 2, 2, 50][..];
    for (scheme, response, wanted) in [("https", plain_refusal, "with http://"), ("http", tls_alert, "with https://")] {
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let url = format!("{scheme}://{}/", listener.local_addr().expect("an address"));
        let serve = async {
            let (mut stream, _) = listener.accept().await.expect("a connection");
            stream.read_u8().await.expect("a request");
            stream.write_all(response).await.expect("written");
            stream
        };

        let receiver = receiver(&[("url", &url)]).expect("valid");
        let (delivery, _stream) = tokio::join!(send(&receiver, AlertFormat::Slack), serve);
        let failure = delivery.failure.expect("a failure");
        assert!(failure.reason.contains("its port answers without") && failure.advice.contains(wanted), "{failure:?}");
    }
}

#[test]
fn a_wrong_secret_is_refused_without_its_values() {
    for (values, wanted) in [
        (&[][..], "the key url"),
        (&[("url", "hidden.example/a")], "the key url"),
        (&[("url", "file:///hidden")], "the key url"),
        (&[("url", "https://hidden.example/a\nhttps://hidden.example/b")], "the key url"),
        (&[("url", "https://hidden.example"), ("token", "Bearer hidden")], "the key token"),
        (&[("url", "https://me:hidden@a.example"), ("token", "hidden")], "either"),
        (&[("url", "https://hidden.example"), ("ca.crt", "hidden")], "the key ca.crt"),
        (&[("url", "smtp://hidden.test?from=Ops <a@b.test>&to=a@b.test")], "write a space as %20"),
        (&[("url", "smtp://hidden.test?from=a@b.test")], "to=ADDRESS"),
        (&[("url", "smtp://hidden.test?to=a@b.test")], "after from="),
        (&[("url", "smtp://hidden.test?from=a@b.test&to=a@b.test%0D%0ABcc:c@d.test")], "after to="),
        (&[("url", "smtp://a@b.test@hidden.test?to=a@b.test")], "--password-file"),
    ] {
        let fault = receiver(values).err().expect("refused");
        assert!(fault.contains(wanted) && !fault.contains("hidden"), "{fault}");
    }
}

#[tokio::test]
async fn a_login_page_is_not_a_delivery() {
    let server = AlertReceiver::start().await;
    let receiver = receiver(&[("url", &server.url())]).expect("valid");
    for (format, body, is_failure) in [
        (AlertFormat::Ntfy, "\n<!DOCTYPE html><title>Sign in</title>", true),
        (AlertFormat::Slack, "ok", false),
        (AlertFormat::Heartbeat, "<html>Thanks</html>", false),
        (AlertFormat::Alertmanager, r#"<html><input type="password"></html>"#, true),
    ] {
        server.set_behavior(ReceiverBehavior::Answering("200 OK\r\nContent-Type: text/html".into(), body.into()));
        assert_eq!(reason(&send(&receiver, format).await).contains("web page"), is_failure, "{format:?}");
    }
}

#[tokio::test]
async fn a_rejected_chat_message_names_the_parameter_to_correct() {
    let server = AlertReceiver::start().await;
    for (format, parameter) in [(AlertFormat::Telegram, "chat_id"), (AlertFormat::Discord, "thread_id")] {
        server.set_behavior(ReceiverBehavior::Answering("400 No".into(), format!("wrong {parameter} hidden")));
        let receiver = receiver(&[("url", &format!("{}/?{parameter}=hidden", server.url()))]).expect("valid");

        let delivery = send(&receiver, format).await;
        assert_eq!(delivery.answer, format!("wrong {parameter} …"));
        assert!(delivery.failure.expect("a failure").advice.contains(parameter));
    }
}

#[tokio::test]
async fn telegram_discord_and_gotify_get_their_credentials_and_delays() {
    let server = AlertReceiver::start().await;
    let body = r#"{"ok":false,"description":"123:hidden","parameters":{"retry_after":17}}"#;
    server.set_behavior(ReceiverBehavior::Answering("429 No\r\nRetry-After: 6457".into(), body.into()));

    for (format, path, token, delay_s) in [
        (AlertFormat::Telegram, "/bot123:hidden/sendMessage?chat_id=-1", "", 17),
        (AlertFormat::Discord, "/hidden?thread_id=1", "", 60),
        (AlertFormat::Gotify, "/message", "hidden", 6_457),
    ] {
        let receiver = receiver(&[("url", &(server.url() + path)), ("token", token)]).expect("valid");
        let delivery = send(&receiver, format).await;
        assert!(!format!("{delivery:?}").contains("hidden"), "{delivery:?}");
        assert_eq!(delivery.failure.expect("a failure").retry_after.as_secs(), delay_s);
    }

    let [telegram, discord, gotify] = &server.requests()[..] else { panic!("three requests") };
    assert!(telegram.line.contains("/bot123:hidden/sendMessage?chat_id=-1 "), "{}", telegram.line);
    assert!(discord.line.contains("?thread_id=1&wait=true "), "{}", discord.line);
    assert_eq!(gotify.headers["x-gotify-key"], "hidden");
}
