//! Sends e-mail to Debian's aiosmtpd, which `smtp_server.py` configures.

use std::process::Stdio;

use minipod_proto::alerts::AlertFormat;
use serde::{Deserialize, de::DeserializeOwned};
use tokio::{
    io::{AsyncBufReadExt, BufReader, Lines},
    process::{ChildStdout, Command},
};

use crate::delivery::{reason, receiver, send};

const PASSWORD: &str = "hidden p@ss";

#[derive(Deserialize)]
struct Ports {
    starttls: u16,
    implicit: u16,
    plain: u16,
}

#[derive(Deserialize)]
struct Mail {
    from: String,
    to: Vec<String>,
    subject: String,
    text: String,
    logins_without_tls: u32,
}

async fn next<T: DeserializeOwned>(output: &mut Lines<BufReader<ChildStdout>>) -> T {
    let line = output.next_line().await.expect("a line").expect("the package python3-aiosmtpd");
    serde_json::from_str(&line).expect("JSON")
}

#[tokio::test]
async fn mail_is_sent_only_over_verified_tls() {
    let dir = tempfile::tempdir().expect("a directory");
    let made = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
    let pem = made.cert.pem();
    let ca = pem.as_str();
    std::fs::write(dir.path().join("cert.pem"), ca).expect("written");
    std::fs::write(dir.path().join("key.pem"), made.signing_key.serialize_pem()).expect("written");

    let mut server = Command::new("/usr/bin/python3")
        .args(["-c", include_str!("smtp_server.py")])
        .current_dir(dir.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .kill_on_drop(true)
        .spawn()
        .expect("Python");
    let mut output = BufReader::new(server.stdout.take().expect("a pipe")).lines();
    let ports: Ports = next(&mut output).await;
    let url = |scheme: &str, port: u16| {
        format!("{scheme}://me@example.test@127.0.0.1:{port}?to=ops+home@example.test,boss@example.test")
    };

    for (url, password, ca, wanted) in [
        (url("smtp", ports.plain), PASSWORD, ca, "STARTTLS is not supported"),
        (url("smtps", ports.starttls), PASSWORD, ca, "does not start with TLS"),
        (url("smtp", ports.starttls), PASSWORD, "", "UnknownIssuer"),
        (url("smtps", ports.implicit), PASSWORD, "", "UnknownIssuer"),
        (url("smtp", ports.starttls), "hidden typo", ca, "responds with 535"),
        (url("smtp", ports.starttls) + ",a@other.test", PASSWORD, ca, "responds with 550"),
    ] {
        let receiver = receiver(&[("url", &url), ("token", password), ("ca.crt", ca)]).expect("valid");
        let delivery = send(&receiver, AlertFormat::Email).await;
        assert!(reason(&delivery).contains(wanted), "{url}: {delivery:?}");
        assert!(!format!("{delivery:?}").contains("hidden"), "{delivery:?}");
    }

    let with_password = url("smtps", ports.implicit).replace("@127", ":hidden%20p%40ss@127").replace(',', "%2C%20");
    for (url, password, from) in [
        (url("smtp", ports.starttls), PASSWORD, "me@example.test"),
        (with_password + "&from=cluster@example.test", "", "cluster@example.test"),
    ] {
        let receiver = receiver(&[("url", &url), ("token", password), ("ca.crt", ca)]).expect("valid");
        assert!(reason(&send(&receiver, AlertFormat::Slack).await).contains("does not match"));
        let delivery = send(&receiver, AlertFormat::Email).await;
        assert_eq!((delivery.status, reason(&delivery)), (250, ""));

        let mail: Mail = next(&mut output).await;
        assert_eq!(mail.from, from);
        assert_eq!(mail.to, ["ops+home@example.test", "boss@example.test"]);
        assert_eq!(mail.subject, "Büro: AlarmTest alarmtarget/");
        assert!(mail.text.contains("this is a test"), "{}", mail.text);
        assert_eq!(mail.logins_without_tls, 0);
    }
}

#[test]
fn no_damaged_mail_url_appears_in_an_error() {
    let mut random = fastrand::Rng::with_seed(1);
    let mut errors = 0;
    for _ in 0..1_000 {
        let mut url = "smtp://hidden:hidden@hidden.test:587?from=hidden@a.test&to=hidden@b.test".to_owned();
        let piece = random.choice(["@", ":", "/", "?", "&", "#", ",", "%0D%0A", "ü"]).expect("a piece");
        url.insert_str(random.usize(..=url.len()), piece);
        if let Err(error) = receiver(&[("url", &url)]) {
            assert!(error.starts_with("want") && !error.contains("hidden"), "{url}: {error}");
            errors += 1;
        }
    }
    assert!((1..1_000).contains(&errors));
}
