//! A fixture for one namespace's pods and Sidecar objects, which inject a container (a "helper" in the API) into
//! running pods.

use minipod_client::{ChangeKind, Client, DeleteOptions, ExecOutput, Query};
use minipod_proto::sidecars::{Phase, Sidecar, Status};
use minipod_proto::v1::{ExecStart, Object, Pod};
use minipod_proto::{Kind, Resource, manifest};
use minipod_tests::cluster::{Cluster, text};
use minipod_tests::wait;
use serde_json::Value as Json;

use super::processes::Processes;

/// The fields of an app's container, except for its command.
pub const APP: &str = "name: app, image: minipod.local/busybox, imagePullPolicy: Never";

/// The script of a web server that only its own pod reaches.
pub const SERVER: &str = "echo app >/tmp/index.html; httpd -f -p 127.0.0.1:8080 -h /tmp";
/// The script of a proxy for that server.
pub const PROXY: &str = "nc -ll -p 8000 -e nc 127.0.0.1 8080";

/// The field `command` for a script whose last command runs until SIGTERM.
pub fn script(text: &str) -> String {
    format!("command: [sh, -c, 'trap exit TERM; {text} & wait']")
}

/// The spec that the tests change with merge patches. The argument is the sidecar's version.
const SPEC: &str = "
selector: {}
container:
  name: helper
  image: minipod.local/busybox
  imagePullPolicy: IfNotPresent
  command: [sh, -c, 'trap \"echo end $0; exit 0\" TERM; echo start $0; sleep infinity & wait']
  args: [v1]
rollout: {steps: [100%], pauseSeconds: 0, deadlineSeconds: 3600}";

/// One namespace. Parameters with the name `fields` are YAML in flow style, without the outer braces.
pub struct TestNamespace {
    pub client: Client,
    pub namespace: String,
}

/// A Sidecar or a ClusterSidecar in a cluster.
pub struct SidecarRef {
    client: Client,
    kind: Kind,
    namespace: String,
    name: String,
}

fn yaml(text: &str) -> Json {
    manifest::parse_value(text).unwrap_or_else(|problems| panic!("{text}: {problems}"))
}

fn merge(target: &mut Json, patch: Json) {
    match (target, patch) {
        (Json::Object(target), Json::Object(patch)) => {
            patch.into_iter().for_each(|(key, value)| merge(target.entry(key).or_insert(Json::Null), value));
        }
        (target, patch) => *target = patch,
    }
}

impl TestNamespace {
    pub async fn new(cluster: &Cluster, namespace: &str) -> TestNamespace {
        let team = TestNamespace { client: cluster.client().clone(), namespace: namespace.to_owned() };
        team.add(Kind::Namespace, namespace, "").await;
        team
    }

    fn namespace_of(&self, kind: Kind) -> &str {
        if kind.namespaced() { &self.namespace } else { "" }
    }

    pub async fn add(&self, kind: Kind, name: &str, fields: &str) -> Object {
        let metadata = format!("{{name: {name}, namespace: '{}'}}", self.namespace_of(kind));
        let text = format!("{{apiVersion: {}, kind: {kind}, metadata: {metadata}, {fields}}}", kind.api_version());
        let object = manifest::parse(&text).unwrap_or_else(|problems| panic!("{text}: {problems}")).remove(0);
        self.client.create_object(object, false).await.unwrap_or_else(|error| panic!("{text}: {error}"))
    }

    pub async fn patch(&self, kind: Kind, name: &str, fields: &str) {
        let patch = yaml(&format!("{{{fields}}}")).to_string();
        self.client.patch_object(kind, self.namespace_of(kind), name, &patch).await.expect("patched");
    }

    pub async fn add_pod(&self, name: &str, pod_fields: &str, app_fields: &str) {
        let app = format!("{{{APP}, command: [sh, -c, 'trap exit TERM; sleep infinity & wait'], {app_fields}}}");
        self.add(Kind::Pod, name, &format!("spec: {{containers: [{app}], {pod_fields}}}")).await;
    }

    /// Creates the Deployment `web`, and waits until its pods are ready.
    pub async fn add_deployment(&self, replicas: usize, pod_fields: &str, app_fields: &str) {
        let pod = format!("{{containers: [{{{APP}, {app_fields}}}], {pod_fields}}}");
        let template = format!("template: {{metadata: {{labels: {{app: web}}}}, spec: {pod}}}");
        let spec = format!("spec: {{replicas: {replicas}, selector: {{matchLabels: {{app: web}}}}, {template}}}");
        self.add(Kind::Deployment, "web", &spec).await;
        wait::until("the pods", async || (self.pods().await.len() == replicas).then_some(()).ok_or("too few")).await;
        self.until_ready().await;
    }

    pub async fn store_revision(&self) -> i64 {
        self.client.list::<Pod>(&Query::namespace(&self.namespace)).await.expect("a list").revision
    }

    /// The pod after each change since datastore revision `start`.
    pub async fn changes_since(&self, start: i64) -> Vec<Pod> {
        self.patch(Kind::Pod, self.pods().await[0].name(), "metadata: {labels: {last: change}}").await;
        let mut watch = self.client.watch::<Pod>(&Query::namespace(&self.namespace), start).await.expect("a watch");
        let mut pods: Vec<Pod> = Vec::new();
        while pods.last().is_none_or(|pod| !pod.meta().labels.contains_key("last")) {
            if let ChangeKind::Modified(pod) = watch.next().await.expect("a change").expect("no end").kind {
                pods.push(pod);
            }
        }
        pods
    }

