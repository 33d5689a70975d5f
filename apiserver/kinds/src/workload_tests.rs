//! Tests of the write rules for Services, workloads and Leases.

use minipod_identity::User;
use minipod_proto::{claims::PROVISIONER, manifest};
use serde_json::{Value as Json, json};

use super::*;

const POD: &str = "spec: {restartPolicy: Never, containers: [{name: a, image: a}]}";

/// A client's write of an object with these fields, which are YAML in flow style.
fn write(old: Option<&Object>, kind: Kind, fields: &str, subresource: Subresource) -> Result<Object, String> {
    let user = User::default();
    let context = WriteContext { client: Some(&user), ..WriteContext::default() };
    let name = if kind == Kind::IPAddress { "192.0.2.1" } else { "a" };
    let text = format!("{{apiVersion: {}, kind: {kind}, metadata: {{name: {name}}}, {fields}}}", kind.api_version());
    let mut new = ObjectDraft::from(manifest::parse(&text).unwrap_or_else(|problems| panic!("{problems}")).remove(0));
    let old = old.cloned().map(ObjectDraft::from);
    set_defaults(&mut new, &context);
    match &old {
        Some(old) => prepare_update(old, &mut new, subresource, &context).expect("prepared"),
        None => prepare_create(&mut new, &context).expect("prepared"),
    }

    validate(old.as_ref(), &new, subresource).map_err(|error| error.to_string())?;
    Ok(new.into_object())
}

fn create(kind: Kind, fields: &str) -> Result<Object, String> {
    write(None, kind, fields, Subresource::None)
}

#[test]
fn a_service_loses_the_fields_of_its_old_type() {
    let balancer = "type: LoadBalancer, externalTrafficPolicy: Local, loadBalancerClass: example.com/a";
    let alias = json!({"type": "ExternalName", "externalName": "example.com"});
    for (stored, patch, gone) in [
        (
            balancer,
            json!({"type": "ClusterIP"}),
            "externalTrafficPolicy allocateLoadBalancerNodePorts loadBalancerClass",
        ),
        ("clusterIP: 10.43.0.7", alias, "clusterIP clusterIPs ipFamilies ipFamilyPolicy internalTrafficPolicy"),
        ("externalIPs: [192.0.2.1]", json!({"externalIPs": null}), "externalTrafficPolicy"),
        ("clusterIP: None", json!({"selector": {"a": "b"}}), "ipFamilies/1"),
    ] {
        let old = create(Kind::Service, &format!("spec: {{ports: [{{port: 80}}], {stored}}}")).expect(stored);
        let mut spec = old.to_json()["spec"].take();
        for (name, value) in patch.as_object().expect("a map") {
            spec[name] = value.clone();
        }

        let new = write(Some(&old), Kind::Service, &format!("spec: {spec}"), Subresource::None).expect(stored);
        for pointer in gone.split(' ').map(|field| format!("/spec/{field}")) {
            assert!(old.to_json().pointer(&pointer).is_some(), "{pointer}");
            assert_eq!(new.to_json().pointer(&pointer), None, "{pointer}");
        }
    }
}

#[test]
fn the_address_of_a_load_balancer_gets_its_mode() {
    let old = create(Kind::Service, "spec: {type: LoadBalancer, ports: [{port: 80}]}").expect("valid");
    let status = "status: {loadBalancer: {ingress: [{ip: 192.0.2.1}, {hostname: a}]}}";
    let new = write(Some(&old), Kind::Service, status, Subresource::Status).expect("valid").to_json();
    let list = &new["status"]["loadBalancer"]["ingress"];
    assert_eq!([&list[0]["ipMode"], &list[1]["ipMode"]], [&json!("VIP"), &Json::Null]);
}

#[test]
fn a_job_has_only_the_generated_selector_and_labels() {
    let job =
        |more: &str, labels: &str| format!("spec: {{{more} template: {{metadata: {{labels: {labels}}}, {POD}}}}}");
    let refusal = |fields: String| create(Kind::Job, &fields).expect_err(&fields);
    assert!(refusal(job("selector: {matchLabels: {a: b}},", "{a: b}")).contains("not auto-generated"));
    assert!(refusal(job("", "{job-name: other}")).contains("labels[job-name]"));
    let first = create(Kind::Job, &job("", "{job-name: a}")).expect("valid");
    let again = create(Kind::Job, &format!("spec: {}", first.to_json()["spec"])).expect("an export");
    assert_eq!(again.to_json()["spec"]["template"]["metadata"]["labels"]["controller-uid"], again.meta().uid);
}

#[test]
fn a_new_cron_job_has_a_schedule_that_kubernetes_knows() {
    let cron_job =
        |schedule: &str| format!("spec: {{schedule: {schedule}, jobTemplate: {{spec: {{template: {{{POD}}}}}}}}}");
    create(Kind::CronJob, &cron_job("0 0 28 * *")).expect("valid");
    assert!(create(Kind::CronJob, &cron_job("0 0 L * *")).expect_err("extended").contains("spec.schedule"));
}

