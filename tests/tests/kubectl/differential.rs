//! Sends the requests of `requests.txt` to minipod and to a real kube-apiserver, and compares the responses.
//!
//! A request is a line with a verb and a path. Indented lines after it are its body, in YAML. Both may have variables:
//! `$RV` and `$CONTINUE` are the last resourceVersion and continue token that the server has sent, and `$MARK` is the
//! `$RV` at the last line `MARK`.
//!
//! A line `= PATH: REASON` after a request lists the expected differences in its response at and below a path. A line
//! `* PART: REASON` lists the expected differences in all responses at paths that contain `PART`. Each listed one must
//! occur.

use std::collections::{BTreeSet, HashMap};
use std::process::Command;

use minictl_machine::local::Store;
use minipod_proto::api_level::MINOR;
use minipod_proto::manifest::parse_value;
use minipod_tests::plane::{ControlPlane, Port};
use minipod_tests::rest::{JSON, RestClient};
use serde_json::{Value as Json, json};

use super::repository;

/// Fields that differ between any two servers.
const VARYING: &str = "continue creationTimestamp deletionTimestamp lastTransitionTime resourceVersion time uid";

/// The lines of schema metadata in which the reference Kubernetes 1.33 differs from the version that `facts.txt` was
/// generated from.
const CHANGED_SINCE_1_33: &[&str] = &[
    r#"admissionregistration.v1.NamedRuleWithOperations scope zero default="*""#,
    r#"admissionregistration.v1.RuleWithOperations scope zero default="*""#,
    "admissionregistration.v1.ValidatingAdmissionPolicyBinding spec default={}",
    "admissionregistration.v1.ValidatingAdmissionPolicyBindingSpec validationActions enum=Audit,Deny,Warn",
    "autoscaling.v2.HorizontalPodAutoscaler spec default={}",
    "batch.v1.CronJob spec default={}",
    r#"batch.v1.PodFailurePolicyOnPodConditionsPattern status required zero default="""#,
    "discovery.v1.EndpointSlice endpoints required",
    "networking.v1.IPAddress spec default={}",
    "networking.v1.NetworkPolicySpec podSelector required default={}",
    "policy.v1.PodDisruptionBudgetStatus currentHealthy required zero default=0",
    "policy.v1.PodDisruptionBudgetStatus desiredHealthy required zero default=0",
    "policy.v1.PodDisruptionBudgetStatus disruptionsAllowed required zero default=0",
    "policy.v1.PodDisruptionBudgetStatus expectedPods required zero default=0",
    r#"rbac.v1.RoleRef apiGroup required default="rbac.authorization.k8s.io""#,
    "scheduling.v1.PriorityClass value required zero default=0",
];

