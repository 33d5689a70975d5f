//! Tests mutual TLS between datastore members, with real processes that have valid and invalid certificates.

use crate::server::{Server, until};
use minipod_store::admin::certs;
use minipod_store::members::{Members, parse_members};
use std::path::Path;

fn members(list: &str) -> Members {
    parse_members(list).expect("members")
}

/// Configures TLS for the server, with the certificate `name` from `dir` and the CA from `ca`.
fn with_certificate(server: &mut Server, dir: &Path, name: &str, ca: &Path) {
    for (flag, file) in [
        ("--peer-cert-file", dir.join(format!("{name}.pem"))),
        ("--peer-key-file", dir.join(format!("{name}-key.pem"))),
        ("--peer-trusted-ca-file", ca.join("ca.pem")),
    ] {
        server.args.extend([flag.to_owned(), file.display().to_string()]);
    }
}

/// Members of a new cluster with `https` addresses, which are not started yet.
fn cluster(root: &Path, names: &[&str]) -> Vec<Server> {
    let mut servers: Vec<Server> = names.iter().map(|name| Server::new(root, name)).collect();
    let list: Vec<String> = servers.iter().map(|server| format!("{}=https://{}", server.name, server.peer)).collect();
    for server in &mut servers {
        server.args = vec!["--initial-cluster".to_owned(), list.join(",")];
    }
    servers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_use_tls_and_reject_untrusted_peers() {
    let root = tempfile::tempdir().expect("a directory");
    let ours = root.path().join("ours");
    let theirs = root.path().join("theirs");
    certs::generate(&ours, &members("a=https://127.0.0.1:1,b=https://127.0.0.1:1,c=https://127.0.0.1:1"), 1)
        .expect("certs");
    let mut servers = cluster(root.path(), &["a", "b", "c"]);
    for server in &mut servers {
        let name = server.name.clone();
        with_certificate(server, &ours, &name, &ours);
        server.start();
    }
    let mut client = servers[0].client().await;
    client.put("k", "v", None).await.expect("put");
    let mut other = servers[1].client().await;
    assert_eq!(other.get("k", None).await.expect("get").kvs().len(), 1);

    // Four processes from outside the cluster try to join and must fail. They have, in this order: a certificate signed
    // by another CA, trust in another CA, an expired certificate, and (`plain`) no certificate.
    //
    // The error is specific only if the outsider rejects the server's certificate. A rejection by the server may appear
    // as a mere "transport error", because in TLS 1.3 a client sends data before the server has checked its certificate
    // (RFC 8446, 4.4.2.4).
    certs::generate(&theirs, &members("x=https://127.0.0.1:1"), 1).expect("certs");
    certs::generate(&ours, &members("old=https://127.0.0.1:1"), 0).expect("certs");
    certs::generate(&ours, &members("d=https://127.0.0.1:1"), 1).expect("certs");
    let peer_address = servers[0].peer;
    for (index, (dir, name, ca, words)) in [
        (&theirs, "x", &ours, &["transport error"][..]),
        // Both CAs have the same name, so only the signature shows the difference.
        (&ours, "d", &theirs, &["UnknownIssuer", "BadSignature"]),
        (&ours, "old", &ours, &["transport error"]),
    ]
    .into_iter()
    .enumerate()
    {
        let mut outsider = Server::new(root.path(), &format!("stranger{index}"));
        outsider.args = vec!["--join".to_owned(), format!("https://{peer_address}")];
        with_certificate(&mut outsider, dir, name, ca);
        let message = outsider.start_refused();
        assert!(
            words.iter().any(|word| message.contains(word)) && message.contains("join"),
            "{name}: {words:?} not in {message}"
        );
    }
    let mut plain = Server::new(root.path(), "plain");
    plain.args = vec!["--join".to_owned(), format!("http://{peer_address}")];
    assert!(plain.start_refused().contains("join"));
    let names = |list: etcd_client::MemberListResponse| -> Vec<String> {
        list.members().iter().map(|member| member.name().to_owned()).collect()
    };
    let mut known = names(client.member_list().await.expect("list"));
    known.sort();
    assert_eq!(known, ["a", "b", "c"], "no stranger has become a member");

    // A member can join with a certificate that the same CA issued later.
    let mut late = Server::new(root.path(), "d");
    late.args = vec!["--join".to_owned(), format!("https://{peer_address}")];
    with_certificate(&mut late, &ours, "d", &ours);
    late.start();
    // It serves clients once it is a voter.
    until("the new member reads", async || match late.client().await.get("k", None).await {
        Ok(response) if response.kvs().len() == 1 => Ok(()),
        other => Err(format!("{other:?}")),
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_certificate_must_match_the_dialled_host() {
    let root = tempfile::tempdir().expect("a directory");
    let dir = root.path().join("certs");
    certs::generate(&dir, &members("a=https://127.0.0.1:1,b=https://elsewhere:1"), 1).expect("certs");
    let mut servers = cluster(root.path(), &["a", "b"]);
    for server in &mut servers {
        let name = server.name.clone();
        with_certificate(server, &dir, &name, &dir);
        server.start();
    }

    until("a refuses b, whose certificate names another host", async || {
        let log = servers[0].log();
        let log = log.to_lowercase();
        if log.contains("not valid for name") || log.contains("notvalidforname") { Ok(()) } else { Err(log) }
    })
    .await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn members_use_replaced_certificates_without_a_restart() {
    let root = tempfile::tempdir().expect("a directory");
    let used = root.path().join("used");
    let renewed = root.path().join("renewed");
    let both = members("a=https://127.0.0.1:1,b=https://127.0.0.1:1");
    certs::generate(&used, &both, 0).expect("expired certificates");
    let mut servers = cluster(root.path(), &["a", "b"]);
    for server in &mut servers {
        let name = server.name.clone();
        with_certificate(server, &used, &name, &used);
        server.start();
    }
    until("a refuses the expired certificate of b", async || {
        let log = servers[0].log().to_lowercase();
        if log.contains("expired") { Ok(()) } else { Err(log) }
    })
    .await;

    // The replacement files also come from a different CA.
    certs::generate(&renewed, &both, 1).expect("certificates");
    std::fs::remove_dir_all(&used).expect("removed");
    std::fs::rename(&renewed, &used).expect("renamed");
    servers[0].client().await.put("k", "v", None).await.expect("a write, which needs both members");
}

#[test]
fn files_and_addresses_are_validated_before_startup() {
    let root = tempfile::tempdir().expect("a directory");
    let dir = root.path().join("certs");
    certs::generate(&dir, &members("a=https://127.0.0.1:1"), 1).expect("certs");

    // Existing certificates are not replaced, and a member name cannot be used for path traversal.
    assert!(certs::generate(&dir, &members("a=https://127.0.0.1:1"), 1).is_err());

    // A call that fails on its second member leaves no files of the first behind.
    assert!(certs::generate(&dir, &members("0=https://127.0.0.1:1,a=https://127.0.0.1:2"), 1).is_err());
    certs::generate(&dir, &members("0=https://127.0.0.1:1"), 1).expect("the call is repeated without the old member");
    for name in ["../a", "ca", ".", "a b"] {
        let message =
            certs::generate(&dir, &members(&format!("{name}=https://h:1")), 1).expect_err("refused").to_string();
        assert!(message.contains(name), "{message}");
    }

    let refused = |change: &dyn Fn(&mut Server)| {
        let mut server = cluster(root.path(), &["a"]).remove(0);
        change(&mut server);
        let message = server.start_refused();
        assert!(!server.dir.exists(), "{message}");
        message
    };
    let message = refused(&|_| {});
    assert!(
        message.contains("it must begin with http://") && message.contains("--peer-cert-file is not given"),
        "{message}"
    );

    let message = refused(&|server| server.args.extend(["--peer-cert-file", "x"].map(str::to_owned)));
    assert!(message.contains("--peer-key-file is missing"), "{message}");
    let message = refused(&|server| with_certificate(server, &dir, "b", &dir));
    assert!(message.contains("b.pem") && message.contains("No such file"), "{message}");

    std::fs::write(dir.join("c.pem"), "no certificate").expect("written");
    std::fs::write(dir.join("c-key.pem"), "no key").expect("written");
    let message = refused(&|server| with_certificate(server, &dir, "c", &dir));
    assert!(message.contains("c.pem") && message.contains("must be a PEM certificate"), "{message}");
}
