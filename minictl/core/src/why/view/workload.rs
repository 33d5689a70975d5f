//! `minictl why` for a workload, an autoscaler or a Service: its state in one line, and what is blocking it. A workload
//! may also be *sleeping*: paused or scaled to zero while idle.

use minipod_api_types::{
    CronJob, DaemonSet, DecodedObject, HorizontalPodAutoscaler, IntOrString, Job, JobStatus, ParsedContent, Service,
    ServiceSpec, ServiceType, StatusCondition, service_traffic,
};
use minipod_diagnosis::Diagnosis;
use minipod_proto::container_exits::has_completed;
use minipod_proto::publishing::NOT_PUBLISHED;
use minipod_proto::sleep::{Sleeping, State};
use minipod_proto::v1::{Event, Object, Pod};
use minipod_proto::{Kind, Resource, in_place};

use crate::fields;
use crate::rollouts::view::progress::{self, UpdateProgress};
use crate::view::project_names::{AppId, is_service};
use crate::view::{columns, pod_problem};

/// Maximum number of pods whose problem is shown.
const PODS: usize = 5;

/// The lines of the explanation. `pods` are those that the object selects, each with its entry in `diagnoses`. `events`
/// are those of the object.
pub fn lines(kind: Kind, object: &Object, pods: &[Pod], diagnoses: &[Diagnosis], events: &[Event]) -> Vec<String> {
    let mut lines = vec![headline(kind, object, &state(kind, object, pods))];

    // Pods that start because the workload is waking up are not a rollout.
    let sleep = Sleeping::of(&object.to_json()["status"]).map(|sleeping| sleeping.state);
    let wakes = sleep.is_some_and(|state| state.is_down() || state == State::Woken);
    if matches!(kind, Kind::Deployment | Kind::StatefulSet | Kind::DaemonSet) && !wakes {
        lines.extend(match progress::of(object) {
            UpdateProgress::Done => None,
            UpdateProgress::InProgress(state) => Some(format!("  the update is not complete: {state}")),
            UpdateProgress::Stuck(why) => Some(format!("  it {why}")),
        });
    }

    if kind == Kind::Service {
        lines.extend(lack_of_address(Service::of(object)).map(|why| format!("  it has no external address: {why}")));
        if allows_no_client(object) {
            lines.push("  its loadBalancerSourceRanges allow no client: none is a valid IPv4 range".to_owned());
        }
    }

    let method = fields::conditions(object).into_iter().find(|condition| condition.r#type == in_place::CONDITION);
    lines.extend(method.map(|method| format!("  {}", method.message)));

    let problems = fields::conditions(object).into_iter().filter(is_problem);
    lines.extend(problems.map(|problem| format!("  {}: {}", problem.reason, problem.message)));

    let troubled = troubled(pods, diagnoses);
    lines.extend(troubled.iter().take(PODS).map(|(_, line)| format!("  {line}")));
    lines.extend((troubled.len() > PODS).then(|| format!("  {} more pods are not ready", troubled.len() - PODS)));

    // Events may be up to an hour old and out of date, so only the newest event is considered.
    let last = events.iter().max_by_key(|event| columns::last_seen(event).map(|time| time.unix_ms()));
    if let Some(event) = last.filter(|event| event.r#type == "Warning") {
        let warning = format!("{}: {}", event.reason, event.message);
        if !lines.iter().any(|line| line.ends_with(&warning)) {
            lines.push(format!("  last event: {warning}"));
        }
    }

    lines
}

/// The first line of the explanation.
pub fn headline(kind: Kind, object: &Object, state: &str) -> String {
    if is_service(object) {
        return format!("service {} of {}: {state}", object.meta().name, AppId::of(object.meta()));
    }

    format!("{} {}: {state}", kind.name().to_ascii_lowercase(), object.key())
}

/// The command to run next, which follows the [`lines`].
pub fn hint(kind: Kind, object: &Object, pods: &[Pod], diagnoses: &[Diagnosis]) -> Option<String> {
    if let Some((pod, _)) = troubled(pods, diagnoses).first() {
        return Some(format!("more: minictl why {} -n {}", pod.name(), pod.namespace()));
    }

    let meta = object.meta();
    let is_failure = |condition: &StatusCondition| condition.r#type == "Failed" && condition.status == "True";
    (kind == Kind::Job && fields::conditions(object).iter().any(is_failure))
        .then(|| format!("the logs of its deleted pods: minictl logs job/{} --gone -n {}", meta.name, meta.namespace))
}

/// The pods that do not serve, each with the reason. Those with a fault come first.
fn troubled<'a>(pods: &'a [Pod], diagnoses: &[Diagnosis]) -> Vec<(&'a Pod, String)> {
    let mut diagnosed: Vec<(&Pod, &Diagnosis)> = pods.iter().zip(diagnoses).collect();
    diagnosed.sort_by_key(|(_, diagnosis)| !diagnosis.is_fault());

    diagnosed.into_iter().filter_map(|(pod, diagnosis)| Some((pod, pod_problem::pod_line(pod, diagnosis)?))).collect()
}