/// A server, and the values for the variables in the requests to it.
struct Server(RestClient, HashMap<&'static str, String>);

impl Server {
    /// The response's status code and body, without the parts that are not compared.
    async fn ask(&mut self, request: &str, body: &str) -> Json {
        let fill = |text: &str| self.1.iter().fold(text.to_owned(), |text, (name, value)| text.replace(name, value));
        let (verb, path) = request.split_once(' ').expect("a verb and a path");
        let (method, media_type) = match verb {
            "APPLY" => ("PATCH", "application/apply-patch+yaml"),
            "MERGE" => ("PATCH", "application/merge-patch+json"),
            "STRATEGIC" => ("PATCH", "application/strategic-merge-patch+json"),
            "OPERATIONS" => ("PATCH", "application/json-patch+json"),
            "TABLE" => ("GET", "application/json;as=Table;v=v1;g=meta.k8s.io"),
            "METADATA" => ("GET", "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io"),
            "TEXT" => ("POST", "text/plain"),
            plain => (plain, JSON),
        };

        // A body that is not YAML is sent unchanged.
        let body = parse_value(&fill(body))
            .map_or_else(|_| body.to_owned(), |json| if json.is_null() { String::new() } else { json.to_string() });
        let (code, answer) = self.0.send(method, &fill(path), media_type, body).await.expect(request);
        let mut values: Vec<Json> = serde_json::Deserializer::from_slice(&answer).into_iter().flatten().collect();
        let mut body =
            if path.contains("watch=1") && code == 200 { values.into() } else { values.pop().unwrap_or_default() };
        for (name, field) in [("$RV", "resourceVersion"), ("$CONTINUE", "continue")] {
            self.1.extend(body["metadata"][field].as_str().map(|value| (name, value.to_owned())));
        }

        // minipod words its errors differently. Kubernetes' plain-text 404 has no reason.
        if code >= 400 {
            body = json!({"reason": body["reason"].as_str().filter(|_| code != 404), "conflicts": body["details"]["causes"].as_array().filter(|_| code == 409)});
        }

        simplify(&mut body);
        json!({"code": code, "body": body})
    }
}

/// Removes what varies and what is empty, and turns `managedFields` into a map by owner.
fn simplify(json: &mut Json) {
    match json {
        Json::Array(list) => list.iter_mut().for_each(simplify),
        Json::Object(fields) => fields.retain(|name, value| {
            if name == "managedFields" {
                let owner = |one: &Json| {
                    (
                        format!(
                            "{}/{}{}",
                            one["manager"].as_str().unwrap_or_default(),
                            one["operation"].as_str().unwrap_or_default(),
                            one["subresource"].as_str().unwrap_or_default()
                        ),
                        one["fieldsV1"].clone(),
                    )
                };
                *value = value.as_array().into_iter().flatten().map(owner).collect();
            }

            let is_owned_field = name.get(1..2) == Some(":");
            simplify(value);
            let is_empty = value.is_null() || *value == json!([]) || (*value == json!({}) && !is_owned_field);
            !is_empty && VARYING.split(' ').all(|varying| varying != name)
        }),
        _ => {}
    }
}

/// Collects the paths at which two values differ, each with both values.
fn compare(path: &str, ours: &Json, theirs: &Json, found: &mut Vec<(String, String)>) {
    match (ours, theirs) {
        _ if ours == theirs => {}
        (Json::Object(a), Json::Object(b)) => {
            for name in a.keys().chain(b.keys()).collect::<BTreeSet<_>>() {
                compare(&format!("{path}.{name}"), &ours[name], &theirs[name], found);
            }
        }
        (Json::Array(a), Json::Array(b)) if a.len() == b.len() => {
            a.iter().zip(b).for_each(|(a, b)| compare(path, a, b, found))
        }
        _ => found.push((
            path.to_owned(),
            format!("minipod {:.200}, Kubernetes {:.200}", ours.to_string(), theirs.to_string()),
        )),
    }
}

#[tokio::test]
#[ignore = "needs the programs that `cargo xtask judge` installs"]
async fn minipod_answers_as_kubernetes_does() {
    let dir = tempfile::tempdir().expect("a directory");
    let minipod =
        ControlPlane::start_with(Store::Embedded, Port::Secure, dir.path(), &["--controllers=none"]).expect("minipod");
    let (kubernetes, _) = ControlPlane::start_kubernetes(dir.path(), &[]).await.expect("Kubernetes");
    let mut servers =
        [&minipod, &kubernetes].map(|plane| Server(RestClient::to(plane.admin()).expect("a login"), HashMap::new()));
    servers[0].0.until_ready().await;

    let text = std::fs::read_to_string(repository().join("tests/tests/kubectl/requests.txt")).expect("the requests");
    let lines: Vec<&str> = text.lines().filter(|line| !line.is_empty() && !line.starts_with('#')).collect();
    let listed = |lines: &[&str], sign: &str| -> Vec<String> {
        lines
            .iter()
            .filter_map(|line| Some(line.strip_prefix(sign)?.split_once(": ").expect("a reason").0.to_owned()))
            .collect()
    };
    let everywhere = listed(&lines, "* ");
    let mut occurred = BTreeSet::new();
    let mut wrong = Vec::new();

    for step in lines.chunk_by(|_, next| next.starts_with([' ', '='])).filter(|step| !step[0].starts_with('*')) {
        if step[0] == "MARK" {
            servers
                .iter_mut()
                .for_each(|Server(_, variables)| drop(variables.insert("$MARK", variables["$RV"].clone())));
            continue;
        }

        let body = step.iter().filter_map(|line| line.strip_prefix("  ")).collect::<Vec<_>>().join("\n");
        let ([ours, theirs], mut found) = (&mut servers, Vec::new());
        let (ours, theirs) = tokio::join!(ours.ask(step[0], &body), theirs.ask(step[0], &body));
        compare("", &ours, &theirs, &mut found);
        for path in listed(step, "= ") {
            if found.extract_if(.., |(at, _)| at.starts_with(&path)).count() == 0 {
                wrong.push(format!("{}: no difference at {path}", step[0]));
            }
        }

        for (path, values) in found {
            match everywhere.iter().find(|part| path.contains(*part)) {
                Some(part) => drop(occurred.insert(part)),
                None => wrong.push(format!("{} {body:.60}\n    {path}: {values}", step[0])),
            }
        }
    }

    wrong.extend(
        everywhere.iter().filter(|part| !occurred.contains(part)).map(|part| format!("no difference at {part}")),
    );
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[tokio::test]
#[ignore = "needs the programs that `cargo xtask judge` installs"]
async fn schema_metadata_matches_kubernetes() {
    let dir = tempfile::tempdir().expect("a directory");
    let (kubernetes, etcd) =
        ControlPlane::start_kubernetes(dir.path(), &["--watch-cache=false"]).await.expect("Kubernetes");
    let folder = repository().join("libs/kube-schema");
    let etcd = format!("http://{etcd}");
    let mut script = Command::new("/usr/bin/python3");
    let output = script
        .arg(folder.join("facts.py"))
        .args([kubernetes.admin().url(), ControlPlane::TOKEN, &etcd])
        .output()
        .expect("run Python");
    let real = String::from_utf8_lossy(&output.stdout);
    let ours = std::fs::read_to_string(folder.join("facts.txt")).expect("the facts");
    let [real, ours] = [&*real, &ours].map(|text| text.lines().collect::<BTreeSet<_>>());
    let server = RestClient::to(kubernetes.admin()).expect("a login");
    let (_, version) = server.send("GET", "/version", JSON, String::new()).await.expect("its version");
    let version: Json = serde_json::from_slice(&version).expect("a version");
    let is_older = version["minor"].as_str().and_then(|minor| minor.parse::<u32>().ok()).expect("a number") < MINOR;

    // An older server lacks the newer fields, so only its own lines can be compared.
    let (different, wanted): (Vec<_>, _) = match is_older {
        true => (real.difference(&ours).copied().collect(), CHANGED_SINCE_1_33),
        false => (real.symmetric_difference(&ours).copied().collect(), &[][..]),
    };
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    assert_eq!(different, wanted);
}
