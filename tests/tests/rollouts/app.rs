//! The fixture for guarded rollouts, which roll back automatically: a Deployment of three web servers, with its
//! ConfigMap, its Secret and its Service.

use minipod_client::{Client, Query};
use minipod_proto::guarded_rollouts::{GuardVerdict, RolloutPhase};
use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, Resource, manifest};
use minipod_tests::cluster::Cluster;
use minipod_tests::wait;
use serde_json::{Value as Json, json};

pub const BUSYBOX: &str = "minipod.local/busybox";

/// The server responds with its environment variable and its file's contents. After SIGTERM it keeps serving until the
/// nodes have stopped sending it connections.
const SERVER: &str = "trap 'sleep 2; exit' TERM; echo $GREETING `cat /secret/word` >/tmp/index.html; \
    if [ $GREETING = wrong ]; then echo cannot read the greeting; exit 1; fi; httpd -f -p 8080 -h /tmp & wait";
/// The first version's response.
pub const RESPONSE: &str = "hello first";

pub struct App {
    pub name: &'static str,
    client: Client,
    /// The first template's spec.
    pub pod_spec: Json,
    pub node_port: u16,
}

impl App {
    pub async fn create(cluster: &Cluster, name: &'static str, image: &str) -> App {
        let pod_spec = format!(
            "containers:
- name: web
  image: '{image}'
  imagePullPolicy: Never
  command: [sh, -c, {SERVER:?}]
  envFrom: [{{configMapRef: {{name: {name}}}}}]
  volumeMounts: [{{name: secret, mountPath: /secret}}]
  readinessProbe: {{httpGet: {{port: 8080}}, periodSeconds: 1, failureThreshold: 2}}
volumes: [{{name: secret, secret: {{secretName: {name}}}}}]"
        );
        let pod_spec = manifest::parse_value(&pod_spec).expect("YAML");
        let client = cluster.client().clone();
        let labels = json!({"app": name});
        let guard = json!({"minipod.dev/release": "Guarded"});
        let template = json!({"metadata": {"labels": labels}, "spec": pod_spec});
        let mut stored = Json::Null;

        for (kind, field, content) in [
            (Kind::ConfigMap, "data", json!({"GREETING": "hello"})),
            (Kind::Secret, "stringData", json!({"word": "first"})),
            (
                Kind::Deployment,
                "spec",
                json!({"replicas": 3, "selector": {"matchLabels": labels}, "template": template}),
            ),
            (Kind::Service, "spec", json!({"type": "NodePort", "selector": labels, "ports": [{"port": 8080}]})),
        ] {
            let annotations = if kind == Kind::Deployment { guard.clone() } else { json!({}) };
            let metadata = json!({"namespace": "default", "name": name, "annotations": annotations});
            let mut json = json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": metadata});
            json[field] = content;
            let object = manifest::parse(&json.to_string()).expect("a manifest").remove(0);
            stored = client.create_object(object, false).await.expect(name).to_json();
        }

        let node_port = stored["spec"]["ports"][0]["nodePort"].as_u64().and_then(|port| port.try_into().ok());
        App { name, client, pod_spec, node_port: node_port.expect("a node port") }
    }

    /// The argument for minictl.
    pub fn argument(&self) -> String {
        format!("deployment/{}", self.name)
    }

    /// Sends a merge patch to the app's object of this kind.
    pub async fn patch(&self, kind: Kind, patch: &Json) {
        let patch = patch.to_string();
        wait::until(&patch, || self.client.patch_object(kind, "default", self.name, &patch)).await;
    }

    pub async fn deployment(&self) -> Object {
        wait::until(self.name, || self.client.get_object(Kind::Deployment, "default", self.name)).await
    }

    pub async fn until_phase(&self, phase: RolloutPhase) -> GuardVerdict {
        wait::until(&format!("{} to be {phase:?}", self.name), async || {
            let deployment = self.deployment().await;
            let verdict = GuardVerdict::of(deployment.meta())
                .expect("a readable record")
                .filter(|verdict| verdict.phase == phase);
            verdict.ok_or_else(|| deployment.to_json().to_string())
        })
        .await
    }

    /// Waits until the app has three pods and all are ready. Returns them sorted by name.
    pub async fn until_three_pods(&self) -> Vec<Pod> {
        let query = Query::namespace("default").with_labels(format!("app={}", self.name));
        wait::until(&format!("three pods of {}", self.name), async || {
            let pods = self.client.list::<Pod>(&query).await.map_err(|error| error.to_string())?.items;
            let serves = |pod: &Pod| pod.condition_true("Ready") && !pod.is_terminating();
            if pods.len() == 3 && pods.iter().all(serves) { Ok(pods) } else { Err(format!("{pods:?}")) }
        })
        .await
    }
}

pub fn names(pods: &[Pod]) -> Vec<&str> {
    pods.iter().map(Resource::name).collect()
}
