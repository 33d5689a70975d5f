//! Gives the same objects and changes to minipod's controllers and to kube-controller-manager, and compares the states
//! to which they converge. No pod runs: this test sets the status of each pod based on its image name.
//!
//! `scenarios.txt` has the steps. `scenario-states.txt` has the state after each step, as recorded from Kubernetes
//! 1.33.4. So only the test that checks this file needs Kubernetes.

use std::collections::BTreeMap;
use std::time::{Duration, Instant, SystemTime};

use futures_util::{StreamExt, stream};
use minictl_machine::local::Store;
use minipod_proto::Kind;
use minipod_proto::manifest::parse_value;
use minipod_proto::v1::Time;
use minipod_tests::plane::{ControlPlane, Port};
use minipod_tests::rest::{JSON, RestClient};
use serde_json::{Value as Json, json};

const STEPS: &str = include_str!("scenarios.txt");
const STATES: &str = include_str!("scenario-states.txt");
const MERGE: &str = "application/merge-patch+json";
/// Kubernetes has converged when nothing has changed for this long. Its Job controller batches changes for a second.
const IDLE_PERIOD: Duration = Duration::from_secs(5);
/// The fields of an object that are compared, besides its status.
const FIELDS: &str = "/spec/replicas /revision /spec/template/spec/containers/0/image /spec/containers/0/image \
    /spec/containers/0/resources /spec/hostname /spec/subdomain /spec/volumes/0/persistentVolumeClaim/claimName \
    /spec/affinity/nodeAffinity/requiredDuringSchedulingIgnoredDuringExecution/nodeSelectorTerms/0/matchFields/0/values/0 \
    /metadata/finalizers /metadata/labels/app /metadata/labels/batch.kubernetes.io~1job-completion-index \
    /metadata/annotations/batch.kubernetes.io~1job-index-failure-count /metadata/annotations/deployment.kubernetes.io~1revision \
    /metadata/annotations/deployment.kubernetes.io~1revision-history /metadata/annotations/note /ports /subsets/0/ports";
/// The fields of a status that are not compared.
const VARYING: &str =
    "startTime completionTime observedGeneration currentRevision updateRevision conditions terminatingReplicas";

/// The namespace of one scenario at one server.
struct ScenarioNamespace<'a> {
    rest: &'a RestClient,
    name: &'a str,
    kinds: Vec<Kind>,
}

fn list(json: &Json) -> &[Json] {
    json.as_array().map_or(&[], Vec::as_slice)
}

fn plain(json: &Json) -> String {
    json.to_string().replace('"', "")
}

fn merge(into: &mut Json, patch: Json) {
    match patch {
        Json::Object(fields) if into.is_object() => {
            fields.into_iter().for_each(|(name, value)| merge(&mut into[name], value))
        }
        other => *into = other,
    }
}

/// The defaults for a new object, to which a step adds its fields.
fn base(kind: Kind, name: &str) -> Json {
    let labels = json!({"app": name});
    let policy = if kind == Kind::Job { "Never" } else { "Always" };
    let container = json!({"name": "c", "image": "good", "ports": [{"name": "http", "containerPort": 8080}]});
    let pod = json!({"containers": [container], "restartPolicy": policy, "terminationGracePeriodSeconds": 0});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let mut object = match kind {
        Kind::Pod => json!({"spec": pod}),
        Kind::Job => json!({"spec": {"template": template}}),
        Kind::ReplicationController => json!({"spec": {"template": template}}),
        Kind::Service => json!({"spec": {"selector": labels, "ports": [{"port": 80}]}}),
        _ if kind.group() == "apps" => json!({"spec": {"selector": {"matchLabels": labels}, "template": template}}),
        _ => json!({}),
    };
    merge(&mut object, json!({"apiVersion": kind.api_version(), "kind": kind.name(), "metadata": {"name": name}}));
    object
}

