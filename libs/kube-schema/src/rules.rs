//! The rules of Kubernetes' kinds that a schema cannot state, such as "the selector selects the pods of the template".

use std::collections::BTreeMap;

use minipod_proto::{
    Kind, manifest,
    problem::{Problem, Problems},
    selector::LabelSelector,
    v1::{self, Document, Object},
    validate,
};
use serde_json::{Value as Json, json};

use crate::{Message, Trail, check, defaults, elements, immutable, network, quota, text};

/// Finds the problems of the document `new`, whose defaults must already be applied. `old` is the stored document that
/// `new` replaces; its problems do not count in fields that stay the same. If `new` violates the schema, only those
/// problems are returned.
#[must_use]
pub fn problems(old: Option<&Document>, new: &Document) -> Vec<Problem> {
    let Some((kind, message)) = new.kind_of().and_then(|kind| Some((kind, Message::of(kind)?))) else {
        return Vec::new();
    };
    let old = old.map(with_defaults);
    let new = new.to_json();
    let without_stored = |mut found: Vec<Problem>, find: &dyn Fn(&Json) -> Vec<Problem>| {
        if let Some(old) = old.as_ref().filter(|_| !found.is_empty()) {
            validate::ratchet(&mut found, &find(old), old, &new);
        }
        found
    };
    let mut trail = Trail::default();
    trail.problems = without_stored(check::problems(message, &new), &|old| check::problems(message, old));
    if !trail.problems.is_empty() {
        return trail.problems;
    }
    if let Some(old) = &old {
        immutable::check(&mut trail, kind, old, &new);
    }
    trail.problems.extend(without_stored(of_kind(kind, old.as_ref(), &new), &|old| of_kind(kind, None, old)));
    trail.problems
}

/// An earlier version may have stored a document with fewer defaults.
fn with_defaults(stored: &Document) -> Json {
    let mut stored = stored.clone();
    defaults::apply(&mut stored);
    stored.to_json()
}

fn of_kind(kind: Kind, old: Option<&Json>, new: &Json) -> Vec<Problem> {
    let mut trail = Trail::default();
    let spec = &new["spec"];
    // The name becomes part of a label value of each pod, which has at most 63 characters. CronJobs and StatefulSets
    // append up to 11 characters to it.
    let longest = if kind == Kind::Job { 63 } else { 52 };
    let name = &new["metadata"]["name"];
    if old.is_none() && matches!(kind, Kind::Job | Kind::CronJob | Kind::StatefulSet) {
        trail.expect(text(name).len() <= longest, "metadata.name", name, format_args!("at most {longest} characters"));
    }
    let changes = |path: &str| old.is_none_or(|old| at(old, path) != at(new, path));
    if kind == Kind::ResourceQuota && (changes("spec.scopes") || changes("spec.scopeSelector")) {
        trail.field("spec", |trail| quota::check(trail, spec));
    }
    // An unchanged spec is not checked again, so that a client can always change the metadata.
    if old.is_none_or(|old| old["spec"] != *spec || spec.is_null()) {
        match kind {
            Kind::Deployment | Kind::ReplicaSet | Kind::StatefulSet | Kind::DaemonSet | Kind::ReplicationController => {
                trail.field("spec", |trail| replicated(trail, kind, spec));
            }
            Kind::Job => trail.field("spec", |trail| job(trail, spec)),
            Kind::CronJob => trail.field("spec.jobTemplate.spec", |trail| job(trail, &spec["jobTemplate"]["spec"])),
            Kind::HorizontalPodAutoscaler => {
                let (least, most) = (&spec["minReplicas"], &spec["maxReplicas"]);
                trail.expect(least.as_i64() > Some(0), "spec.minReplicas", least, "1 or more");
                trail.expect(most.as_i64() >= least.as_i64(), "spec.maxReplicas", most, "at least minReplicas");
            }
            Kind::APIService => api_service(&mut trail, name, spec),
            Kind::Endpoints => network::endpoints(&mut trail, new),
            Kind::EndpointSlice => network::endpoint_slice(&mut trail, new),
            Kind::NetworkPolicy => trail.field("spec", |trail| network::policy(trail, spec)),
            Kind::Service => {
                let old = old.map_or(&Json::Null, |old| &old["spec"]);
                trail.field("spec", |trail| network::service(trail, old, spec));
            }
            Kind::MutatingWebhookConfiguration | Kind::ValidatingWebhookConfiguration => {
                for (index, hook) in elements(&new["webhooks"]).iter().enumerate() {
                    trail.field("webhooks", |trail| trail.element(index, |trail| webhook(trail, hook)));
                }
            }
            _ => {}
        }
    }
    trail.problems
}

