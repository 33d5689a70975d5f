//! Tests of autoscalers with metrics adapters and custom resources. The test simulates the adapter's pod, and the node
//! agent's stream (session) to the API server.

use std::sync::{Arc, Mutex};

use minipod_identity::{
    authority::{MONTH, Subject},
    front_proxy,
    tls::{self, OwnCertificate},
};
use minipod_proto::{base64, manifest, v1::Object};
use serde_json::json;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader, DuplexStream};
use tokio_rustls::TlsAcceptor;

use super::{
    admission::{CORE, WEB, add_policy, web},
    daemons::{session, two_nodes, with_two_nodes},
    kubernetes::User,
    object, streams,
};
use crate::{
    identity::SecureCluster,
    support::{WAIT_TIMEOUT, eventually},
};

const SCALERS: &str = "/apis/autoscaling/v2/namespaces/default/horizontalpodautoscalers";
const API_SERVICES: &str = "/apis/apiregistration.k8s.io/v1/apiservices";
const DEPLOYMENT: &str = "apiVersion: apps/v1, kind: Deployment, name: web";
const ACCOUNT: &str = "system:serviceaccount:kube-system:horizontal-pod-autoscaler";

/// The HTTP request heads that the adapter has received, each with its sequence number on its connection.
#[derive(Clone, Default)]
struct Adapter(Arc<Mutex<Vec<(usize, String)>>>);

impl Adapter {
    /// Serves the custom and external metrics APIs from the pod `a`. It accepts only the front proxy.
    async fn start(secure: &Arc<SecureCluster>, admin: &User<'_>) -> Adapter {
        let hosts = vec!["adapter.default.svc".into()];
        let subject = Subject { name: "adapter".into(), group: String::new(), hosts, lifetime: MONTH };
        let own = OwnCertificate::new(&secure.authority.issue(&subject, std::time::SystemTime::now()).expect("issued"));
        let clients = front_proxy::authority(&secure.authority).expect("a CA");
        let tls = TlsAcceptor::from(tls::strict_server(own.expect("a key"), clients.certificate()).expect("TLS"));
        let adapter = Adapter::default();
        let mut session = session(secure, None).await;
        let node = Arc::clone(secure);
        let pod = adapter.clone();
        tokio::spawn(async move {
            loop {
                tokio::spawn(pod.clone().serve(tls.clone(), streams::accept(&node, &mut session).await));
            }
        });

        let ready =
            "{metadata: {labels: {app: a}}, status: {phase: Running, conditions: [{type: Ready, status: 'True'}]}}";
        admin.expect(&format!("PATCH {CORE}/pods/a/status"), ready, 200).await;
        secure.add(object("Service", "name: adapter", "spec: {selector: {app: a}, ports: [{port: 443}]}")).await;
        for group in ["custom", "external"] {
            register(secure, admin, group, "v1beta1").await;
        }

        adapter
    }

    /// Each metric has the value 90, except for `hangs`, `absent` and `garbage`.
    async fn serve(self, tls: TlsAcceptor, stream: DuplexStream) -> Option<()> {
        let mut stream = BufReader::new(tls.accept(stream).await.ok()?);
        for number in 0.. {
            let mut head = String::new();
            while stream.read_line(&mut head).await.ok()? > 2 {}
            let metric = head.split([' ', '?']).nth(1)?.rsplit('/').next()?;
            self.0.lock().expect("the requests").push((number, head.clone()));
            let (code, body) = match metric {
                "hangs" => std::future::pending().await,
                "absent" => (404, json!({"message": "no such series"})),
                "garbage" => (200, json!({"items": [{"value": "many"}]})),
                _ => (200, json!({"items": [{"describedObject": {"name": "a"}, "value": "90"}]})),
            };
            let response = format!("HTTP/1.1 {code} -\r\ncontent-length: {}\r\n\r\n{body}", body.to_string().len());
            stream.write_all(response.as_bytes()).await.ok()?;
            stream.flush().await.ok()?;
        }

        None
    }

    /// Waits for a request from the autoscalers. `api` is `custom` or `external`.
    async fn until_asked(&self, api: &str, version: &str, path: &str) {
        let line = format!("GET /apis/{api}.metrics.k8s.io/{version}/namespaces/default/{path} ");
        let head = eventually(&line, || async {
            let all = self.0.lock().expect("the requests");
            all.iter().map(|(_, head)| head).find(|it| it.starts_with(&line)).cloned().ok_or_else(|| format!("{all:?}"))
        });
        assert!(head.await.contains(&format!("x-remote-user: {ACCOUNT}\r\n")));
    }
}