impl ScenarioNamespace<'_> {
    fn path(&self, kind: Kind) -> String {
        let root = if kind.group().is_empty() { "api" } else { "apis" };
        format!("/{root}/{}/namespaces/{}/{}", kind.api_version(), self.name, kind.plural())
    }

    async fn send(&self, method: &str, path: &str, body: &Json) -> (u16, Json) {
        let media_type = if method == "PATCH" { MERGE } else { JSON };
        let body = if body.is_null() { String::new() } else { body.to_string() };
        let (code, answer) = self.rest.send(method, path, media_type, body).await.expect(path);
        (code, serde_json::from_slice(&answer).expect("JSON"))
    }

    async fn all(&self, kind: Kind) -> Vec<Json> {
        list(&self.send("GET", &self.path(kind), &Json::Null).await.1["items"]).to_vec()
    }

    /// Performs a step. Returns whether the server has accepted it.
    async fn perform(&self, step: &str) -> bool {
        let words: Vec<&str> = step.splitn(4, ' ').chain([""]).collect();
        let kind = Kind::parse(words[1]).expect(step);
        let mut name = words[2].to_owned();
        if name == "*" {
            name = plain(&self.all(kind).await[0]["metadata"]["name"]);
        }

        // `IMAGE(x)` and `OWNER(KIND NAME)` are macros that expand to longer YAML.
        let mut fields = words[3].to_owned();
        while let Some((before, (argument, after))) =
            fields.split_once('(').and_then(|(a, b)| Some((a, b.split_once(')')?)))
        {
            fields = if let Some(before) = before.strip_suffix("IMAGE") {
                format!("{before}template: {{spec: {{containers: [{{name: c, image: {argument}}}]}}}}{after}")
            } else {
                let (kind, name) =
                    argument.split_once(' ').map(|(kind, name)| (Kind::parse(kind).expect(step), name)).expect(step);
                let uid =
                    self.send("GET", &format!("{}/{name}", self.path(kind)), &Json::Null).await.1["metadata"]["uid"]
                        .take();
                let owner = json!({"apiVersion": kind.api_version(), "kind": kind.name(), "name": name, "uid": uid.as_str().unwrap_or("gone"), "blockOwnerDeletion": true});
                format!("{}{owner}{after}", before.strip_suffix("OWNER").expect(step))
            };
        }

        let fields = parse_value(&format!("{{{fields}}}")).expect(step);
        let path = format!("{}/{name}", self.path(kind));
        let (code, _) = match words[0] {
            "create" => {
                let mut object = base(kind, &name);
                merge(&mut object, fields);
                self.send("POST", &self.path(kind), &object).await
            }
            "patch" => self.send("PATCH", &path, &fields).await,
            "delete" => self.send("DELETE", &path, &fields).await,
            other => panic!("{other} is no step"),
        };
        code < 300
    }

    /// Gives a new pod the status that its image stands for.
    async fn play_node(&self, pod: &Json) {
        let image = plain(&pod["spec"]["containers"][0]["image"]);
        let meta = &pod["metadata"];
        let is_odd = plain(&meta["labels"]["batch.kubernetes.io/job-completion-index"]).ends_with(['1', '3', '5']);

        // An image such as `good_exit0` has one meaning for even indexes, and one for odd ones.
        let image = image.split_once('_').map_or(image.as_str(), |(even, odd)| if is_odd { odd } else { even });
        let code = image.strip_prefix("exit").map(|code| code.parse::<i32>().expect("an exit code"));
        let now = Time::from(SystemTime::now());
        let is_ready = image.starts_with("good");
        let state =
            code.map_or(json!({"running": {}}), |code| json!({"terminated": {"exitCode": code, "finishedAt": now}}));
        let number =
            plain(&meta["uid"]).bytes().fold(0_u16, |sum, byte| sum.wrapping_mul(31).wrapping_add(byte.into()));
        let status = json!({
            "phase": code.map_or("Running", |code| if code == 0 { "Succeeded" } else { "Failed" }),
            "podIP": format!("10.9.{}.{}", number >> 8, number & 0xff),
            "conditions": [{"type": "Ready", "status": if is_ready { "True" } else { "False" }, "lastTransitionTime": now}],
            "containerStatuses": [{"name": "c", "image": image, "imageID": "i", "ready": is_ready, "restartCount": 0, "state": state}],
        });

        // The pod may be gone.
        let path = format!("{}/{}/status", self.path(Kind::Pod), plain(&meta["name"]));
        self.send("PATCH", &path, &json!({"metadata": {"uid": meta["uid"]}, "status": status})).await;
    }

    /// The state as sorted lines, without generated names, uids and times.
    async fn state(&self) -> String {
        let mut lines: BTreeMap<String, usize> = BTreeMap::new();
        for kind in &self.kinds {
            for object in self.all(*kind).await.iter().filter(|it| it["metadata"]["name"] != "kube-root-ca.crt") {
                if *kind == Kind::Pod && object["status"]["phase"] == "Pending" {
                    self.play_node(object).await;
                }
                *lines.entry(describe(*kind, object)).or_default() += 1;
            }
        }

        lines.iter().map(|(line, count)| format!("    {count} {line}\n")).collect()
    }

    /// Waits until the state is the `expected` one, or else until it has not changed for the duration `rest`.
    async fn settle(&self, expected: Option<&str>, rest: Duration) -> String {
        let mut state = String::new();
        let mut since = Instant::now();
        loop {
            let now = self.state().await;
            if now != state {
                (state, since) = (now, Instant::now());
            } else if since.elapsed() > if expected == Some(&state) { Duration::from_millis(300) } else { rest } {
                return state;
            }
            tokio::time::sleep(Duration::from_millis(150)).await;
        }
    }
}

