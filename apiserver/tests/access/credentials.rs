//! Tests of the credentials issued for token Secrets and CertificateSigningRequests.

use std::process::Command;

use minipod_apiserver_storage::keys;
use minipod_identity::{Certificate, authority::KeyAndCertificate};
use minipod_proto::{
    Kind, base64,
    v1::{Object, PatchRequest, WhoAmIRequest, identities_client::IdentitiesClient, objects_client::ObjectsClient},
};
use serde_json::Value as Json;

use super::{admission::CORE, binding, kubernetes::User, object, refused, yaml};
use crate::identity::SecureCluster;

const REQUESTS: &str = "/apis/certificates.k8s.io/v1/certificatesigningrequests";
const CLIENT: &str = "signerName: kubernetes.io/kube-apiserver-client, usages: [client auth]";
const APPROVED: &str = "{status: {conditions: [{type: Approved, status: 'True'}]}}";
const CLAIMED: &str = "{metadata: {annotations: {minipod.dev/enforced: 'true'}}}";

fn decoded(value: &Json) -> String {
    String::from_utf8(base64::decode(value.as_str().expect("a text")).expect("base64")).expect("UTF-8")
}

fn token_secret(name: &str, account: &str, more: &str) -> Object {
    let metadata = format!("name: {name}, annotations: {{kubernetes.io/service-account.name: {account}}}");
    object("Secret", &metadata, &format!("type: kubernetes.io/service-account-token, {more}"))
}

/// Waits until a Secret is filled, and returns its token.
async fn token_of(admin: &User<'_>, name: &str) -> String {
    let path = format!("{CORE}/secrets/{name}");
    admin.until_shown(&path, r#""ca.crt":"#).await;
    decoded(&admin.expect(&format!("GET {path}"), "{}", 200).await["data"]["token"])
}

/// A request that openssl has made, and its key. `key` has the options of `-newkey`.
fn request_with_key(name: &str, subject: &str, spec: &str, key: &str) -> (Object, String) {
    let file = tempfile::NamedTempFile::new().expect("a file");
    let mut openssl = Command::new("openssl");
    openssl.args(["req", "-new", "-nodes", "-subj", subject, "-newkey"]).args(key.split(' '));
    let made = openssl.arg("-keyout").arg(file.path()).output().expect("openssl must be installed");
    assert!(made.status.success(), "{made:?}");
    let spec = format!("spec: {{request: '{}', {spec}}}", base64::encode(&made.stdout));
    let request = object("CertificateSigningRequest", &format!("name: {name}"), &spec);
    (request, std::fs::read_to_string(file.path()).expect("a key"))
}

fn request(name: &str, subject: &str, spec: &str) -> Object {
    request_with_key(name, subject, spec, "ed25519").0
}

/// Creates and approves a request, and returns its status when it has `text`.
async fn answer(secure: &SecureCluster, admin: &User<'_>, request: Object, text: &str) -> Json {
    let path = format!("{REQUESTS}/{}", secure.add(request).await.meta().name);
    admin.expect(&format!("PATCH {path}/approval"), APPROVED, 200).await;
    admin.until_shown(&path, text).await;
    admin.expect(&format!("GET {path}"), "{}", 200).await["status"].take()
}

/// A user who may write all parts of requests, and has `verb` on `signer`. The user `verb` has the same permissions.
async fn csr_manager<'a>(secure: &'a SecureCluster, verb: &str, signer: &str) -> User<'a> {
    let rules = format!(
        "rules: [{{apiGroups: [certificates.k8s.io], verbs: [create, get, patch, update], resources: ['*']}}, \
         {{apiGroups: [certificates.k8s.io], verbs: [{verb}], resources: [signers], resourceNames: ['{signer}']}}]"
    );
    secure.add(object("ClusterRole", &format!("name: {verb}"), &rules)).await;
    secure.add(binding("", verb, verb)).await;
    User::with_role(secure, verb, "").await
}

