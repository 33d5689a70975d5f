//! Tests the validation of new and updated objects. A `Problem` is a validation error.

use super::*;
use crate::{
    Kind, defaults, manifest,
    v1::{ConfigMap, Container, HttpGetAction, LifecycleHandler, Pod, Probe, SleepAction, TcpSocketAction},
};

fn one(text: &str, name: &str) -> Object {
    let mut objects = manifest::parse(text).unwrap_or_else(|problems| panic!("{name}:\n{problems}"));
    assert_eq!(objects.len(), 1, "{name}");
    let mut object = objects.remove(0);
    defaults::apply(&mut object);
    object
}

fn text(problems: Vec<Problem>) -> String {
    if problems.is_empty() { "none".to_owned() } else { Problems::from(problems).to_string() }
}

fn blocks(table: &str) -> Vec<(&str, &str, &str)> {
    let parts = table.split("\n=== ").skip(1).map(|block| {
        let (name, rest) = block.split_once('\n').expect("a name");
        let (input, expected) = rest.split_once(">>>\n").expect("an expectation");
        (name, input, expected.trim_end())
    });
    parts.collect()
}

#[test]
fn an_event_is_in_the_namespace_of_its_object() {
    let paths = |namespace: &str, involved: &str, rest: &str| {
        let text = format!(
            "{{apiVersion: v1, kind: Event, metadata: {{name: 'system:A_b.1', namespace: {namespace}}}, type: Error, \
             involvedObject: {{name: x, namespace: '{involved}'}}, message: {}, {rest}}}",
            "m".repeat(2000)
        );
        create(&one(&text, "event")).into_iter().map(|problem| problem.path).collect::<Vec<_>>().join(" ")
    };
    assert_eq!(paths("team", "team", ""), "");
    assert_eq!(paths("default", "", ""), "");
    assert_eq!(paths("team", "", ""), "involvedObject.namespace");
    assert_eq!(paths("team", "other", ""), "involvedObject.namespace");

    let time = "eventTime: '2030-01-01T00:00:00.000000Z', reportingComponent: a, reportingInstance: b";
    assert_eq!(paths("kube-system", "", &format!("{time}, action: c, reason: d")), "message");
    assert!(paths("kube-system", "", time).starts_with("action"));
}

#[test]
fn new_objects() {
    let blocks = blocks(include_str!("../../testdata/validate.txt"));
    assert!(blocks.len() > 15);
    let mut failed = Vec::new();
    for (name, input, expected) in blocks {
        // The manifest parser rejects an invalid quantity, so the test inserts it after parsing. A gRPC client could
        // send it.
        let object = match name {
            "quantities" => {
                let mut object = one(&input.replace("8Ei", "1Ei"), name);
                if let Some(object::Kind::Pod(pod)) = &mut object.kind {
                    let resources = pod.spec_mut().containers[1].resources.as_mut().unwrap();
                    resources.limits.insert("memory".into(), "8Ei".into());
                }
                object
            }
            _ => one(input, name),
        };
        let found = text(create(&object));
        if found != expected {
            failed.push(format!("{name}\n{found}\n"));
        }
    }

    assert!(failed.is_empty(), "found other problems:\n{}", failed.join("\n"));
}

#[test]
fn changed_objects() {
    let blocks = blocks(include_str!("../../testdata/updates.txt"));
    assert!(blocks.len() > 8);
    for (name, input, expected) in blocks {
        let (old, new) = input.split_once("-->\n").expect("an old and a new object");
        let old = one(old, name);
        let mut new = one(new, name);
        carry_over(&old, &mut new);
        assert_eq!(text(update(&old, &new)), expected, "{name}");
        assert_eq!(update(&old, &old), [], "{name}: nothing changes");
    }
}