async fn register(secure: &SecureCluster, admin: &User<'_>, api: &str, version: &str) {
    let name = format!("{version}.{api}.metrics.k8s.io");
    let bundle = base64::encode(secure.authority.certificate().as_bytes());
    let spec = format!(
        "spec: {{group: {api}.metrics.k8s.io, version: {version}, groupPriorityMinimum: 1, versionPriority: 1, \
         service: {{namespace: default, name: adapter}}, caBundle: '{bundle}'}}"
    );
    secure.add(object("APIService", &format!("name: {name}"), &spec)).await;
    admin.until_shown(&format!("{API_SERVICES}/{name}"), "Passed").await;
}

/// An autoscaler with one metric, whose target is 30 for each pod.
fn scaler(name: &str, workload: &str, kind: &str, source: &str) -> Object {
    let field = kind.to_lowercase();
    let metric = format!("type: {kind}, {field}: {{{source}, target: {{type: AverageValue, averageValue: '30'}}}}");
    let spec = format!("spec: {{scaleTargetRef: {{{workload}}}, maxReplicas: 9, metrics: [{{{metric}}}]}}");
    object("HorizontalPodAutoscaler", &format!("name: {name}"), &spec)
}

async fn admin_with_web(secure: &SecureCluster) -> User<'_> {
    let admin = User::with_role(secure, "cluster-admin", "").await;
    admin.expect(&format!("APPLY {WEB}?fieldManager=a"), &web(""), 201).await;
    admin
}

