//! Tests of the requests that admission webhooks receive. The test serves the webhooks on loopback.

use std::{
    sync::{Arc, Mutex},
    time::SystemTime,
};

use minipod_identity::{
    authority::{MONTH, Subject},
    tls::{self, ClientCertificates, OwnCertificate},
};
use minipod_proto::{base64, manifest};
use serde_json::{Value as Json, json};
use tokio::{
    io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader},
    net::TcpListener,
};
use tokio_rustls::TlsAcceptor;

use super::{
    admission::{CORE, WEB, web},
    kubernetes::User,
    object, yaml,
};
use crate::identity::SecureCluster;

/// The AdmissionReviews that a test's webhooks have received, each with its webhook's name in the field `webhook`.
#[derive(Clone, Default)]
pub struct Reviews {
    received: Arc<Mutex<Vec<Json>>>,
    /// The webhooks do not respond while a test holds this lock.
    pub response_lock: Arc<tokio::sync::Mutex<()>>,
}

impl Reviews {
    pub fn take(&self) -> Vec<Json> {
        std::mem::take(&mut self.received.lock().expect("the reviews"))
    }

    /// Starts and registers a webhook that allows everything. With a `patch` it is a mutating one. `rule` has the
    /// operation, the API group and the resource.
    pub async fn add_webhook(&self, secure: &SecureCluster, name: &'static str, rule: [&str; 3], patch: Option<&str>) {
        let subject =
            Subject { name: name.into(), group: String::new(), hosts: vec!["127.0.0.1".into()], lifetime: MONTH };
        let own =
            OwnCertificate::new(&secure.authority.issue(&subject, SystemTime::now()).expect("issued")).expect("good");
        let ca = secure.authority.certificate();
        let tls = tls::server(own, ClientCertificates::of(ca).expect("a CA")).expect("TLS");
        let listener = TcpListener::bind("127.0.0.1:0").await.expect("a port");
        let [operation, group, resource] = rule;
        let mut webhook = json!({
            "name": format!("{name}.example.com"), "sideEffects": "None", "admissionReviewVersions": ["v1"],
            "rules": [{"operations": [operation], "apiGroups": [group], "apiVersions": ["v1"], "resources": [resource]}],
        });

        let url = format!("https://{}", listener.local_addr().expect("an address"));
        webhook["clientConfig"] = json!({"url": url, "caBundle": base64::encode(ca.as_bytes())});
        let mut kind = "ValidatingWebhookConfiguration";
        if patch.is_some() {
            kind = "MutatingWebhookConfiguration";
            webhook["reinvocationPolicy"] = "IfNeeded".into();
        }

        let patch = patch.map(|patch| base64::encode(yaml(patch).to_string().as_bytes()));
        tokio::spawn(self.clone().serve(name, listener, tls.into(), patch));
        secure.add(object(kind, &format!("name: {name}"), &format!("webhooks: [{webhook}]"))).await;
    }

    async fn serve(self, name: &str, listener: TcpListener, tls: TlsAcceptor, patch: Option<String>) {
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = BufReader::new(tls.accept(stream).await.expect("TLS"));
            let mut head = String::new();
            while stream.read_line(&mut head).await.is_ok_and(|bytes| bytes > 2) {}
            assert!(head.starts_with("POST / "), "{head}");
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            let mut body = vec![0; length.expect("a length")];
            stream.read_exact(&mut body).await.expect("a body");
            let mut review = serde_json::from_slice::<Json>(&body).expect("JSON")["request"].take();
            let body = json!({"response": {"uid": review["uid"], "allowed": true, "patch": patch}}).to_string();
            review["webhook"] = name.into();
            self.received.lock().expect("the reviews").push(review);
            drop(self.response_lock.lock().await);

            let response = format!("HTTP/1.1 200 OK\r\ncontent-length: {}\r\n\r\n{body}", body.len());
            stream.write_all(response.as_bytes()).await.expect("written");
            stream.flush().await.expect("sent");
        }
    }
}

#[tokio::test]
async fn a_review_has_the_object_that_is_stored_and_the_options() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let reviews = Reviews::default();
    reviews.add_webhook(&secure, "a", ["*", "", "services"], None).await;
    let service = "{metadata: {generateName: a-}, spec: {ports: [{port: 80}]}}";
    let mut stored = admin.expect(&format!("POST {CORE}/services?fieldManager=b"), service, 201).await;
    let name = stored["metadata"]["name"].as_str().expect("a name");
    admin.expect(&format!("DELETE {CORE}/services/{name}?dryRun=All"), "{propagationPolicy: Orphan}", 200).await;

    let mut got = reviews.take();
    got.retain(|review| review["operation"] != "UPDATE");
    stored["metadata"].as_object_mut().expect("metadata").remove("resourceVersion");
    assert_eq!(got[0]["object"], stored);
    assert_eq!(got[0]["options"]["fieldManager"], "b");
    let account = admin.expect(&format!("GET {CORE}/serviceaccounts/cluster-admin"), "{}", 200).await;
    assert_eq!(got[0]["userInfo"]["uid"], account["metadata"]["uid"]);
    let options = "{apiVersion: meta.k8s.io/v1, kind: DeleteOptions, propagationPolicy: Orphan, dryRun: [All]}";
    assert_eq!(got[1]["options"], yaml(options));
}