    /// Creates the Sidecar `tool`.
    pub async fn add_sidecar(&self, fields: &str) -> SidecarRef {
        self.add_sidecar_as(Kind::Sidecar, "tool", fields).await
    }

    pub async fn add_sidecar_as(&self, kind: Kind, name: &str, fields: &str) -> SidecarRef {
        let mut spec = yaml(SPEC);
        merge(&mut spec, yaml(&format!("{{{fields}}}")));
        self.add(kind, name, &format!("spec: {spec}")).await;
        SidecarRef { client: self.client.clone(), kind, namespace: self.namespace_of(kind).into(), name: name.into() }
    }

    pub async fn pods(&self) -> Vec<Pod> {
        let query = Query::namespace(&self.namespace);
        wait::until("a list of pods", || self.client.list::<Pod>(&query)).await.items
    }

    pub async fn processes(&self) -> Processes {
        Processes::of(&self.pods().await)
    }

    /// Waits until each pod satisfies the condition, and returns their processes.
    pub async fn until_pods(&self, what: &str, condition: impl Fn(&Pod) -> bool) -> Processes {
        wait::until(&format!("the pods in {} to be {what}", self.namespace), async || {
            let pods = self.pods().await;
            match pods.iter().find(|pod| !condition(pod)) {
                Some(pod) => Err(format!("{}\n{:?}", Object::from(pod.clone()).to_json(), pod.status().helpers)),
                None => Ok(Processes::of(&pods)),
            }
        })
        .await
    }

    pub async fn until_ready(&self) -> Processes {
        self.until_pods("ready", |pod| pod.condition_true("Ready")).await
    }

    pub async fn until_without_sidecars(&self) {
        self.until_pods("without helpers", |pod| {
            let spec = pod.spec();
            spec.helpers.is_empty()
                && spec.init_containers.is_empty()
                && pod.status().init_container_statuses.is_empty()
        })
        .await;
    }

    /// Checks that the pods are ready, that their apps are the processes of `before`, and that exactly these versions
    /// of the sidecar run.
    pub async fn assert_runs(&self, before: &Processes, versions: &[&str]) -> Processes {
        let now = self.until_ready().await;
        assert_eq!(now.apps(), before.apps(), "{}: an app has changed", self.namespace);
        assert_eq!(now.versions(), versions, "{}", self.namespace);
        for pod in self.pods().await {
            assert_eq!(pod.status().container_statuses[0].restart_count, 0, "{}", pod.key());
        }
        now
    }

    /// Runs a script in a container, and returns its standard output.
    pub async fn exec(&self, pod: &str, container: &str, script: &str) -> String {
        let start = ExecStart {
            namespace: self.namespace.clone(),
            pod: pod.to_owned(),
            container: container.to_owned(),
            command: ["sh", "-c", script].map(str::to_owned).into(),
            ..ExecStart::default()
        };
        let mut exec = self.client.exec(start).await.expect(script);
        let mut output = Vec::new();

        loop {
            match exec.next().await.expect(script) {
                ExecOutput::Stdout(data) => output.extend_from_slice(&data),
                ExecOutput::Stderr(data) => eprint!("{}", text(&data)),
                ExecOutput::Exit(_) => return text(&output).trim_end().to_owned(),
            }
        }
    }
}

impl SidecarRef {
    /// Merges these fields into the spec.
    pub async fn change(&self, fields: &str) {
        let patch = yaml(&format!("spec: {{{fields}}}")).to_string();
        self.client.patch_object(self.kind, &self.namespace, &self.name, &patch).await.expect(fields);
    }

    /// Changes the spec, and waits until the rollout is complete.
    pub async fn release(&self, fields: &str) -> Status {
        self.change(fields).await;
        self.until_ended(Phase::Complete).await
    }

    pub async fn delete(&self) {
        let options = DeleteOptions::default();
        self.client.delete_object(self.kind, &self.namespace, &self.name, &options).await.expect("deleted");
    }

    /// Waits until the status describes the current spec and satisfies the condition.
    pub async fn until(&self, what: &str, condition: impl Fn(&Status) -> bool) -> Sidecar {
        wait::until(&format!("{what} of {}/{}", self.namespace, self.name), async || {
            let object = self.client.get_object(self.kind, &self.namespace, &self.name).await;
            let object = object.map_err(|error| error.to_string())?;
            let sidecar = object.as_document().and_then(Sidecar::read).expect("a Sidecar");
            if sidecar.status.observed_generation == sidecar.metadata.generation && condition(&sidecar.status) {
                return Ok(sidecar);
            }
            Err(format!("{:?}", Status { revisions: Vec::new(), ..sidecar.status }))
        })
        .await
    }

    /// Waits until the rollout has finished, and asserts its final phase.
    pub async fn until_ended(&self, phase: Phase) -> Status {
        let has_ended = |status: &Status| matches!(status.phase, Phase::Complete | Phase::RolledBack | Phase::Failed);
        let status = self.until("the end of the release", has_ended).await.status;
        assert_eq!(status.phase, phase, "{}/{}: {}", self.namespace, self.name, status.message);
        status
    }

    /// Waits until the status lists a pod with this reason.
    pub async fn until_problem(&self, reason: &str) -> Status {
        self.until(reason, |status| status.problems.iter().any(|problem| problem.reason == reason)).await.status
    }
}