fn api_service(trail: &mut Trail, name: &Json, spec: &Json) {
    let wanted = format!("{}.{}", text(&spec["version"]), text(&spec["group"]));
    trail.expect(
        *name == wanted,
        "metadata.name",
        name,
        format_args!("{wanted:?}: spec.version, a dot, and spec.group"),
    );
    if !spec["service"].is_null() {
        for path in ["namespace", "name"] {
            let value = &spec["service"][path];
            trail.expect(!text(value).is_empty(), &format!("spec.service.{path}"), value, "that of a Service");
        }
    }
    let skips_check = &spec["insecureSkipTLSVerify"];
    let is_consistent = *skips_check != true || text(&spec["caBundle"]).is_empty();
    trail.expect(is_consistent, "spec.insecureSkipTLSVerify", skips_check, "false, because there is a caBundle");
}

/// The value at a path such as `spec.selector`.
#[must_use]
pub fn at<'a>(json: &'a Json, path: &str) -> &'a Json {
    path.split('.').filter(|name| !name.is_empty()).fold(json, |json, name| &json[name])
}

/// The selector of a workload, or of a webhook.
///
/// # Errors
/// When the value is no valid selector.
pub fn selector(json: &Json) -> Result<LabelSelector, String> {
    let message: v1::LabelSelector = serde_json::from_value(json.clone()).map_err(|error| error.to_string())?;
    LabelSelector::from_message(&message).map_err(|error| error.to_string())
}

/// The selector for the pods of a Deployment, a ReplicationController or a similar object.
///
/// # Errors
/// When `spec` has no valid selector.
pub fn pod_selector(kind: Kind, spec: &Json) -> Result<LabelSelector, String> {
    match kind {
        Kind::ReplicationController | Kind::Service => selector(&json!({"matchLabels": spec["selector"]})),
        _ => selector(&spec["selector"]),
    }
}

fn counts(trail: &mut Trail, spec: &Json, names: &[&str]) {
    for name in names {
        trail.expect(spec[name].as_i64().is_none_or(|count| count >= 0), name, &spec[name], "0 or more");
    }
}

fn replicated(trail: &mut Trail, kind: Kind, spec: &Json) {
    counts(trail, spec, &["replicas", "minReadySeconds", "revisionHistoryLimit"]);
    let labels = &spec["template"]["metadata"]["labels"];
    match pod_selector(kind, spec) {
        Ok(selector) if selector.is_everything() => {
            trail.expect(false, "selector", &spec["selector"], "at least one label")
        }
        Ok(selector) => {
            let is_selected =
                selector.matches(&serde_json::from_value::<BTreeMap<_, _>>(labels.clone()).unwrap_or_default());
            trail.expect(is_selected, "template.metadata.labels", labels, format_args!("labels that match {selector}"));
        }
        Err(why) => trail.field("selector", |trail| trail.problem(why)),
    }
    let (strategy, update) = (&spec["strategy"], &spec["strategy"]["rollingUpdate"]);
    trail.expect(
        strategy["type"] != "Recreate" || update.is_null(),
        "strategy.rollingUpdate",
        update,
        "none with Recreate",
    );
    for name in ["strategy", "updateStrategy"].into_iter().filter(|_| kind != Kind::StatefulSet) {
        trail.field(name, |trail| trail.field("rollingUpdate", |trail| rolling(trail, &spec[name]["rollingUpdate"])));
    }
    for (index, claim) in elements(&spec["volumeClaimTemplates"]).iter().enumerate() {
        let claim = json!({"metadata": {"name": claim["metadata"]["name"]}, "spec": claim["spec"]});
        let checked = manifest::from_value(Kind::PersistentVolumeClaim, claim).map(|mut claim| {
            minipod_proto::defaults::apply(&mut claim);
            validate::create(&claim)
        });
        for Problem { path, message, .. } in checked.unwrap_or_else(|problems| problems.list) {
            trail.field(&format!("volumeClaimTemplates[{index}].{path}"), |trail| trail.problem(message));
        }
    }
    template(trail, spec, &["Always"]);
}

fn rolling(trail: &mut Trail, bounds: &Json) {
    let amount = |name: &str| {
        let percent = || text(&bounds[name]).strip_suffix('%')?.parse::<u16>().ok().map(u64::from);
        bounds[name].as_u64().or_else(percent)
    };
    for name in ["maxSurge", "maxUnavailable"].into_iter().filter(|name| !bounds[name].is_null()) {
        trail.expect(amount(name).is_some(), name, &bounds[name], "a number from 0, or a percentage such as 25%");
    }
    let can_begin = amount("maxSurge") != Some(0) || amount("maxUnavailable") != Some(0);
    trail.expect(can_begin, "maxUnavailable", &bounds["maxUnavailable"], "more than 0, because maxSurge is 0");
}