/// Says whether an APIService's backend responds, and if not, why.
pub fn api_service(object: &Object) -> String {
    let state = match fields::conditions(object).into_iter().find(|condition| condition.r#type == "Available") {
        None => "has not been checked yet".to_owned(),
        Some(available) if available.status == "True" => "is available".to_owned(),
        Some(down) => format!("is not available: {}: {}", down.reason, down.message),
    };
    format!("apiservice {}: {state}", object.meta().name)
}

fn is_problem(condition: &StatusCondition) -> bool {
    match condition.r#type.as_str() {
        "PortConflict" | NOT_PUBLISHED | "ReplicaFailure" | "ScalingLimited" | "TemplateChanged" => {
            condition.status == "True"
        }
        "AbleToScale" | "ScalingActive" => condition.status == "False",
        _ => false,
    }
}

fn state(kind: Kind, object: &Object, pods: &[Pod]) -> String {
    let ready = pods.iter().filter(|pod| pod.condition_true("Ready") && !pod.is_terminating()).count();
    match kind {
        Kind::Service => service(object, pods, ready),
        Kind::Job => job(Job::of(object)),
        Kind::CronJob => cron_job(CronJob::of(object)),
        Kind::HorizontalPodAutoscaler => {
            let HorizontalPodAutoscaler { spec, status, .. } = HorizontalPodAutoscaler::of(object);
            let fewest = spec.min_replicas.unwrap_or(1);
            format!("wants {} replicas, within {fewest} to {}", status.desired_replicas, spec.max_replicas)
        }
        Kind::DaemonSet => {
            let status = DaemonSet::of(object).status;
            if status.desired_number_scheduled == 0 && status.observed_generation == object.meta().generation {
                return "has no pods, because no node fits its nodeSelector, affinity and tolerations".to_owned();
            }
            format!("{ready} of {} pods are ready", status.desired_number_scheduled)
        }
        _ => {
            let wanted = DecodedObject::from(object.clone()).workload().map_or(0, |workload| workload.replicas);
            match pods.iter().filter(|pod| has_completed(pod)).count() {
                0 => format!("{ready} of {wanted} replicas are ready"),
                completed if ready == 0 => format!("{completed} of {wanted} replicas have exited with code 0"),
                completed => format!("{ready} of {wanted} replicas are ready, and {completed} have exited with code 0"),
            }
        }
    }
}

fn cron_job(CronJob { spec, status, .. }: CronJob) -> String {
    if spec.suspend {
        return "is suspended".to_owned();
    }
    let last = status.last_schedule_time.map_or("none yet".to_owned(), |time| format!("the last for {time}"));
    format!("starts jobs at {:?}, {last}; {} are running", spec.schedule, status.active.len())
}