#[tokio::test]
async fn a_change_in_the_second_round_calls_the_later_webhooks_again() {
    let secure = SecureCluster::start().await;
    let reviews = Reviews::default();
    for name in ["a", "b"] {
        let patch = format!(
            "[{{op: add, path: /metadata/labels, value: {{by: {name}}}}}, {{op: add, path: /unknown, value: 1}}]"
        );
        reviews.add_webhook(&secure, name, ["CREATE", "", "secrets"], Some(&patch)).await;
    }

    let stored = secure.add(object("Secret", "name: a", "")).await;
    assert_eq!(
        reviews.take().iter().map(|review| review["webhook"].clone()).collect::<Json>(),
        json!(["a", "b", "a", "b"])
    );
    assert_eq!(stored.meta().labels["by"], "b");
}

#[tokio::test]
async fn a_webhook_changes_an_object_in_the_form_of_its_rule() {
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let reviews = Reviews::default();
    let patch = "[{op: replace, path: /note, value: seen}]";
    reviews.add_webhook(&secure, "a", ["CREATE", "events.k8s.io", "events"], Some(patch)).await;
    let event = secure.add(object("Event", "name: a", "message: new, involvedObject: {namespace: default}")).await;
    assert_eq!(event.to_json()["message"], "seen");

    let patch = "[{op: test, path: /kind, value: Scale}, {op: add, path: /spec/replicas, value: 2}]";
    reviews.add_webhook(&secure, "b", ["UPDATE", "apps", "deployments/scale"], Some(patch)).await;
    admin.expect(&format!("APPLY {WEB}?fieldManager=a"), &web(""), 201).await;
    let scale = admin.expect(&format!("PATCH {WEB}/scale"), "{spec: {replicas: 9}}", 200).await;
    assert_eq!(scale["spec"]["replicas"], 2);
}

#[tokio::test]
async fn garbage_collection_of_a_custom_resource_calls_webhooks() {
    const BACKUPS: &str = "/apis/example.com/v1/namespaces/default/backups";
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let example = manifest::parse_all(include_str!("../../../deploy/extensions/backups.yaml"), |_| Vec::new());
    secure.add(example.expect("the example").remove(0)).await;

    let reviews = Reviews::default();
    reviews.add_webhook(&secure, "a", ["DELETE", "example.com", "backups"], None).await;
    let orphan = "{metadata: {name: a, ownerReferences: [{apiVersion: v1, kind: Secret, name: gone, uid: a}]}, spec: {claim: a}}";
    admin.expect(&format!("POST {BACKUPS}"), orphan, 201).await;
    admin.until_shown(&format!("{BACKUPS}/a"), "NotFound").await;
    assert_eq!(reviews.take()[0]["userInfo"]["username"], "system:kube-controller-manager");
}

#[tokio::test]
async fn a_webhook_sees_a_new_pod_as_in_kubernetes_and_may_choose_its_class() {
    let secure = SecureCluster::start().await;
    let reviews = Reviews::default();
    secure.add(object("PriorityClass", "name: high", "value: 7")).await;
    let patch = "[{op: test, path: /spec/priority, value: 0}, {op: test, path: /status, value: {}}, \
        {op: add, path: /spec/priorityClassName, value: high}, \
        {op: add, path: /spec/containers/0/resources/limits, value: {cpu: '1'}}]";
    reviews.add_webhook(&secure, "a", ["CREATE", "", "pods"], Some(patch)).await;

    let pod = secure.add(object("Pod", "name: a", "spec: {containers: [{name: a, image: a}]}")).await.to_json();
    assert_eq!(pod["spec"]["priority"], 7);
    assert_eq!(pod["spec"]["containers"][0]["resources"]["requests"]["cpu"], "1");
    assert_eq!(pod["status"]["phase"], "Pending");
}

#[tokio::test]
async fn a_webhook_that_fails_names_the_cause() {
    const CONFIGURATIONS: &str = "/apis/admissionregistration.k8s.io/v1/validatingwebhookconfigurations";
    let secure = SecureCluster::start().await;
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let unresponsive = TcpListener::bind("127.0.0.1:0").await.expect("a port");
    let url = format!("https://{}/slow", unresponsive.local_addr().expect("an address"));
    let bundle = base64::encode(secure.authority.certificate().as_bytes());
    let configuration = |condition: &str| {
        format!(
            "{{metadata: {{name: a}}, webhooks: [{{name: a.example.com, sideEffects: None, timeoutSeconds: 1, \
             admissionReviewVersions: [v1], clientConfig: {{url: '{url}', caBundle: '{bundle}'}}, \
             rules: [{{operations: [CREATE], apiGroups: [''], apiVersions: [v1], resources: [secrets]}}], \
             matchConditions: [{{name: a, expression: '{condition}'}}]}}]}}"
        )
    };
    admin.expect(&format!("POST {CONFIGURATIONS}"), &configuration("1 +"), 422).await;
    admin.expect(&format!("POST {CONFIGURATIONS}"), &configuration("size(object.metadata.labels) > 0"), 201).await;
    admin.expect(&format!("POST {CORE}/secrets"), "{metadata: {name: a}}", 403).await;

    let status = admin.expect(&format!("POST {CORE}/secrets"), "{metadata: {name: a, labels: {a: b}}}", 500).await;
    let message = status["message"].as_str().expect("a message");
    assert!(message.contains(&format!("{url}?timeout=1s\": context deadline exceeded")), "{message}");
}