#[tokio::test]
async fn a_secret_token_is_revoked_with_its_secret_or_service_account() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let login = async |token: &str| secure.bearer(token).who_am_i().await;
    secure.add(token_secret("a", "bot", "")).await;
    admin.until_shown(&format!("{CORE}/events"), "FailedCreateToken").await;
    secure.add(object("ServiceAccount", "name: bot", "")).await;
    let of_former_account = "kubernetes.io/service-account.name: bot, kubernetes.io/service-account.uid: former";
    secure.add(object("Secret", &format!("name: opaque, annotations: {{{of_former_account}}}"), "")).await;
    secure.add(token_secret("early", "bot-2", "")).await;
    let first = token_of(&admin, "a").await;
    assert_eq!(login(&first).await.expect("a login").user, "system:serviceaccount:default:bot");
    let data = admin.expect(&format!("GET {CORE}/secrets/a"), "{}", 200).await["data"].take();
    assert_eq!([decoded(&data["ca.crt"]), decoded(&data["namespace"])], [secure.authority.certificate(), "default"]);

    secure.add(token_secret("own", "bot", "stringData: {token: mine}")).await;
    assert_eq!(token_of(&admin, "own").await, "mine");
    secure.add(token_secret("fixed", "bot", "immutable: true")).await;
    admin.until_shown(&format!("{CORE}/events"), "cannot take its token").await;
    secure.add(token_secret("copy", "bot", &format!("stringData: {{token: {first}}}"))).await;
    let of_copy = token_of(&admin, "copy").await;

    admin.expect(&format!("PATCH {CORE}/secrets/a"), "{data: null}", 200).await;
    let second = token_of(&admin, "a").await;
    login(&second).await.expect("the new token");
    refused(login(&first).await, "its Secret has lost it");
    admin.expect(&format!("DELETE {CORE}/secrets/a"), "{}", 200).await;
    admin.expect(&format!("GET {CORE}/secrets"), "{}", 200).await;
    refused(login(&second).await, "Secret a was deleted");

    login(&of_copy).await.expect("the copy has a token of its own");
    admin.expect(&format!("DELETE {CORE}/serviceaccounts/bot"), "{}", 200).await;
    admin.until_shown(&format!("{CORE}/secrets/copy"), "NotFound").await;
    refused(login(&of_copy).await, "ServiceAccount bot was deleted");

    for look_alike in ["opaque", "early"] {
        admin.expect(&format!("GET {CORE}/secrets/{look_alike}"), "{}", 200).await;
    }
}