#[tokio::test]
async fn an_autoscaler_asks_the_adapters_as_kubernetes_does() {
    let secure = Arc::new(two_nodes().await);
    let admin = admin_with_web(&secure).await;
    secure.add(scaler("early", DEPLOYMENT, "External", "metric: {name: absent}")).await;
    admin.until_shown(&format!("{SCALERS}/early"), "no APIService serves external.metrics.k8s.io").await;
    admin.until_shown(&format!("{CORE}/events"), "FailedGetExternalMetric").await;

    let adapter = Adapter::start(&secure, &admin).await;
    let example = manifest::parse(include_str!("../../../deploy/extensions/queue-autoscaler.yaml"));
    secure.add(example.expect("the example").remove(0)).await;
    adapter.until_asked("external", "v1beta1", "queue_messages?labelSelector=queue%3Dorders").await;
    admin.until_shown(&format!("{WEB}/scale"), r#""spec":{"replicas":3}"#).await;
    admin.until_shown(&format!("{CORE}/events"), "New size: 3; reason: external metric queue_messages above").await;
    for (metric, message) in [("absent", "404 Not Found: no such series"), ("garbage", "many: want a quantity")] {
        secure.add(scaler(metric, DEPLOYMENT, "External", &format!("metric: {{name: {metric}}}"))).await;
        admin.until_shown(&format!("{SCALERS}/{metric}"), message).await;
    }

    register(&secure, &admin, "custom", "v1beta2").await;
    for (name, described, path) in [
        ("a", "apiVersion: networking.k8s.io/v1, kind: Ingress, name: i", "ingresses.networking.k8s.io/i"),
        ("b", "apiVersion: v1, kind: Service, name: 's?t'", "services/s%3Ft"),
        ("c", "apiVersion: v1, kind: Namespace, name: other", "metrics"),
    ] {
        let source =
            format!("metric: {{name: m, selector: {{matchLabels: {{a: b}}}}}}, describedObject: {{{described}}}");
        secure.add(scaler(name, DEPLOYMENT, "Object", &source)).await;
        adapter.until_asked("custom", "v1beta2", &format!("{path}/m?metricLabelSelector=a%3Db")).await;
        admin.until_shown(&format!("{SCALERS}/{name}"), r#""current":{"averageValue":"#).await;
    }
    let requests = adapter.0.lock().expect("the requests").clone();
    assert!(requests.iter().any(|(number, head)| *number > 0 && head.contains(ACCOUNT)), "no connection is kept");

    // A real adapter checks that its caller is authorized.
    let permission = "{verb: list, group: external.metrics.k8s.io, resource: queue_messages, namespace: default}";
    let review = format!("{{spec: {{user: '{ACCOUNT}', resourceAttributes: {permission}}}}}");
    let review = admin.expect("POST /apis/authorization.k8s.io/v1/subjectaccessreviews", &review, 201).await;
    assert_eq!(review["status"]["allowed"], true);

    // A pooled connection must not be reused once its server is no longer trusted.
    let other = base64::encode(front_proxy::authority(&secure.authority).expect("a CA").certificate().as_bytes());
    let path = format!("{API_SERVICES}/v1beta1.external.metrics.k8s.io");
    admin.expect(&format!("PATCH {path}"), &format!("{{spec: {{caBundle: '{other}'}}}}"), 200).await;
    admin.until_shown(&path, "TLS to adapter.default.svc").await;
    admin.until_metric(r#"aggregator_unavailable_apiservice{name="v1beta1.external.metrics.k8s.io"} 1"#).await;
    admin.until_metric(r#"aggregator_unavailable_apiservice_total{name="v1beta1.external.metrics.k8s.io","#).await;
}

#[tokio::test]
async fn a_custom_resource_is_scaled_through_its_scale() {
    const FARMS: &str = "/apis/example.com/v1/namespaces/default/farms";
    let secure = Arc::new(two_nodes().await);
    let admin = User::with_role(&secure, "cluster-admin", "").await;
    let adapter = Adapter::start(&secure, &admin).await;
    let spec = "spec: {group: example.com, scope: Namespaced, names: {plural: farms, kind: Farm}, \
        versions: [{name: v1, \
        served: true, storage: true, schema: {openAPIV3Schema: {type: object, x-kubernetes-preserve-unknown-fields: \
        true}}, subresources: {scale: {specReplicasPath: .spec.size, statusReplicasPath: .status.size, \
        labelSelectorPath: .spec.pods}}}]}";
    secure.add(object("CustomResourceDefinition", "name: farms.example.com", spec)).await;
    add_policy(&secure, "UPDATE", "farms/scale", "object.metadata.name != 'fixed'").await;

    for (name, kind, spec, reason) in [
        ("good", "Farm", "size: 1, pods: app=a", "lastScaleTime"),
        ("fixed", "Farm", "size: 1, pods: app=a", "FailedUpdateScale"),
        ("off", "Farm", "size: 0, pods: app=a", "ScalingDisabled"),
        ("blind", "Farm", "size: 1", "InvalidSelector"),
        ("other", "Barn", "size: 1", "no matches for kind"),
    ] {
        let farm = format!("{{metadata: {{name: '{name}'}}, spec: {{{spec}}}}}");
        admin.expect(&format!("POST {FARMS}"), &farm, 201).await;
        let workload = format!("apiVersion: example.com/v1, kind: {kind}, name: '{name}'");
        secure.add(scaler(&format!("of-{name}"), &workload, "Pods", "metric: {name: rate}")).await;
        admin.until_shown(&format!("{SCALERS}/of-{name}"), reason).await;
    }

    adapter.until_asked("custom", "v1beta1", "pods/*/rate?labelSelector=app%3Da").await;
    admin.until_shown(&format!("{FARMS}/good"), r#""size":3"#).await;
    admin.until_shown(&format!("{CORE}/events"), "FailedRescale").await;
}

/// Each hanging autoscaler waits for 10 s. If they shared the single worker slot with other tasks, they would hold it
/// for longer than the test waits.
#[tokio::test]
async fn a_hanging_adapter_fails_only_its_own_autoscalers() {
    let secure = Arc::new(with_two_nodes(SecureCluster::with_config(|config| config.controller_tasks = 1).await).await);
    let admin = admin_with_web(&secure).await;
    let adapter = Adapter::start(&secure, &admin).await;
    for number in 0..WAIT_TIMEOUT.as_secs() / 10 + 2 {
        secure.add(scaler(&format!("waiting-{number}"), DEPLOYMENT, "External", "metric: {name: hangs}")).await;
    }

    adapter.until_asked("external", "v1beta1", "hangs").await;
    let source = "metric: {name: rate}, describedObject: {apiVersion: v1, kind: Service, name: a}";
    secure.add(scaler("other", DEPLOYMENT, "Object", source)).await;
    admin.until_shown(WEB, r#""updatedReplicas":3"#).await;
    admin.until_shown(&format!("{SCALERS}/waiting-0"), "no response within 10 s").await;
}
