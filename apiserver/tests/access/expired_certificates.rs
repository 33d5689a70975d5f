//! Tests of daemons whose client certificates (logins) have expired or are not yet valid.

use std::time::{Duration, SystemTime};

use minipod_client::{Client, DeleteOptions, Kubeconfig, Options, daemon::DaemonLogin};
use minipod_identity::{
    Certificate, KeyAndCertificate, NODE_REMOVED,
    authority::{CertificateAuthority, MONTH, Subject, signing_request},
    user::{MASTERS, NODES, SCHEDULER},
};
use minipod_proto::{
    Kind,
    v1::{identities_client::IdentitiesClient, nodes_client::NodesClient, *},
};
use tonic::{Code, Status};

use crate::{
    identity::{SecureCluster, list_pods},
    support::{self, eventually, node},
};

/// A key that can get certificates with any date, as if time had passed.
struct Key {
    private: String,
    request: String,
    subject: Subject,
}

impl Key {
    fn of(name: &str, group: &str) -> Key {
        let (private, request) = signing_request().expect("a key");
        let subject = Subject { name: name.into(), group: group.into(), hosts: Vec::new(), lifetime: MONTH };
        Key { private, request, subject }
    }

    fn of_node() -> Key {
        Key::of("system:node:a", NODES)
    }

    /// A client certificate that is issued this many days from now.
    fn login(&self, ca: &CertificateAuthority, days: i64) -> KeyAndCertificate {
        let shift = Duration::from_secs(days.unsigned_abs() * 86_400);
        let time = if days < 0 { SystemTime::now() - shift } else { SystemTime::now() + shift };
        let certificate = ca.sign(&self.request, &self.subject, time).expect("signed");
        KeyAndCertificate { certificate, key: self.private.clone() }
    }
}

async fn register(secure: &SecureCluster, login: &KeyAndCertificate) -> Result<(), Status> {
    let request = RegisterRequest { node: Some(node("a", "4", "8Gi", "10")), ..Default::default() };
    NodesClient::new(secure.show(login)).register(request).await.map(drop)
}

async fn renew(secure: &SecureCluster, login: &KeyAndCertificate, next: &Key) -> Result<KeyAndCertificate, Status> {
    // A list waits until the server's cache has the earlier writes.
    list_pods(secure.user("admin", MASTERS)).await?;
    let request = RenewRequest { signing_request: next.request.clone() };
    let certificate = IdentitiesClient::new(secure.show(login)).renew(request).await?.into_inner().certificate;
    Ok(KeyAndCertificate { certificate, key: next.private.clone() })
}

async fn assert_final(secure: &SecureCluster, login: &KeyAndCertificate, why: &str) {
    let refusal = renew(secure, login, &Key::of_node()).await.map(drop).expect_err(why);
    assert!(refusal.code() == Code::Unauthenticated && refusal.message().contains(why), "{refusal}");
}

#[tokio::test]
async fn an_expired_certificate_with_the_nodes_key_allows_only_renewal() {
    let secure = SecureCluster::start().await;
    let ca = &secure.authority;
    let other_ca = CertificateAuthority::create(SystemTime::now()).expect("a CA");
    for (days, state) in [(-31, "has expired"), (-3_650, "has expired"), (25, "not valid yet"), (400, "not valid yet")]
    {
        let [first, lost, second, third] = [(); 4].map(|()| Key::of_node());
        let outdated = first.login(ca, days);
        assert_final(&secure, &outdated, "no record of its key").await;
        register(&secure, &first.login(ca, 0)).await.expect("a valid login");
        assert_final(&secure, &first.login(&other_ca, days), "not issued by this cluster's CA").await;

        let who = IdentitiesClient::new(secure.show(&outdated)).who_am_i(WhoAmIRequest {}).await.map(drop);
        for response in [who, register(&secure, &outdated).await] {
            let refusal = response.expect_err(state);
            assert!(refusal.message().contains(state) && !refusal.metadata().contains_key(NODE_REMOVED), "{refusal}");
        }
        renew(&secure, &outdated, &lost).await.expect("the node does not get this answer");
        renew(&secure, &outdated, &second).await.expect("so it asks again");
        let renewed = renew(&secure, &second.login(ca, days), &third).await.expect("it was off before its first login");
        register(&secure, &renewed).await.expect("the new login");
        for former in [first, lost, second] {
            assert_final(&secure, &former.login(ca, days), "no record of its key").await;
        }
    }
}