#[tokio::test]
async fn an_approved_request_gets_a_certificate_or_a_reason() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let foreign = request("foreign", "/CN=ann", &CLIENT.replace("kubernetes.io", "example.com"));
    let untouched = answer(&secure, &admin, foreign, "Approved").await;
    secure.add(request("pending", "/CN=ann", CLIENT)).await;

    for (name, key, wanted_s, valid_s) in
        [("rsa", "rsa:2048", 3_600, 3_900), ("ec", "ec -pkeyopt ec_paramgen_curve:P-384", i32::MAX, 365 * 86_400)]
    {
        let spec = format!("{CLIENT}, expirationSeconds: {wanted_s}");
        let (request, key) = request_with_key(name, "/CN=ann/O=a/O=b/O=c", &spec, key);
        let certificate = decoded(&answer(&secure, &admin, request, r#""certificate":"#).await["certificate"]);
        let read = Certificate::from_pem(&certificate).expect("a certificate");
        assert_eq!(read.not_after.duration_since(read.not_before).expect("a life").as_secs(), valid_s);
        let mut api = IdentitiesClient::new(secure.show(&KeyAndCertificate { certificate, key }));
        let caller = api.who_am_i(WhoAmIRequest {}).await.expect("a login").into_inner();
        assert_eq!(format!("{} {}", caller.user, caller.groups.join(" ")), "ann a b c system:authenticated");
    }
    for (name, subject, spec, why) in [
        ("user", "/CN=system:kube-scheduler", CLIENT, "begins with"),
        ("group", "/CN=ann/O=a+O=system:masters", CLIENT, "begins with"),
        ("server", "/CN=ann", &CLIENT.replace("[", "[server auth, "), "invalid usage"),
        ("no-client", "/CN=ann", &CLIENT.replace("client auth", "digital signature"), "missing required usage"),
        ("node", "/CN=ann", &CLIENT.replace("-client", "-client-kubelet"), "join token"),
    ] {
        let status = answer(&secure, &admin, request(name, subject, spec), why).await;
        assert!(status["conditions"][1]["type"] == "Failed" && status["certificate"].is_null(), "{status}");
    }
    assert_eq!(admin.expect(&format!("GET {REQUESTS}/foreign"), "{}", 200).await["status"], untouched);
    assert!(admin.expect(&format!("GET {REQUESTS}/pending"), "{}", 200).await["status"]["certificate"].is_null());
}

#[tokio::test]
async fn approving_and_signing_need_their_verb_on_the_signer() {
    let secure = SecureCluster::start().await;
    let approver = csr_manager(&secure, "approve", "example.com/*").await;
    let signer = csr_manager(&secure, "sign", "example.com/a").await;
    secure.add(request("a", "/CN=ann", "signerName: example.com/a, usages: [client auth]")).await;
    secure.add(request("b", "/CN=ann", CLIENT)).await;
    let head = "{apiVersion: certificates.k8s.io/v1, kind: CertificateSigningRequest, metadata: {name: b}, \
        spec: {signerName: example.com/a}, ";
    for method in ["PATCH", "PUT", "APPLY"] {
        let call = format!("{method} {REQUESTS}/b/approval?fieldManager=a");
        let refusal = approver.expect(&call, &APPROVED.replacen('{', head, 1), 403).await.to_string();
        assert!(refusal.contains("user not permitted to approve requests with signerName"), "{refusal}");
    }
    signer.expect(&format!("PATCH {REQUESTS}/a/approval"), APPROVED, 403).await;

    let over_grpc = async |user: &str, patch: &str| {
        let kind = Kind::CertificateSigningRequest.name().into();
        let merge_patch = yaml(patch).to_string().into();
        let patch = PatchRequest { kind, name: "a".into(), merge_patch, status: true, ..PatchRequest::default() };
        ObjectsClient::new(secure.user(user, "")).patch(patch).await.map(|it| it.into_inner().to_json())
    };
    assert!(over_grpc("sign", APPROVED).await.expect("no change")["status"]["conditions"].is_null());
    assert!(signer.expect(&format!("PATCH {REQUESTS}/a"), APPROVED, 200).await["status"]["conditions"].is_null());
    approver.expect(&format!("PATCH {REQUESTS}/a/approval"), APPROVED, 200).await;

    let signed =
        format!("{{status: {{certificate: '{}'}}}}", base64::encode(secure.authority.certificate().as_bytes()));
    approver.expect(&format!("PATCH {REQUESTS}/a/status"), &signed, 403).await;
    assert!(over_grpc("approve", &signed).await.expect_err("no right").message().contains("not permitted to sign"));
    assert!(over_grpc("sign", &signed).await.expect("signed")["status"]["certificate"].is_string());
}

#[tokio::test]
async fn legacy_objects_get_no_credentials_until_they_are_written_again() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let mut approved = request("old", "/CN=ann", CLIENT);
    minipod_apiserver_kinds::set_status(
        approved.as_document_mut().expect("a document"),
        yaml(APPROVED)["status"].take(),
    );
    let mut secret = token_secret("old", "cluster-admin", "");
    secret.meta_mut().expect("metadata").namespace = "default".into();
    let mut store = etcd_client::Client::connect([secure.cluster.etcd.address()], None).await.expect("the store");
    for (kind, mut old) in [(Kind::CertificateSigningRequest, approved), (Kind::Secret, secret)] {
        old.meta_mut().expect("metadata").uid = kind.name().into();
        store.put(keys::object(kind, &old.key()), old.encode_inner(), None).await.expect("written");
    }
    let without_permission = csr_manager(&secure, "sign", "kubernetes.io/*").await;
    for part in ["", "/status"] {
        without_permission.expect(&format!("PATCH {REQUESTS}/old{part}"), CLAIMED, 200).await;
    }
    // The task has seen the old objects when it has served later ones.
    secure.add(token_secret("younger", "cluster-admin", "")).await;
    token_of(&admin, "younger").await;
    answer(&secure, &admin, request("younger", "/CN=ann", CLIENT), r#""certificate":"#).await;

    for (path, login) in
        [(format!("{REQUESTS}/old"), r#""certificate":"#), (format!("{CORE}/secrets/old"), r#""token":"#)]
    {
        let written = admin.expect(&format!("PATCH {path}"), "{metadata: {labels: {a: b}}}", 200).await.to_string();
        assert!(!written.contains(login), "{written}");
        admin.until_shown(&path, login).await;
    }
}
