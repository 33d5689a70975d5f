//! Tests of the per-kind write rules.

use minipod_identity::User;
use minipod_proto::{manifest, v1::Document};

use super::{
    test_support::{prepare_create, prepare_update, set_defaults, validate},
    *,
};

/// An object with its defaults. `fields` is YAML in flow style, without braces.
fn object(kind: Kind, fields: &str) -> Object {
    let text = format!("{{apiVersion: {}, kind: {kind}, metadata: {{name: a}}, {fields}}}", kind.api_version());
    let mut object = manifest::parse(&text).unwrap_or_else(|problems| panic!("{problems}")).remove(0);
    set_defaults(&mut object, &WriteContext::default());
    object
}

fn updated(old: &Object, mut new: Object, client: Option<&User>) -> Result<Object, RuleError> {
    prepare_update(old, &mut new, Subresource::None, &WriteContext { client, ..WriteContext::default() })?;
    validate(Some(old), &new, Subresource::None)?;
    Ok(new)
}

#[test]
fn bindings_get_defaults_and_keep_their_role() {
    let binding = |role: &str| {
        object(
            Kind::RoleBinding,
            &format!("subjects: [{{kind: User, name: eve}}], roleRef: {{kind: Role, name: {role}}}"),
        )
    };
    let old = binding("r");
    let shown = manifest::to_yaml(&old);
    assert_eq!(shown.matches("apiGroup: rbac.authorization.k8s.io").count(), 2, "{shown}");

    validate(None, &binding("s"), Subresource::None).expect("valid");
    assert_eq!(updated(&old, binding("r"), None).expect("unchanged"), old);
    assert!(updated(&old, binding("s"), None).expect_err("another role").to_string().starts_with("roleRef"));
}

