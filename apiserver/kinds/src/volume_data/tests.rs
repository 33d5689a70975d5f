//! Tests of the write rules for backup plans, backup destinations (where backups are stored) and restores. A backup or
//! restore runs with the permissions of its *author*. The `care` annotation holds a destination's maintenance status.

use minipod_identity::User;
use minipod_proto::{
    Kind::{self, BackupDestination, BackupPlan, ClusterBackupPlan, VolumeRestore},
    data_kinds::{AUTHOR, Author, CARE},
    manifest,
    v1::Object,
};

use crate::{
    Subresource, WriteContext,
    test_support::{prepare_create, prepare_update, set_defaults, validate},
};

/// An object with the required fields. `more` has additional fields of its spec, as YAML in flow style.
fn object(kind: Kind, more: &str) -> Object {
    let required = match kind {
        BackupDestination if more.starts_with("s3") => "",
        BackupDestination => "directory: {node: a, path: /b},",
        VolumeRestore => "claims: [{name: a}],",
        _ => "destination: nas,",
    };

    let more = more.replace("HOOK", "selector: {matchLabels: {a: b}}, command: [sync]");
    let text =
        format!("{{apiVersion: minipod.dev/v1, kind: {kind}, metadata: {{name: a}}, spec: {{{required} {more}}}}}");
    let mut object = manifest::parse(&text).unwrap_or_else(|problems| panic!("{problems}")).remove(0);
    set_defaults(&mut object, &WriteContext::default());
    object
}

fn annotated(mut object: Object, key: &str, value: &str) -> Object {
    object.meta_mut().expect("metadata").annotations.insert(key.into(), value.into());
    object
}

fn written(old: Option<&Object>, mut new: Object, client: Option<&User>) -> Result<Object, String> {
    let context = WriteContext { client, ..WriteContext::default() };
    let prepared = match old {
        Some(old) => prepare_update(old, &mut new, Subresource::None, &context),
        None => prepare_create(&mut new, &context),
    };
    prepared.and_then(|()| validate(old, &new, Subresource::None)).map_err(|error| error.to_string())?;
    Ok(new)
}

#[test]
fn a_wrong_field_of_a_backup_is_named() {
    let hooks = format!("afterHooks: [{}]", "{HOOK},".repeat(101));
    let exclusions = format!("exclude: [{}]", "{claim: a},".repeat(1001));
    let bucket = |host: &str| format!("s3: {{endpoint: 'http://{host}', bucket: b, secretName: s, hostStyle: true}}");
    for (kind, more, field) in [
        (BackupPlan, "schedule: '@daily', keepDaily: 7, afterHooks: [{HOOK}], exclude: [{path: '*.tmp'}]", ""),
        (BackupPlan, "keepWeekly: 4", "spec.keepWeekly"),
        (BackupPlan, "schedule: '@daily', keepMonthly: 0", "spec.keepMonthly"),
        (BackupPlan, "schedule: '@daily', keep: 2000000000", "spec.keep"),
        (BackupPlan, "maxPauseSeconds: 3601", "spec.maxPauseSeconds"),
        (BackupPlan, "hooks: [{HOOK, timeoutSeconds: 2000000000}]", "spec.hooks[0].timeoutSeconds"),
        (BackupPlan, "hooks: [{HOOK, namespace: other}]", "spec.hooks[0].namespace"),
        (BackupPlan, &hooks, "spec.afterHooks"),
        (BackupPlan, &exclusions, "spec.exclude"),
        (BackupPlan, "exclude: [{}]", "spec.exclude[0]"),
        (BackupPlan, "exclude: [{namespace: other}]", "spec.exclude[0].namespace"),
        (BackupPlan, "exclude: [{path: /}]", "spec.exclude[0].path"),
        (BackupPlan, "exclude: [{path: ./cache}]", "spec.exclude[0].path"),
        (BackupPlan, "claims: [a], exclude: [{claim: a}]", "spec.claims[0]"),
        (ClusterBackupPlan, "hooks: [{HOOK, namespace: shop}], exclude: [{namespace: test}]", ""),
        (ClusterBackupPlan, "afterHooks: [{HOOK}]", "spec.afterHooks[0].namespace"),
        (BackupDestination, "namespaces: [shop], namespaceLimit: 50Gi, bytesPerSecond: 10M", ""),
        (BackupDestination, "namespaces: [Shop]", "spec.namespaces[0]"),
        (BackupDestination, "namespaceLimit: 50GB", "spec.namespaceLimit"),
        (BackupDestination, "bytesPerSecond: 10m", "spec.bytesPerSecond"),
        (BackupDestination, &bucket("s3.example.com"), ""),
        (BackupDestination, &bucket("192.0.2.1:9000"), "spec.s3.endpoint"),
        (VolumeRestore, "undo: true", ""),
        (VolumeRestore, "undo: true, path: a", "spec.path"),
        (VolumeRestore, "destination: nas, backup: b, path: /srv/a", ""),
        (VolumeRestore, "destination: nas, backup: b, path: a/../../b", "spec.path"),
        (VolumeRestore, "destination: nas, backup: b, path: a, node: b", "spec.path"),
        (VolumeRestore, "undo: true, backup: b", "spec.backup"),
        (VolumeRestore, "destination: nas", "spec.backup"),
        (VolumeRestore, "destination: nas, backup: b, fromNamespace: ../cluster", "spec.fromNamespace"),
    ] {
        let error = written(None, object(kind, more), None).err().unwrap_or_default();
        assert_eq!(error.split(':').next(), Some(field), "{more:.100}: {error}");
    }
}