fn job(Job { spec, status, .. }: Job) -> String {
    let JobStatus { succeeded, failed, active, conditions, .. } = status;
    let holding = |kind: &str| conditions.iter().find(|end| end.r#type == kind && end.status == "True");
    let counts = format!("{succeeded} pods have succeeded, {failed} have failed, {active} are running");
    match (holding("Complete"), holding("FailureTarget").or(holding("Failed"))) {
        (Some(_), _) => format!("is complete: {counts}"),
        (_, Some(failure)) => format!("has failed, because {}", failure.message),
        _ if spec.suspend == Some(true) => format!("is suspended: {counts}"),
        _ if active == 0 && failed > 0 => format!("pauses after a failure: {counts}"),
        _ => counts,
    }
}

fn service(object: &Object, pods: &[Pod], ready: usize) -> String {
    let spec = Service::of(object).spec;
    match (fields::pod_selector(object), unknown_target_port(&spec, pods)) {
        _ if spec.r#type == ServiceType::ExternalName => format!("is another name for {}", spec.external_name),
        (None, _) => "has no selector, so its endpoints are those of your own EndpointSlices".to_owned(),
        (Some(labels), _) if pods.is_empty() => {
            format!("has no endpoint, because no pod of its namespace has the labels {labels}")
        }
        (_, Some(name)) => {
            format!("has no endpoint for its targetPort {name}, because no container has a port of that name")
        }
        _ if ready == 0 && !spec.publish_not_ready_addresses => {
            format!("has no ready endpoint, because none of its {} pods is ready", pods.len())
        }
        _ => format!("{ready} of its {} pods are ready", pods.len()),
    }
}

/// The first named target port that no container in these pods declares.
fn unknown_target_port<'a>(spec: &'a ServiceSpec, pods: &[Pod]) -> Option<&'a String> {
    let declared = || pods.iter().flat_map(|pod| pod.spec().all_containers()).flat_map(|container| &container.ports);
    spec.ports.iter().find_map(|port| match port.target_port() {
        IntOrString::String(name) if declared().all(|port| port.name != *name) => Some(name),
        _ => None,
    })
}