#[test]
fn an_annotation_raises_the_generation_of_a_deployment() {
    let pod = POD.replace("Never", "Always");
    let spec =
        format!("spec: {{selector: {{matchLabels: {{a: b}}}}, template: {{metadata: {{labels: {{a: b}}}}, {pod}}}}}");
    for (kind, generation) in [(Kind::Deployment, 2), (Kind::DaemonSet, 1)] {
        let old = create(kind, &spec).expect("valid");
        let mut new = old.clone();
        new.meta_mut().expect("metadata").annotations.insert("a".into(), "b".into());
        test_support::prepare_update(&old, &mut new, Subresource::None, &WriteContext::default()).expect("prepared");
        assert_eq!(new.meta().generation, generation, "{kind}");
    }
}

#[test]
fn a_stateful_set_has_the_form_that_kubernetes_shows() {
    let pod = POD.replace("Never", "Always");
    let fields = format!(
        "spec: {{selector: {{matchLabels: {{a: b}}}}, template: {{metadata: {{labels: {{a: b}}}}, {pod}}}, \
         updateStrategy: {{rollingUpdate: {{maxUnavailable: 2}}}}, volumeClaimTemplates: [{{metadata: {{name: d}}, \
         spec: {{accessModes: [ReadWriteOnce], resources: {{requests: {{storage: 1Gi}}}}}}}}]}}"
    );
    let spec = create(Kind::StatefulSet, &fields).expect("valid").to_json()["spec"].take();
    assert_eq!(spec["volumeClaimTemplates"][0]["kind"], "PersistentVolumeClaim");
    assert_eq!(spec["updateStrategy"]["rollingUpdate"], json!({"partition": 0}));
}

#[test]
fn an_update_changes_no_immutable_field() {
    let pods = "selector: {matchLabels: {a: b}}, template: {metadata: {labels: {a: b}}, spec: {containers: [{name: a, image: a}]}}";
    let workload = format!("spec: {{{pods}}}");
    let job = |more: &str| format!("spec: {{{more} template: {{{POD}}}}}");
    let plain = job("");
    let suspended = job("suspend: true,");
    let indexed = job("completionMode: Indexed, completions: 4, parallelism: 4,");
    let directed = "nodeSelector: {a: b}, affinity: {nodeAffinity: {}}, restartPolicy";

    for (kind, stored, from, to, want) in [
        (Kind::Deployment, workload.as_str(), "{a: b}", "{c: d}", "spec.selector: Invalid value"),
        (Kind::ReplicaSet, &workload, "{a: b}", "{c: d}", "spec.selector: Invalid value"),
        (Kind::DaemonSet, &workload, "{a: b}", "{c: d}", "spec.selector: Invalid value"),
        (Kind::StatefulSet, &workload, "selector", "serviceName: b, selector", "spec: Forbidden"),
        (Kind::ControllerRevision, "data: {a: b}, revision: 1", "b}", "c}", "data: Invalid value"),
        (Kind::Job, &plain, "template", "parallelism: 2, completions: 1, template", ""),
        (Kind::Job, &plain, "template", "completions: 2, template", "spec.completions: Invalid value"),
        (Kind::Job, &plain, "template", "managedBy: a.example/b, template", "spec.managedBy: Invalid value"),
        (Kind::Job, &plain, "restartPolicy", "nodeSelector: {a: b}, restartPolicy", "spec.template: Invalid value"),
        (Kind::Job, &suspended, "restartPolicy", directed, ""),
        (
            Kind::Job,
            &suspended,
            "restartPolicy",
            "serviceAccountName: b, restartPolicy",
            "spec.template: Invalid value",
        ),
        (Kind::Job, &indexed, ": 4", ": 3", ""),
        (Kind::IngressClass, "spec: {controller: example.com/a}", "/a", "/b", "spec.controller: Invalid value"),
        (
            Kind::IPAddress,
            "spec: {parentRef: {resource: services, name: a}}",
            ": a",
            ": b",
            "spec.parentRef: Invalid value",
        ),
        (Kind::RuntimeClass, "handler: a", ": a", ": b", "handler: Invalid value"),
        (Kind::EndpointSlice, "addressType: IPv4", "4", "6", "addressType: Invalid value"),
        (Kind::StorageClass, "provisioner: a", ": a", ": b", "provisioner: Invalid value"),
        (Kind::StorageClass, &format!("provisioner: {PROVISIONER}"), PROVISIONER, "b", ""),
    ] {
        let old = create(kind, stored).expect(stored);
        let error = write(Some(&old), kind, &stored.replace(from, to), Subresource::None).err().unwrap_or_default();
        let is_wanted = error.starts_with(want) && error.lines().count() == usize::from(!want.is_empty());
        assert!(is_wanted, "{kind} {to}: {error}");
    }
}

#[test]
fn a_lease_duration_must_be_positive() {
    create(Kind::Lease, "spec: {holderIdentity: '', leaseDurationSeconds: 1, leaseTransitions: 0}").expect("valid");
    let refusal = create(Kind::Lease, "spec: {leaseDurationSeconds: 0}").expect_err("no time");
    assert!(refusal.contains("spec.leaseDurationSeconds"), "{refusal}");
}