fn describe(kind: Kind, object: &Json) -> String {
    let meta = &object["metadata"];
    let status = &object["status"];
    let name = plain(&meta["name"]);
    let is_generated = name.rsplit_once('-').is_some_and(|(_, end)| end.len() >= 5);
    let mut words = vec![format!("{kind} {}", if is_generated { "*" } else { &name })];
    words.extend(list(&meta["ownerReferences"]).iter().map(|owner| format!("of={}", plain(&owner["kind"]))));
    words.extend(meta.get("deletionTimestamp").map(|_| "deleted".to_owned()));

    let mut add = |name: &str, value: &Json| {
        let mut value = value.clone();
        value.sort_all_objects();
        // minipod needs no finalizer to protect a PVC that is in use.
        if !["null", "0", "", "{}", "[]", "[kubernetes.io/pvc-protection]"].contains(&plain(&value).as_str()) {
            words.push(format!("{name}={}", plain(&value)));
        }
    };
    for pointer in FIELDS.split(' ') {
        let name = pointer.rsplit(['/', '1']).find(|part| *part != "0").unwrap_or_default();
        add(name, object.pointer(pointer).unwrap_or(&Json::Null));
    }

    let addresses =
        |list_name: &str| list(&object["subsets"]).iter().map(|it| list(&it[list_name]).len()).sum::<usize>();
    ["addresses", "notReadyAddresses"].into_iter().for_each(|name| add(name, &addresses(name).into()));
    let mut endpoints: Vec<Json> =
        list(&object["endpoints"]).iter().map(|it| json!([it["conditions"], it["hostname"]])).collect();
    endpoints.sort_by_key(Json::to_string);
    add("endpoints", &endpoints.into());
    add("updating", &json!(u8::from(status["currentRevision"] != status["updateRevision"])));

    let fields: BTreeMap<_, _> = status.as_object().into_iter().flatten().collect();
    for (name, value) in fields {
        if (kind != Kind::Pod || name == "phase") && !VARYING.split(' ').any(|varying| varying == name) {
            add(&format!(".{name}"), value);
        }
    }

    let conditions = list(&status["conditions"]).iter().filter(|it| kind != Kind::Pod || it["type"] == "Ready");
    let conditions: BTreeMap<_, _> =
        conditions.map(|it| (plain(&it["type"]), [&it["status"], &it["reason"]])).collect();
    conditions
        .into_iter()
        .for_each(|(name, parts)| add(&name, &parts.into_iter().filter(|it| !it.is_null()).cloned().collect()));
    words.join(" ")
}