fn job(trail: &mut Trail, spec: &Json) {
    let (is_indexed, completions) = (spec["completionMode"] == "Indexed", &spec["completions"]);
    let is_countable = completions.as_i64().is_some_and(|count| count <= 100_000)
        || (completions.is_null() && spec["parallelism"].is_null());
    trail.expect(!is_indexed || is_countable, "completions", completions, "0 to 100000 for an indexed Job");
    for name in ["backoffLimitPerIndex", "successPolicy"] {
        trail.expect(is_indexed || spec[name].is_null(), name, &spec[name], "none without completionMode: Indexed");
    }
    counts(trail, spec, &["parallelism", "completions", "backoffLimit", "ttlSecondsAfterFinished"]);
    template(trail, spec, &["Never", "OnFailure"]);
}

/// Validates the pod that a workload's template would produce. So a user learns about a field that minipod refuses when
/// writing the workload, and not only when its pods are created.
fn template(trail: &mut Trail, owner: &Json, restart_policies: &[&str]) {
    let policy = &owner["template"]["spec"]["restartPolicy"];
    trail.expect(
        restart_policies.contains(&text(policy)),
        "template.spec.restartPolicy",
        policy,
        restart_policies.join(" or "),
    );
    for Problem { path, message, .. } in
        pod_of(owner).map_or_else(|problems| problems.list, |pod| validate::create(&pod))
    {
        trail.field("template", |trail| trail.field(&path, |trail| trail.problem(message)));
    }
}

/// A pod as a workload would create it; `None` for a document without a valid template.
#[must_use]
pub fn example_pod(workload: &Document) -> Option<Object> {
    let json =
        workload.kind_of().filter(|kind| *kind != Kind::Custom && kind.is_in_all()).map(|_| workload.to_json())?;
    let owner = json["spec"]["jobTemplate"].get("spec").unwrap_or(&json["spec"]);
    owner.get("template").and_then(|_| pod_of(owner).ok())
}

/// Builds a pod from the template in `owner`, which is the spec of a workload.
fn pod_of(owner: &Json) -> Result<Object, Problems> {
    let (meta, mut spec) = (&owner["template"]["metadata"], owner["template"]["spec"].clone());
    let claims: Vec<&Json> =
        elements(&owner["volumeClaimTemplates"]).iter().map(|claim| &claim["metadata"]["name"]).collect();
    if !claims.is_empty() && spec.is_object() {
        let own = elements(&spec["volumes"]).iter().filter(|volume| !claims.contains(&&volume["name"])).cloned();
        let claimed = claims.iter().map(|name| json!({"name": name, "persistentVolumeClaim": {"claimName": name}}));
        spec["volumes"] = own.chain(claimed).collect();
    }
    let meta = json!({"name": "template", "labels": meta["labels"], "annotations": meta["annotations"]});
    let mut pod = manifest::from_value(Kind::Pod, json!({"metadata": meta, "spec": spec}))?;
    minipod_proto::defaults::apply(&mut pod);
    Ok(pod)
}

fn webhook(trail: &mut Trail, hook: &Json) {
    trail.field("clientConfig", |trail| client_config(trail, &hook["clientConfig"]));
    let (effects, versions, seconds) =
        (&hook["sideEffects"], &hook["admissionReviewVersions"], &hook["timeoutSeconds"]);
    trail.expect(matches!(text(effects), "None" | "NoneOnDryRun"), "sideEffects", effects, "None or NoneOnDryRun");
    crate::review::check_versions(trail, "admissionReviewVersions", versions);
    trail.expect(
        seconds.as_u64().is_some_and(|seconds| (1..=30).contains(&seconds)),
        "timeoutSeconds",
        seconds,
        "1 to 30",
    );
    for name in ["namespaceSelector", "objectSelector"] {
        selector(&hook[name]).err().into_iter().for_each(|why| trail.field(name, |trail| trail.problem(why)));
    }
}

/// Checks the address of a webhook.
pub fn client_config(trail: &mut Trail, config: &Json) {
    let url = &config["url"];
    if url.is_null() == config["service"].is_null() {
        trail.problem("want either url or service");
    }
    let is_plain =
        text(url).strip_prefix("https://").is_some_and(|rest| !rest.is_empty() && !rest.contains(['@', '?', '#']));
    trail.expect(url.is_null() || is_plain, "url", url, "https://HOST/PATH, without user, query and fragment");
}

#[cfg(test)]
mod tests {
    use super::*;