#[test]
fn ephemeral_containers_can_be_added_but_not_removed() {
    let pod = |ephemeral: &str| {
        let text = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: p, uid: u}}\nspec:\n  volumes: [{{name: v}}]\n  initContainers: \
             [{{name: i, image: x}}]\n  containers: [{{name: a, image: x}}]\n  ephemeralContainers: [{ephemeral}]\n"
        );
        one(&text, ephemeral)
    };

    let first =
        "{name: d, image: x, targetContainerName: a, stdin: true, tty: true, volumeMounts: [{name: v, mountPath: /v}]}";
    let second =
        "{name: e, image: x, securityContext: {capabilities: {add: [SYS_PTRACE]}}, env: [{name: A, value: b}]}";
    let both = format!("{first}, {second}");

    for (old, new, expected) in [
        ("", first, "none"),
        (first, first, "none"),
        (first, both.as_str(), "none"),
        (
            both.as_str(),
            second,
            "spec.ephemeralContainers: Invalid value: \"d\": existing ephemeral containers may not be removed",
        ),
        (
            first,
            "{name: d, image: y}",
            "spec.ephemeralContainers: Invalid value: \"d\": existing ephemeral containers may not be changed",
        ),
        ("", "{name: a, image: x}", "spec.ephemeralContainers[0].name: Duplicate value: \"a\""),
        ("", "{name: i, image: x}", "spec.ephemeralContainers[0].name: Duplicate value: \"i\""),
        (
            "",
            "{name: d, image: x, targetContainerName: b}",
            "spec.ephemeralContainers[0].targetContainerName: Not found: \"b\": want the name of a container of the pod",
        ),
        (
            "",
            "{name: d, image: x, ports: [{containerPort: 1}], resources: {limits: {cpu: 1}}, restartPolicy: Always, \
             livenessProbe: {exec: {command: [a]}}, lifecycle: {preStop: {sleep: {seconds: 1}}}}",
            "spec.ephemeralContainers[0].ports: Forbidden: cannot be set for an Ephemeral Container\n\
             spec.ephemeralContainers[0].resources: Forbidden: cannot be set for an Ephemeral Container\n\
             spec.ephemeralContainers[0].restartPolicy: Forbidden: cannot be set for an Ephemeral Container\n\
             spec.ephemeralContainers[0].livenessProbe: Forbidden: cannot be set for an Ephemeral Container\n\
             spec.ephemeralContainers[0].lifecycle: Forbidden: cannot be set for an Ephemeral Container",
        ),
        (
            "",
            "{name: d, volumeMounts: [{name: v, mountPath: /v, subPath: x}]}",
            "spec.ephemeralContainers[0].volumeMounts[0].subPath: Forbidden: cannot be set for an Ephemeral Container\n\
             spec.ephemeralContainers[0].image: Required value: want an image such as busybox:1.36",
        ),
    ] {
        assert_eq!(text(update_ephemeral(&pod(old), &pod(new))), expected, "{old} --> {new}");
    }

    // Debug containers can be added only by this kind of update, and it can change nothing else.
    assert!(text(create(&pod(first))).contains("added to a running one"));
    assert!(text(update(&pod(""), &pod(first))).starts_with("spec.ephemeralContainers: Forbidden: pod updates"));

    let mut other = pod(first);
    let Some(object::Kind::Pod(changed)) = &mut other.kind else { panic!("a pod") };
    changed.spec_mut().containers[0].image = "y".into();
    assert!(text(update_ephemeral(&pod(""), &other)).starts_with("spec.containers[0].image: Forbidden: pod updates"));

    // Applying the pod's manifest again keeps the debug containers.
    let mut again = pod("");
    carry_over(&pod(first), &mut again);
    assert_eq!(update(&pod(first), &again), []);
}

#[test]
fn system_set_fields_are_carried_over() {
    let old = one(
        "apiVersion: v1\nkind: Pod\nmetadata: {name: p, uid: u, generation: 3}\nspec: {nodeName: node-a, priority: 7, containers: [{name: a, image: x}]}",
        "old",
    );

    let mut new =
        one("apiVersion: v1\nkind: Pod\nmetadata: {name: p}\nspec: {containers: [{name: a, image: x}]}", "new");
    carry_over(&old, &mut new);
    let pod = new.as_pod().unwrap();
    assert_eq!((pod.spec().node_name.as_str(), pod.spec().priority), ("node-a", Some(7)));
    assert_eq!((new.meta().uid.as_str(), new.meta().generation), ("u", 3));
}

