//! Tests of the objects that `compose run` derives from a service.

use minictl_core::error::CliError;
use minictl_core::objects;
use minipod_compose::SERVICE_LABEL;
use minipod_proto::v1::Pod;
use minipod_proto::{Kind, Resource, claims, container_exits};
use serde_json::json;

use super::ComposeRunArgs;
use super::manifests::RunManifests;
use super::session::{StartStep, next_step};
use crate::daily::tests::{plan_of, project_of};
use crate::tests::parse;

const FILE: &str = "
services:
  web:
    image: app
    command: [serve]
    environment: {PASSWORD: $PASSWORD, LEVEL: info}
    ports: ['8080:80']
    volumes: ['data:/data', /cache]
    healthcheck: {test: [CMD, check]}
  hidden: {image: app, networks: [inner]}
  vpn: {image: vpn, volumes: ['other:/other']}
  client: {image: app, network_mode: 'service:vpn'}
volumes: {data: {}, other: {}}
networks: {inner: {internal: true}}
";

fn manifests(words: &str) -> Result<RunManifests, CliError> {
    let options: ComposeRunArgs = parse(&format!("--name once {words}")).expect(words);
    let settings = options.settings()?;
    let project = options.apply_to(&project_of(FILE), "/shop".as_ref())?;
    RunManifests::of(&plan_of(&project), &settings)
}

fn kinds(objects: &[minipod_proto::v1::Object]) -> Vec<Kind> {
    objects.iter().filter_map(|object| object.kind_of()).collect()
}

#[test]
fn the_pod_shares_data_and_networks_with_its_service_but_no_address() {
    let run = manifests("web migrate --all").unwrap();
    let meta = run.pod.meta();
    let spec = run.pod.spec();

    assert_eq!(meta.labels[SERVICE_LABEL], "once");
    assert!(meta.labels.contains_key("network.compose.minipod.dev/default"));
    assert!(!meta.annotations.contains_key(container_exits::ANNOTATION));
    assert_eq!((spec.restart_policy.as_str(), spec.hostname.as_str()), ("Never", ""));
    assert_eq!(spec.containers[0].args, ["migrate", "--all"]);
    assert!(spec.containers[0].stdin_once && spec.containers[0].readiness_probe.is_none());

    assert_eq!(Vec::from_iter(claims::of_pod(&run.pod)), ["data"], "the anonymous volume is new");
    assert!(kinds(&run.shared).contains(&Kind::PersistentVolumeClaim));
    assert!(!kinds(&run.shared).iter().any(|kind| matches!(kind, Kind::Service | Kind::Secret | Kind::Deployment)));

    let with_ports = manifests("--service-ports web").unwrap();
    assert_eq!(with_ports.pod.meta().labels[SERVICE_LABEL], "web");
    assert!(kinds(&with_ports.shared).contains(&Kind::Service));
}

#[test]
fn flags_change_the_pod_and_not_the_objects_of_the_service() {
    let run = manifests("-e LEVEL=hunter2 -u 5:6 -w /tmp -v other:/data --entrypoint sh web").unwrap();
    let container = &run.pod.spec().containers[0];

    assert_eq!((container.command.join(" "), container.args.len()), ("sh".to_owned(), 0));
    assert_eq!(container.working_dir, "/tmp");
    assert_eq!(container.security_context.as_ref().unwrap().run_as_user, Some(5));
    assert_eq!(Vec::from_iter(claims::of_pod(&run.pod)), ["other"]);

    let secret = run.private.iter().find(|object| object.kind_of() == Some(Kind::Secret)).unwrap();
    assert_eq!(secret.meta().name, "once.web-env");
    let sources = container.env.iter().filter_map(|variable| variable.value_from.as_ref()?.secret_key_ref.as_ref());
    assert_eq!(Vec::from_iter(sources.map(|source| source.name.as_str())), ["once.web-env"; 2]);
}

#[test]
fn the_pod_of_an_isolated_service_is_isolated() {
    let run = manifests("hidden").unwrap();
    let policy =
        objects::json(run.private.iter().find(|object| object.kind_of() == Some(Kind::NetworkPolicy)).unwrap());

    assert_eq!(policy["spec"]["podSelector"], json!({"matchLabels": {SERVICE_LABEL: "once"}}));
    assert_eq!(policy["spec"]["policyTypes"], json!(["Ingress", "Egress"]));
    assert_eq!(manifests("vpn").unwrap().pod.spec().containers.len(), 1);
}

#[test]
fn what_cannot_work_is_refused() {
    for (words, expected) in [
        ("client", "cannot join the network of vpn"),
        ("wbe", "no service"),
        ("-v dump:/dump web", "no active service uses the volume"),
        ("-p 80:80 web", "cannot publish"),
        ("--entrypoint 'sh web", "--entrypoint"),
    ] {
        assert!(manifests(words).is_err_and(|error| error.to_string().contains(expected)), "{words}");
    }

    let settings = parse::<ComposeRunArgs>("--name vpn web").unwrap().settings().unwrap();
    let error = RunManifests::of(&plan_of(&project_of(FILE)), &settings).unwrap_err();
    assert!(error.to_string().contains("would lead to this pod"), "{error}");
}

#[test]
fn a_pod_that_cannot_start_ends_the_wait() {
    for (phase, state, expected) in [
        ("Pending", json!({"waiting": {"reason": "ContainerCreating"}}), "Wait"),
        ("Pending", json!({"waiting": {"reason": "AwaitingUpload"}}), "Upload"),
        ("Pending", json!({"waiting": {"reason": "ErrImageNeverPull"}}), "Fail"),
        ("Pending", json!({"waiting": {"reason": "CreateContainerConfigError"}}), "Fail"),
        ("Running", json!({"running": {"startedAt": "2026-01-01T00:00:00Z"}}), "Attach"),
        ("Failed", json!({"terminated": {"exitCode": 3, "reason": "Error"}}), "Attach"),
        ("Failed", json!({"terminated": {"exitCode": 128, "reason": "StartError"}}), "Fail"),
    ] {
        let spec = json!({"nodeName": "a", "restartPolicy": "Never", "containers": [{"name": "web", "image": "app"}]});
        let status = json!({"phase": phase, "containerStatuses": [{"name": "web", "state": state}]});
        let pod: Pod = serde_json::from_value(json!({"spec": spec, "status": status})).unwrap();

        let step: StartStep = next_step(&pod, "web");
        assert!(format!("{step:?}").starts_with(expected), "{state}: {step:?}");
    }
}