#[tokio::test]
async fn a_removal_revokes_certificates_of_all_dates_and_a_join_records_the_key() {
    let secure = SecureCluster::start().await;
    let ca = &secure.authority;
    let key = Key::of_node();
    register(&secure, &key.login(ca, 0)).await.expect("a valid login");
    let early = Key::of_node();
    renew(&secure, &key.login(ca, 0), &early).await.expect("renewed");
    let credentials = [400, 1, 0, -400].map(|days| early.login(ca, days));
    renew(&secure, &credentials[0], &key).await.expect("renewed");
    secure.admin().delete_object(Kind::Node, "", "a", &DeleteOptions::default()).await.expect("deleted");

    // The revocation now has a date in the future, as after a removal by a server whose clock was ahead.
    let new = Key::of_node();
    let request = JoinRequest {
        token: secure.join_token("node", 1).await.bootstrap.to_string(),
        signing_request: new.request.clone(),
        name: "a".into(),
        machine: "new".into(),
        ..JoinRequest::default()
    };
    let joined = IdentitiesClient::new(secure.user("nobody", "")).join(request).await.expect("joined").into_inner();
    assert!(!Certificate::from_pem(&joined.certificate).expect("PEM").is_due(SystemTime::now()));
    assert_final(&secure, &new.login(ca, 500), "no record of its key").await;
    support::register(&secure.cluster.server, node("a", "4", "8Gi", "10")).await;
    let renewed = renew(&secure, &new.login(ca, 500), &Key::of_node()).await.expect("the key of the join");
    register(&secure, &renewed).await.expect("the new machine");
    for login in &credentials {
        assert_final(&secure, login, "node a was deleted").await;
        assert!(register(&secure, login).await.expect_err("removed").metadata().contains_key(NODE_REMOVED));
    }
}

#[tokio::test]
async fn a_name_is_free_after_the_removal_of_a_node_with_a_random_serial_number() {
    let secure = SecureCluster::start().await;
    let key = Key::of_node();
    let serial = SystemTime::UNIX_EPOCH + Duration::from_micros(0xf123_4567_89ab_cdef);
    let signed = secure.authority.sign_after(&key.request, &key.subject, SystemTime::now(), serial);
    let login = KeyAndCertificate { certificate: signed.expect("signed"), key: key.private };
    assert_eq!(Certificate::from_pem(&login.certificate).expect("PEM").issued_us(), i64::MAX);

    register(&secure, &login).await.expect("a valid login");
    secure.admin().delete_object(Kind::Node, "", "a", &DeleteOptions::default()).await.expect("deleted");
    let new = Key::of_node();
    renew(&secure, &new.login(&secure.authority, 1), &new).await.expect("a later login is not revoked");
}

#[tokio::test]
async fn of_other_users_only_a_scheduler_with_a_not_yet_valid_certificate_may_renew() {
    let secure = SecureCluster::start().await;
    let ca = &secure.authority;
    let scheduler = Key::of(SCHEDULER, "");
    assert_final(&secure, &scheduler.login(ca, -400), "has expired").await;
    assert_final(&secure, &Key::of("admin", MASTERS).login(ca, -400), "has expired").await;
    assert_final(&secure, &Key::of("admin", MASTERS).login(ca, 400), "not valid yet").await;

    let renewed = renew(&secure, &scheduler.login(ca, 800), &scheduler).await.expect("renewed");
    let renewed = Certificate::from_pem(&renewed.certificate).expect("PEM");

    // There is no way to know which of the two times is correct.
    assert!(renewed.is_valid_at(SystemTime::now()) && renewed.is_valid_at(SystemTime::now() + 27 * MONTH));
}

#[tokio::test]
async fn a_refused_daemon_heals_without_a_restart() {
    let secure = SecureCluster::start().await;
    let ca = &secure.authority;
    let node = Key::of_node();
    register(&secure, &node.login(ca, 0)).await.expect("a valid login");
    let heal = async |key: &Key, is_written_by_server: bool| {
        let files = tempfile::tempdir().expect("a directory");
        let path = files.path().join("daemon.conf");
        let write = |days| {
            let file = Kubeconfig::new(&[secure.url()], ca.certificate(), "daemon", &key.login(ca, days));
            std::fs::write(&path, file.to_yaml()).expect("written");
        };
        write(-400);

        let login = DaemonLogin::open(&path, None, "a").await.expect("a good file").expect("a login");
        let options =
            Options { credentials: Some(login.credentials.clone()), ..super::long_timeout_options(&secure.url()) };
        let client = Client::new(&options).expect("a client");
        super::refused(client.who_am_i().await, "has expired");
        if is_written_by_server {
            write(0);
        }

        tokio::spawn(async move { login.keep_renewed().await });
        eventually("the same client", || async { client.who_am_i().await.map_err(|error| error.to_string()) }).await;
    };
    let scheduler = Key::of(SCHEDULER, "");
    tokio::join!(heal(&node, false), heal(&scheduler, true));
}

#[tokio::test]
async fn an_unreachable_node_shows_its_last_authentication_failure() {
    let secure = SecureCluster::with_config(|config| config.node_grace = Duration::from_millis(400)).await;
    let known = Key::of_node();
    register(&secure, &known.login(&secure.authority, 0)).await.expect("a valid login");
    let admin = secure.admin();
    for (key, advice) in [(known, "renews it by itself"), (Key::of_node(), "minictl join TOKEN")] {
        let login = key.login(&secure.authority, -400);
        let message = eventually(advice, || async {
            register(&secure, &login).await.expect_err("expired");
            let node: Node = admin.get("", "a").await.expect("the node");
            let message = node.condition("Ready").map(|ready| ready.message.clone()).unwrap_or_default();
            if message.contains(advice) { Ok(message) } else { Err(message) }
        })
        .await;
        assert!(message.starts_with("the node has not been heard from"), "{message}");
        assert_eq!(
            message.matches("has refused its agent: the client certificate has expired").count(),
            1,
            "{message}"
        );
    }
}