/// Invalid handlers, numbers and ports.
#[test]
fn probes_and_hooks() {
    let problems = |container: Container| {
        let mut pod = Pod::default();
        pod.spec_mut().containers.push(Container { name: "a".into(), image: "x".into(), ..container });
        let mut validator = Validator::default();
        pod::pod(&mut validator, &pod);
        text(validator.problems)
    };

    let port = |port: i32| Some(TcpSocketAction { port: Some(port.into()), ..TcpSocketAction::default() });
    let probe = |probe: Probe| Container { liveness_probe: Some(Box::new(probe)), ..Container::default() };
    assert_eq!(problems(probe(Probe { tcp_socket: port(80), ..Probe::default() })), "none");

    let nothing =
        "spec.containers[0].livenessProbe: Required value: want exactly one of exec, httpGet, tcpSocket, grpc";
    assert_eq!(problems(probe(Probe::default())), nothing);

    let bad = Probe { tcp_socket: port(0), success_threshold: 2, period_seconds: -1, ..Probe::default() };
    let expected = "spec.containers[0].livenessProbe.periodSeconds: Invalid value: -1: must be between 0 and 2147483647, inclusive\n\
         spec.containers[0].livenessProbe.successThreshold: Invalid value: \"2\": want 1 for liveness and startup\n\
         spec.containers[0].livenessProbe.tcpSocket.port: Invalid value: 0: must be between 1 and 65535, inclusive";
    assert_eq!(problems(probe(bad)), expected);

    let by_name = HttpGetAction { port: Some("web".into()), scheme: "ftp".into(), ..HttpGetAction::default() };
    let expected = r#"spec.containers[0].livenessProbe.httpGet.scheme: Unsupported value: "ftp": supported values: "HTTP", "HTTPS""#;
    assert_eq!(problems(probe(Probe { http_get: Some(by_name), ..Probe::default() })), expected);

    let handler = LifecycleHandler {
        sleep: Some(SleepAction { seconds: -1 }),
        tcp_socket: port(1),
        ..LifecycleHandler::default()
    };
    let lifecycle = crate::v1::Lifecycle { pre_stop: Some(handler), ..crate::v1::Lifecycle::default() };
    let expected = "spec.containers[0].lifecycle.preStop: Forbidden: has tcpSocket and sleep, want exactly one of them\n\
         spec.containers[0].lifecycle.preStop.sleep.seconds: Invalid value: -1: must be between 0 and 30, inclusive";
    assert_eq!(problems(Container { lifecycle: Some(Box::new(lifecycle)), ..Container::default() }), expected);
}

#[test]
fn sizes() {
    let mut map = ConfigMap::default();
    use crate::Resource;
    map.meta_mut().name = "c".into();
    map.meta_mut().namespace = "default".into();
    map.data.insert("a".into(), "x".repeat(1 << 20));
    assert_eq!(create(&map.clone().into()), []);

    map.data.insert("b".into(), "y".into());
    assert_eq!(text(create(&map.clone().into())), "data: has 1048577 bytes, want at most 1048576");
    map.data.clear();
    map.meta_mut().annotations.insert("a".into(), "x".repeat(256 << 10));
    assert_eq!(text(create(&map.into())), "metadata.annotations: have 262145 bytes, want at most 262144");
}

#[test]
fn empty_objects_do_not_panic() {
    for kind in Kind::ALL {
        let mut object = Object::empty(kind);
        assert!(!create(&object).is_empty(), "{kind} without a name");
        defaults::apply(&mut object);
        assert!(!create(&object).is_empty(), "{kind} without a name");
        let _ = update(&object, &object);
    }
    assert_eq!(text(create(&Object { kind: None })), "kind: Required value: want an object of a known kind");
}