/// Runs all scenarios. Returns each with its steps and their states.
async fn play(plane: &ControlPlane, at_once: usize, expected: &[&str], rest_time: Duration) -> Vec<String> {
    let rest = RestClient::to(plane.admin()).expect("a login");
    rest.until_ready().await;
    for (name, zone, taints) in
        [("n1", "a", "[]"), ("n2", "a", "[]"), ("n3", "b", "[]"), ("n4", "b", "[{key: k, effect: NoSchedule}]")]
    {
        let node_resources = "{cpu: '99', memory: 99Gi, pods: '999'}";
        let status = format!(
            "{{capacity: {node_resources}, allocatable: {node_resources}, conditions: [{{type: Ready, status: 'True'}}]}}"
        );
        let node = format!(
            "{{apiVersion: v1, kind: Node, metadata: {{name: {name}, labels: {{zone: {zone}}}}}, spec: {{taints: {taints}}}, status: {status}}}"
        );
        assert_eq!(
            rest.send("POST", "/api/v1/nodes", JSON, parse_value(&node).expect("YAML").to_string())
                .await
                .expect(name)
                .0,
            201
        );
    }

    let one = async |scenario: &'static str| {
        let mut lines = scenario.lines().filter(|line| !line.starts_with('#'));
        let title = lines.next().expect("a title");
        let (name, kinds) = title.split_once(": ").expect(title);
        let scenario_namespace = ScenarioNamespace {
            rest: &rest,
            name,
            kinds: kinds.split(' ').map(|kind| Kind::parse(kind).expect(kind)).collect(),
        };
        assert_eq!(
            scenario_namespace.send("POST", "/api/v1/namespaces", &base(Kind::Namespace, name)).await.0,
            201,
            "{name}"
        );

        let mut known = expected
            .iter()
            .find(|known| known.lines().next() == Some(title))
            .into_iter()
            .flat_map(|it| it.split("  > ").skip(1));

        let mut played = format!("{title}\n");
        for line in lines {
            let (step, more) = line.strip_prefix("slowly ").map_or((line, 0), |step| (step, 12));
            played +=
                &format!("  > {line}{}\n", if scenario_namespace.perform(step).await { "" } else { " (refused)" });
            let state = known.next().map(|known| known.split_once('\n').map_or("", |(_, state)| state));
            played += &scenario_namespace.settle(state, rest_time + Duration::from_secs(more)).await;
        }
        played
    };
    stream::iter(STEPS.split("\n\n").skip(1)).map(one).buffered(at_once).collect().await
}

/// Fails if the results differ from the recorded file, and saves them for diffing.
fn check(played: &[String], name: &str) {
    let file = std::path::Path::new(env!("CARGO_TARGET_TMPDIR")).join(name);
    std::fs::write(&file, played.join("--\n")).expect("written");
    let different: Vec<_> = played
        .iter()
        .filter(|one| !STATES.split("--\n").any(|known| known == *one))
        .map(|one| one.lines().next())
        .collect();
    assert!(
        played.len() >= 60 && different.is_empty(),
        "{different:#?}\ndiff tests/tests/kubectl/scenario-states.txt {}",
        file.display()
    );
}

#[tokio::test]
async fn the_controllers_reach_the_same_states_as_kubernetes() {
    let dir = tempfile::tempdir().expect("a directory");
    let mut plane =
        ControlPlane::start_with(Store::Embedded, Port::Secure, dir.path(), &["--node-grace=1h"]).expect("minipod");
    plane.end("scheduler");
    check(&play(&plane, 8, &STATES.split("--\n").collect::<Vec<_>>(), 4 * IDLE_PERIOD).await, "states-of-minipod.txt");
}

#[tokio::test]
#[ignore = "needs the programs that `cargo xtask judge` installs"]
async fn the_recorded_states_match_kubernetes() {
    let dir = tempfile::tempdir().expect("a directory");
    let (mut plane, _) = ControlPlane::start_kubernetes(dir.path(), &[]).await.expect("Kubernetes");
    plane.start_client("kube-controller-manager", &[ControlPlane::WITHOUT_NODE_CONTROLLER]).expect("its controllers");
    // Its garbage collector begins only when it has listed all kinds.
    tokio::time::sleep(3 * IDLE_PERIOD).await;
    check(&play(&plane, 16, &[], IDLE_PERIOD).await, "states-of-kubernetes.txt");
}