/// Why a LoadBalancer has no address.
fn lack_of_address(Service { spec, status, .. }: Service) -> Option<String> {
    let lacks_address = spec.r#type == ServiceType::LoadBalancer && status.load_balancer.ingress.is_empty();
    let is_explained = status.conditions.iter().any(|condition| condition.r#type == NOT_PUBLISHED);
    (lacks_address && !is_explained).then(|| match spec.load_balancer_class {
        Some(class) => format!("the controller of the class {class} has given none"),
        None => "no ready node answers for it, and no other controller does".to_owned(),
    })
}

/// Whether the nodes drop all client traffic to a LoadBalancer, because no source range is an IPv4 range.
fn allows_no_client(service: &Object) -> bool {
    let meta = service.meta();
    let content = ParsedContent::<Service>::of(service);
    let is_ours = content.value.spec.load_balancer_class.is_none() && service_traffic::other_proxy(meta).is_none();
    let is_ipv4 = |range: &&str| service_traffic::is_range(range) && !range.contains(':');
    let ranges = service_traffic::source_ranges(meta, &content);
    is_ours && ranges.is_some_and(|ranges| !ranges.iter().any(is_ipv4))
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;

    use super::*;

    #[test]
    fn each_workload_kind_reports_its_state_and_what_blocks_it() {
        let late = "{reason: ProgressDeadlineExceeded, message: late}";
        let limited = "{type: ScalingLimited, status: 'True', reason: Max, message: full}";
        let partition = "spec: {replicas: 3, updateStrategy: {rollingUpdate: {partition: 1}}}";
        let on_delete = "spec: {updateStrategy: {type: OnDelete}}, status: {desiredNumberScheduled: 2}";
        let cron = "spec: {schedule: '@daily'}, status: {lastScheduleTime: '2030-01-01T00:00:00Z'}";
        let scaler = format!("spec: {{minReplicas: 2, maxReplicas: 4}}, status: {{conditions: [{limited}]}}");

        for (kind, fields, want) in [
            (Kind::Deployment, "spec: {replicas: 2, paused: true}", "present template; the update is paused"),
            (Kind::Deployment, &format!("status: {{conditions: [{late}]}}"), "it is stuck: late"),
            (Kind::ReplicaSet, "spec: {replicas: 2}", "replicaset a/b: 0 of 2 replicas are ready"),
            (Kind::StatefulSet, partition, "0 of 2 pods have the present template"),
            (Kind::DaemonSet, on_delete, "0 of 2 pods are ready|  it updates a pod only when you delete it"),
            (Kind::DaemonSet, "status: {desiredNumberScheduled: 0}", "no node fits"),
            (Kind::Job, "status: {failed: 1}", "pauses after a failure: 0 pods have succeeded, 1 have failed"),
            (Kind::Job, "status: {conditions: [{type: Failed, status: 'True'}]}", "minictl logs job/b --gone -n a"),
            (Kind::CronJob, cron, "at \"@daily\", the last for 2030-01-01T00:00:00Z; 0 are running"),
            (Kind::HorizontalPodAutoscaler, &scaler, "within 2 to 4|  Max: full"),
            (Kind::Service, "spec: {selector: {app: c}}", "has the labels app=c"),
            (
                Kind::Service,
                "spec: {type: LoadBalancer}, \
                 status: {conditions: [{type: NotPublished, status: 'True', reason: R, message: m}]}",
                "EndpointSlices|  R: m",
            ),
            (Kind::Service, "spec: {type: LoadBalancer}", "EndpointSlices|  it has no external address"),
        ] {
            let text = format!("{{kind: {kind}, metadata: {{namespace: a, name: b}}, {fields}}}");
            let object = Object::from_json(kind, manifest::parse_value(&text).expect("YAML")).expect("an object");
            let mut found = lines(kind, &object, &[], &[], &[]);
            found.extend(hint(kind, &object, &[], &[]));
            let found = found.join("|");
            assert!(found.contains(want), "{fields}: {found}");
        }
    }

    #[test]
    fn the_next_command_has_the_namespace() {
        let pod: Pod = serde_json::from_str(r#"{"metadata": {"namespace": "a", "name": "b-1"}}"#).expect("a pod");
        let json = manifest::parse_value("{kind: Job, metadata: {namespace: a, name: b}}").expect("YAML");
        let diagnosis = minipod_diagnosis::diagnose(&pod, &minipod_diagnosis::Context::default());
        let found = hint(Kind::Job, &Object::from_json(Kind::Job, json).expect("an object"), &[pod], &[diagnosis]);
        assert_eq!(found.expect("a hint"), "more: minictl why b-1 -n a");
    }

    #[test]
    fn source_ranges_that_allow_no_client_are_named() {
        let plain = "annotations: {}";
        let annotated = format!("annotations: {{{}: '2001:db8::/32'}}", service_traffic::SOURCE_RANGES);
        let of_other_proxy = "labels: {service.kubernetes.io/service-proxy-name: other}";
        let only_ipv6 = "loadBalancerSourceRanges: ['2001:db8::/32']";
        let with_class = format!("{only_ipv6}, loadBalancerClass: example.org/other");

        for (meta, spec, is_named) in [
            (plain, only_ipv6, true),
            (plain, "loadBalancerSourceRanges: [wrong, '::/0']", true),
            (plain, "loadBalancerSourceRanges: 192.0.2.0/24", true),
            (&annotated, "ports: []", true),
            (&annotated, "loadBalancerSourceRanges: [192.0.2.0/24]", false),
            (plain, "loadBalancerSourceRanges: [wrong, '2001:db8::/32', ' 192.0.2.7/24']", false),
            (plain, "ports: []", false),
            (plain, &with_class, false),
            (of_other_proxy, only_ipv6, false),
        ] {
            let text =
                format!("{{kind: Service, metadata: {{name: b, {meta}}}, spec: {{type: LoadBalancer, {spec}}}}}");
            let json = manifest::parse_value(&text).expect("YAML");
            let found =
                lines(Kind::Service, &Object::from_json(Kind::Service, json).expect("an object"), &[], &[], &[]);
            assert_eq!(found.iter().any(|line| line.contains("allow no client")), is_named, "{text}: {found:?}");
        }
    }
}