#[test]
fn invalid_content_is_a_problem() {
    for (kind, content, field) in [(Kind::Role, r#"{"rules": 7}"#, "rules"), (Kind::Service, "[", "content")] {
        let mut new = object(kind, "");
        new.as_document_mut().expect("a document").content = content.into();
        set_defaults(&mut new, &WriteContext::default());
        prepare_create(&mut new, &WriteContext::default()).expect("prepared");
        let error = validate(None, &new, Subresource::None).expect_err(content).to_string();
        assert!(error.starts_with(field), "{error}");
    }
}

fn cron_job(spec: &str) -> Object {
    let pod = "{spec: {restartPolicy: Never, containers: [{name: a, image: a}]}}";
    object(Kind::CronJob, &format!("spec: {{{spec}, jobTemplate: {{spec: {{template: {pod}}}}}}}"))
}

#[test]
fn a_cron_job_records_when_it_gets_new_run_times() {
    for (old, new, is_recorded) in [
        ("schedule: '@daily', suspend: true", "schedule: '@daily'", true),
        ("schedule: '@daily'", "schedule: '@hourly'", true),
        ("schedule: '@daily'", "schedule: '@daily', timeZone: Europe/Berlin", true),
        ("schedule: '@daily'", "schedule: '@daily', suspend: true", false),
        ("schedule: '@daily'", "schedule: '@daily', concurrencyPolicy: Forbid", false),
    ] {
        let stored = updated(&cron_job(old), cron_job(new), Some(&User::default())).expect("a valid update");
        assert_eq!(stored.meta().annotations.contains_key("minipod.dev/rescheduled-at"), is_recorded, "{new}");
    }
}

#[test]
fn a_stored_cron_job_with_a_wrong_schedule_can_be_suspended() {
    let stored = cron_job("schedule: never");
    validate(None, &stored, Subresource::None).expect_err("no schedule");
    updated(&stored, cron_job("schedule: never, suspend: true"), None).expect("the schedule stays");
    updated(&stored, cron_job("schedule: sometimes"), None).expect_err("another wrong schedule");
}

#[test]
fn ignored_traffic_is_checked() {
    use minipod_proto::sleep_ignore::{CLIENTS, Ignored, PATHS, PORTS};

    let workload = |name: &str, value: &str| {
        let template = "{metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}";
        let spec = format!("spec: {{selector: {{matchLabels: {{a: b}}}}, template: {template}}}");
        let mut workload = object(Kind::Deployment, &spec);
        for (name, value) in [("minipod.dev/sleep-after", "1m"), (name, value)] {
            workload.meta_mut().expect("metadata").annotations.insert(name.to_owned(), value.to_owned());
        }
        workload
    };
    let user = User::default();
    for (name, valid, wrong) in [
        (PORTS, "9100, metrics", "0|65536|80 81|Metrics|80/TCP"),
        (PATHS, "/,/healthz\n/status/*\n", "healthz|/a?b|/a*|/*/b|/a/../b|/a b"),
        (CLIENTS, "192.0.2.7,2001:db8::/32,a/*,a/example.org/app=b", "prometheus|192.0.2.0/33|192.0.2/24|a/b|a/b!=c"),
    ] {
        let stored = workload(name, valid);
        assert!(!Ignored::of(updated(&stored, stored.clone(), Some(&user)).expect(valid).meta()).is_empty());

        updated(&stored, workload(name, &[valid; 400].join(",")), None).expect_err("too long");
        for entry in wrong.split('|') {
            let new = workload(name, &format!("{valid},{entry}"));
            let error = updated(&stored, new.clone(), Some(&user)).expect_err(entry).to_string();
            assert!(error.contains(name) && error.contains(&format!("{entry:?}: want")), "{error}");
            let kept = updated(&new, new.clone(), Some(&user)).expect("it is stored already");
            assert!(Ignored::of(kept.meta()).is_empty());
        }
    }
}

#[test]
fn rollout_annotations_are_validated() {
    use minipod_proto::guarded_rollouts::{BACK_WITH_CLAIMS, GUARDED, IGNORES, RECORD, RELEASE, WATCH, is_guarded};

    let workload = |kind: Kind, name: &str, value: &str| {
        let template = "{metadata: {labels: {a: b}}, spec: {containers: [{name: c, image: i}]}}";
        let mut workload =
            object(kind, &format!("spec: {{selector: {{matchLabels: {{a: b}}}}, template: {template}}}"));
        workload.meta_mut().expect("metadata").annotations.insert(name.to_owned(), value.to_owned());
        workload
    };
    let user = User::default();
    let stored = workload(Kind::Deployment, RELEASE, GUARDED);
    assert!(is_guarded(updated(&stored, stored.clone(), Some(&user)).expect("valid").meta()));
    let forged = updated(&stored, workload(Kind::Deployment, RECORD, "{}"), Some(&user)).expect("valid");
    assert!(!forged.meta().annotations.contains_key(RECORD));
    validate(None, &workload(Kind::StatefulSet, RELEASE, GUARDED), Subresource::None).expect_err("no guard");
    for (name, valid, wrong) in [
        (RELEASE, GUARDED, "guarded|true"),
        (WATCH, "1h", "0|500ms|61m|soon"),
        (BACK_WITH_CLAIMS, "false", "yes"),
        (minipod_api_types::revision_record::REQUEST, r#"{"revision":"a-1"}"#, "a-1|{}"),
        (IGNORES, "Secret/tls, configmap/flags", "tls|Pod/a|Secret/a b"),
    ] {
        updated(&stored, workload(Kind::Deployment, name, valid), Some(&user)).expect(valid);
        for value in wrong.split('|') {
            let new = workload(Kind::Deployment, name, value);
            let error = updated(&stored, new.clone(), Some(&user)).expect_err(value).to_string();
            assert!(error.contains(name) && error.contains(&format!("{value:?}")), "{error}");
            updated(&new, new.clone(), Some(&user)).expect("it is stored already");
        }
    }
}

#[test]
fn a_revision_request_is_validated_and_lapses_with_a_new_template() {
    use minipod_api_types::revision_record::{REQUEST, SUPERSEDED};

    let user = User::default();
    let undo = r#"{"revision":"a-1"}"#;
    let stored = deployment_with_request(undo, "");

    let marked = deployment_with_request(undo, &format!(", annotations: {{{SUPERSEDED}: a-2}}"));
    let undone = updated(&stored, marked, Some(&user)).expect("valid");
    assert!(!undone.to_json()["spec"].to_string().contains(SUPERSEDED));
    assert_eq!(undone.meta().annotations[REQUEST], r#"{"revision":"a-2"}"#, "the mark alone selects the revision");

    let edited = updated(&stored, deployment_with_request(undo, ", annotations: {c: d}"), Some(&user)).expect("valid");
    assert!(!edited.meta().annotations.contains_key(REQUEST));

    let wrong = deployment_with_request(r#"{"content":{"pins":{"i":{"digest":"latest"}}}}"#, "");
    let error = updated(&stored, wrong, Some(&user)).expect_err("no digest").to_string();
    assert!(error.contains("latest") && error.contains("want a digest"), "{error}");
}

fn deployment_with_request(request: &str, pod_metadata: &str) -> Object {
    let template =
        format!("{{metadata: {{labels: {{a: b}}{pod_metadata}}}, spec: {{containers: [{{name: c, image: i}}]}}}}");
    let spec = format!("spec: {{selector: {{matchLabels: {{a: b}}}}, template: {template}}}");
    let mut deployment = object(Kind::Deployment, &spec);
    let name = minipod_api_types::revision_record::REQUEST.to_owned();
    deployment.meta_mut().expect("metadata").annotations.insert(name, request.to_owned());
    deployment
}

#[test]
fn the_annotations_for_sleep_are_checked() {
    use minipod_proto::sleep::AFTER;

    for kind in [Kind::Deployment, Kind::StatefulSet] {
        let workload = |after: &str, of_template: &str| {
            let template = format!(
                "{{metadata: {{labels: {{a: b}}, annotations: {{{of_template}}}}}, spec: {{containers: [{{name: c, image: i}}]}}}}"
            );
            let mut workload =
                object(kind, &format!("spec: {{selector: {{matchLabels: {{a: b}}}}, template: {template}}}"));
            workload.meta_mut().expect("metadata").annotations.insert(AFTER.to_owned(), after.to_owned());
            workload
        };
        let stored = workload("10m", "");
        validate(None, &stored, Subresource::None).expect("valid");

        let in_template = format!("{AFTER}: 1m");
        for (wrong, want) in [(workload("soon", ""), "want a duration"), (workload("10m", &in_template), "move it")] {
            let error = updated(&stored, wrong.clone(), None).expect_err(want).to_string();
            assert!(error.contains(AFTER) && error.contains(want), "{error}");
            updated(&wrong, wrong.clone(), None).expect("it is stored already");
        }
    }
}

/// An object that has these entries as annotations and as labels. An empty value stands for no entry.
fn with_entries(kind: Kind, entries: &[(&str, &str)]) -> Object {
    let mut object = Object::empty(kind);
    let meta = object.meta_mut().expect("metadata");
    let entries = entries.iter().filter(|(_, value)| !value.is_empty());
    meta.annotations.extend(entries.map(|(key, value)| ((*key).to_owned(), (*value).to_owned())));
    meta.labels = meta.annotations.clone();
    object
}

#[test]
fn no_client_writes_a_record_of_the_server() {
    let user = User::default();
    let by_client = WriteContext { client: Some(&user), ..WriteContext::default() };
    for (kind, names) in [
        (Kind::PersistentVolumeClaim, "selected-for"),
        (Kind::Pod, "sleep successor-waits sole-writer-of"),
        (Kind::Service, "ports-added-at listed-nodes copied-labels copied-annotations"),
        (Kind::EndpointSlice, "wake-timeout sleep-ignored"),
        (Kind::Node, "agent agent-resources outside-of-range"),
        (Kind::CronJob, "former-schedule-time rescheduled-at"),
        (Kind::VolumeAttachment, "volume-handle"),
        (Kind::BackupDestination, "care"),
        (Kind::VolumeMove, "cause"),
    ] {
        for key in names.split(' ').map(|name| format!("minipod.dev/{name}")) {
            let with = |value: &str| with_entries(kind, &[(&key, value)]);
            let value_of = |it: &Object| {
                let entries = if kind == Kind::VolumeMove { &it.meta().labels } else { &it.meta().annotations };
                entries.get(&key).cloned().unwrap_or_default()
            };

            let mut new = with("sent");
            prepare_create(&mut new, &by_client).expect("prepared");
            assert_eq!(value_of(&new), "", "{key}");

            for part in
                [Subresource::None, Subresource::Status].into_iter().filter(|it| it.check_writable(kind).is_ok())
            {
                for (stored, sent) in [("", "sent"), ("stored", "sent"), ("stored", "")] {
                    let mut new = with(sent);
                    prepare_update(&with(stored), &mut new, part, &by_client).expect("prepared");
                    assert_eq!(value_of(&new), stored, "{key} {part:?}");
                }
            }
        }
    }
}

#[test]
fn only_an_administrator_who_names_a_record_repairs_it() {
    const REPAIR: &str = "minipod.dev/repair";
    let admin = User { groups: vec![minipod_identity::user::MASTERS.to_owned()], ..User::default() };
    let editor = User::default();

    for (kind, key) in
        [(Kind::PersistentVolumeClaim, "minipod.dev/data"), (Kind::Deployment, "minipod.dev/desired-revision")]
    {
        let stored = with_entries(kind, &[(key, "{")]);

        for (user, named, sent, want) in [
            (&admin, key, "{}", Ok(Some("{}"))),
            (&admin, key, "", Ok(None)),
            (&admin, "", "{}", Ok(Some("{"))),
            (&admin, "", "", Ok(Some("{"))),
            (&admin, "minipod.dev/absent", "", Err(())),
            (&editor, key, "{}", Err(())),
        ] {
            let mut new = with_entries(kind, &[(REPAIR, named), (key, sent)]);
            let context = WriteContext { client: Some(user), ..WriteContext::default() };
            let prepared = prepare_update(&stored, &mut new, Subresource::None, &context).map_err(drop);

            let annotations = &new.meta().annotations;
            assert_eq!(prepared.map(|()| annotations.get(key).map(String::as_str)), want, "{kind} {named} {sent}");
            assert!(!annotations.contains_key(REPAIR));
        }
    }
}

#[test]
fn no_repair_makes_a_pvc_forget_where_its_data_is() {
    use minipod_proto::{claims, host_paths, volume_data::AWAIT_RESTORE};

    const KEY: &str = "minipod.dev/data";
    const MOVED: (&str, &str) = (claims::DIRECTORY, "/claims/shop_data_2.u");
    const NEW: (&str, &str) = (claims::DIRECTORY, "/claims/shop_data_u");
    const PATHS: (&str, &str) = (host_paths::ANNOTATION, r#"{"root":"/srv","entries":["a"]}"#);
    const WAITS: (&str, &str) = (AWAIT_RESTORE, "true");
    let admin = User { groups: vec![minipod_identity::user::MASTERS.to_owned()], ..User::default() };
    let context = WriteContext { client: Some(&admin), ..WriteContext::default() };

    // The last column has a part of the refusal.
    for (class, fact, sent, refusal) in [
        (claims::CLASS, NEW, "", None),
        (claims::CLASS, MOVED, r#"{"uid":"u","epoch":2}"#, None),
        (claims::CLASS, MOVED, r#"{"uid":"u","epoch":1}"#, Some(r#""epoch":2"#)),
        (claims::CLASS, MOVED, "{}", Some(r#""epoch":2"#)),
        (claims::CLASS, MOVED, "", Some(r#""epoch":2"#)),
        (claims::CLASS, PATHS, r#"{"uid":"u","hostPaths":{"root":"/srv","entries":["a"]}}"#, None),
        (claims::CLASS, PATHS, "", Some(r#""hostPaths":{"root":"/srv""#)),
        (claims::CLASS, WAITS, r#"{"uid":"u","awaitsRestore":true}"#, None),
        (claims::CLASS, WAITS, "", Some(r#""awaitsRestore":true"#)),
        ("standby", NEW, r#"{"uid":"u","policy":{"standby":{}}}"#, None),
        ("standby", NEW, "", Some("`policy`")),
    ] {
        let claim = |record: &str, repair: &str| {
            let entries = [fact, (claims::SELECTED_NODE, "a"), (KEY, record), ("minipod.dev/repair", repair)];
            let mut claim = with_entries(Kind::PersistentVolumeClaim, &entries).as_claim().expect("a PVC").clone();
            claim.metadata.get_or_insert_default().uid = "u".to_owned();
            class.clone_into(&mut claim.spec.get_or_insert_default().storage_class_name);
            Object::from(claim)
        };

        let outcome = prepare_update(&claim("{", ""), &mut claim(sent, KEY), Subresource::None, &context);
        match (outcome, refusal) {
            (Ok(()), None) => {}
            (Err(error), Some(part)) => assert!(error.to_string().contains(part), "{fact:?} {sent}: {error}"),
            (outcome, _) => panic!("{fact:?} {sent}: {outcome:?}"),
        }
    }
}

#[test]
fn a_reservation_comes_from_no_template_and_follows_to_no_other_node() {
    use minipod_volume_binding::SELECTED_FOR;
    let on = |node| {
        with_entries(Kind::PersistentVolumeClaim, &[(SELECTED_FOR, "u"), (minipod_proto::claims::SELECTED_NODE, node)])
    };
    let mut created = on("b");
    let mut moved = on("b");
    prepare_create(&mut created, &WriteContext::default()).expect("prepared");
    prepare_update(&on("a"), &mut moved, Subresource::None, &WriteContext::default()).expect("prepared");
    assert_eq!([created, moved].map(|it| it.meta().annotations.contains_key(SELECTED_FOR)), [false; 2]);
}

/// Applies all steps of a client's write to one `ObjectDraft`, as the API server does, without serializing in between.
fn written_on_one_draft(old: Option<&Object>, new: &Object, context: &WriteContext) -> Object {
    let old = old.cloned().map(ObjectDraft::from);
    let mut new = ObjectDraft::from(new.clone());
    crate::set_defaults(&mut new, context);
    match &old {
        Some(old) => crate::prepare_update(old, &mut new, Subresource::None, context).expect("prepared"),
        None => crate::prepare_create(&mut new, context).expect("prepared"),
    }
    new.into_object()
}

#[test]
fn a_draft_has_the_text_that_earlier_releases_store() {
    let user = User::default();
    let context = WriteContext { client: Some(&user), ..WriteContext::default() };
    let with_text = |kind, text: &str| Object::from(Document { content: text.into(), ..Document::empty(kind) });
    let spelled = r#"{"revision": 1, "data": {"b": 1, "a": 2}}"#;
    let sorted = r#"{"data":{"a":2,"b":1},"revision":1}"#;

    for (kind, stored, sent, want) in [
        (Kind::ControllerRevision, None, spelled, sorted),
        (Kind::ControllerRevision, Some(spelled), sorted, spelled),
        (Kind::ControllerRevision, Some(r#"{"revision": 2}"#), spelled, sorted),
        (Kind::Endpoints, None, "", "{}"),
        (Kind::ServiceAccount, None, "{ }", ""),
        (
            Kind::Lease,
            None,
            r#"{"spec": {"leaseTransitions": 0, "holderIdentity": ""}}"#,
            r#"{"spec":{"leaseTransitions":0,"holderIdentity":""}}"#,
        ),
        (Kind::Role, None, "[", "["),
    ] {
        let stored = stored.map(|text| with_text(kind, text));
        let written = written_on_one_draft(stored.as_ref(), &with_text(kind, sent), &context);
        assert_eq!(written.as_document().expect("a document").content, want, "{kind} {sent}");
    }
}