#[test]
fn the_limits_of_a_backup_plan_spare_its_stored_values() {
    let high = format!("maxPauseSeconds: 9999, hooks: [{}]", "{HOOK, timeoutSeconds: 99999},".repeat(101));
    let plan = |schedule: &str, keep: u32| object(BackupPlan, &format!("{high}, schedule: '{schedule}', keep: {keep}"));
    let stored = plan("@daily", 20_000);
    written(Some(&stored), plan("@hourly", 20_000), None).expect("no value grows");
    let error = written(Some(&stored), plan("@daily", 20_001), None).expect_err("a value grows");
    assert!(error.starts_with("spec.keep") && error.contains("at most 10000"), "{error}");
}

#[test]
fn only_a_new_backup_destination_is_verified_by_default() {
    for (stored, sent, want) in [
        (None, "", Some(true)),
        (None, "verify: false", Some(false)),
        (Some(""), "namespaceLimit: 1Gi", None),
        (Some("verify: true"), "", Some(true)),
        (Some("verify: false"), "", Some(false)),
        (Some("verify: true"), "verify: false", Some(false)),
    ] {
        let old = stored.map(|more| object(BackupDestination, more));
        let new = written(old.as_ref(), object(BackupDestination, sent), None).expect("valid");
        assert_eq!(new.to_json()["spec"]["verify"].as_bool(), want, "{stored:?} {sent}");
    }
}

#[test]
fn clients_cannot_write_the_maintenance_status_of_a_backup_destination() {
    let user = User::default();
    let plain = object(BackupDestination, "");
    let [stored, other] = ["stored", "other"].map(|value| annotated(plain.clone(), CARE, value));
    for (old, sent, client, want) in [
        (None, &other, Some(&user), None),
        (Some(&stored), &other, Some(&user), Some("stored")),
        (Some(&stored), &plain, Some(&user), Some("stored")),
        (Some(&stored), &other, None, Some("other")),
    ] {
        let new = written(old, sent.clone(), client).expect("valid");
        assert_eq!(new.meta().annotations.get(CARE).map(String::as_str), want);
    }
}

#[test]
fn a_backup_plan_and_a_restore_keep_their_author() {
    let account = User { uid: "first".into(), ..User::service_account("shop", "ci") };
    for sent in [object(BackupPlan, ""), object(VolumeRestore, "destination: nas, backup: b")] {
        let sent = annotated(sent, AUTHOR, r#"{"name": "admin"}"#);
        let created = written(None, sent.clone(), Some(&account)).expect("valid");
        let mut status = sent.clone();
        prepare_update(&created, &mut status, Subresource::Status, &WriteContext::default()).expect("it has a status");
        let updated = written(Some(&status), sent, Some(&User::default())).expect("valid");
        let author: Author = serde_json::from_str(&updated.meta().annotations[AUTHOR]).expect("an author");
        assert_eq!((&author.name, &author.uid), (&account.name, &account.uid));
    }
}

#[test]
fn the_user_who_resumes_a_backup_plan_becomes_its_author() {
    let mut stored = None;
    for (user, more, author) in [
        ("ann", "", "ann"),
        ("bob", "suspend: true", "ann"),
        ("eve", "suspend: true, hooks: [{HOOK}]", "eve"),
        ("bob", "hooks: [{HOOK}]", "bob"),
    ] {
        let plan = written(stored.as_ref(), object(BackupPlan, more), Some(&User::new(user, []))).expect("valid");
        assert!(plan.meta().annotations[AUTHOR].contains(author), "{more}");
        stored = Some(plan);
    }
}