    fn document(kind: Kind, spec: &str) -> Document {
        let spec = manifest::parse_value(spec).expect("YAML");
        let mut document = Document::from_json(json!({"kind": kind.name(), "spec": spec})).expect("an object");
        crate::defaults::apply(&mut document);
        document
    }

    fn paths(old: Option<&Document>, new: &Document) -> String {
        problems(old, new).into_iter().map(|one| one.path).collect::<Vec<_>>().join(" ")
    }

    const JOB: &str = "{suspend: false, template: {spec: {restartPolicy: Never, containers: [{name: c, image: d}]}}}";

    #[test]
    fn most_of_a_job_is_immutable() {
        let affinity = "affinity: {nodeAffinity: {}}, restartPolicy";
        for (is_suspended, from, to, want) in [
            (false, "suspend", "parallelism: 2, completions: 1, suspend", ""),
            (false, "suspend", "completions: 2, suspend", "spec.completions"),
            (false, "suspend", "managedBy: a.example/b, suspend", "spec.managedBy"),
            (false, "restartPolicy", "nodeSelector: {a: b}, restartPolicy", "spec.template"),
            (true, "restartPolicy", "nodeSelector: {a: b}, restartPolicy", ""),
            (true, "restartPolicy", affinity, ""),
            (true, "restartPolicy", "serviceAccountName: b, restartPolicy", "spec.template"),
        ] {
            let old = document(Kind::Job, &JOB.replace("false", &is_suspended.to_string()));
            assert_eq!(paths(Some(&old), &document(Kind::Job, &JOB.replace(from, to))), want, "{to}");
        }
        let indexed = |count: u8| {
            let counts = format!("completionMode: Indexed, completions: {count}, parallelism: {count}, suspend");
            document(Kind::Job, &JOB.replace("suspend", &counts))
        };
        assert_eq!(paths(Some(&indexed(2)), &indexed(3)), "");
    }

    #[test]
    fn a_stored_problem_counts_only_when_its_field_changes() {
        let service = |port: u32, range: &str| {
            document(Kind::Service, &format!("{{ports: [{{port: {port}}}], loadBalancerSourceRanges: [{range}]}}"))
        };
        let stored = service(80, "192.0.2.0/24");
        assert_eq!(paths(Some(&stored), &service(81, "192.0.2.0/24")), "");
        assert_eq!(paths(Some(&stored), &service(70_000, "192.0.2.0/24")), "spec.ports[0].port");
        assert_eq!(paths(Some(&stored), &service(80, "192.0.2.0/25")), "spec.loadBalancerSourceRanges");
    }

    #[test]
    fn an_endpoint_has_an_address_that_is_not_link_local() {
        for (address, is_valid) in [("192.0.2.1", true), ("169.254.20.10", false), ("no-address", false)] {
            let slice =
                json!({"kind": "EndpointSlice", "addressType": "IPv4", "endpoints": [{"addresses": [address]}]});
            let endpoints = json!({"kind": "Endpoints", "subsets": [{"addresses": [{"ip": address}]}]});
            for (json, path) in [(slice, "endpoints[0].addresses[0]"), (endpoints, "subsets[0].addresses[0].ip")] {
                let found = paths(None, &Document::from_json(json).expect("an object"));
                assert_eq!(found, if is_valid { "" } else { path }, "{address}");
            }
        }
    }

    #[test]
    fn wrong_workloads_are_named() {
        let good = "{selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: d}]}}}";
        for (kind, from, to, want) in [
            (Kind::Deployment, "", "", ""),
            (Kind::Deployment, "{selector:", "{replicas: -1, selector:", "spec.replicas"),
            (Kind::DaemonSet, "{labels: {a: b}}", "{}", "spec.template.metadata.labels"),
            (Kind::ReplicaSet, "{matchLabels: {a: b}}", "{}", "spec.selector"),
            (Kind::StatefulSet, "name: c", "name: C", "spec.template.spec.containers[0].name"),
            (
                Kind::Deployment,
                "{containers:",
                "{runtimeClassName: X, containers:",
                "spec.template.spec.runtimeClassName",
            ),
            (Kind::Job, "", "", "spec.template.spec.restartPolicy"),
            (
                Kind::Service,
                good,
                "{ports: [{port: 1}, {name: a, port: 70000}]}",
                "spec.ports[0].name spec.ports[1].port",
            ),
        ] {
            assert_eq!(paths(None, &document(kind, &good.replacen(from, to, 1))), want, "{kind} {to}");
        }
        let relabelled = document(Kind::Deployment, &good.replace("a: b", "a: c"));
        assert_eq!(paths(Some(&document(Kind::Deployment, good)), &relabelled), "spec.selector");
    }
}
