//! Interrupts, repeats and measures the migration of a datastore.

use minipod_apiserver_pki::keyring::{Key, SharedKeyring};
use minipod_apiserver_storage::{
    Encryption, KeyWrite, Storage, StoreError, StoreTransaction, is_locked, keys,
    level::{self, Levels},
};
use minipod_proto::Kind;
use minipod_store::service::{Config, Store};

use super::{
    ACCOUNT, TOKEN,
    fake::{Client, Data, LEVELS},
    ingress, object, owned_by,
};
use crate::{
    datastore::Datastore,
    migration::{EXTERNAL_IPS, OLD_DEPENDENTS, SERVICE_LINKS},
    set_aside,
    steps::{default_ingress_class, uid_digest},
};

/// The levels of a release that is far ahead.
const LATER: Levels = Levels { lowest: 4, highest: 5 };
const ENTRIES_PER_COPY: usize = 8;
/// The IngressClass is set aside too.
const ENTRIES_OF_ONE_COPY: usize = ENTRIES_PER_COPY + 1;

/// A datastore of format 2, with this many copies of some objects that had no effect.
fn old_data(copies: usize) -> Data {
    let data = Data::default();
    data.store(&default_ingress_class());
    let mut old_dependents = Vec::new();

    for name in (0..copies).map(|number| format!("n{number}")) {
        let of_policy = owned_by(&format!("ValidatingAdmissionPolicy-{name}"));
        old_dependents.extend(uid_digest(&format!("Pod-{name}")));

        for object in [
            object(Kind::Namespace, &name, "", ""),
            object(Kind::ValidatingAdmissionPolicy, &name, "", "spec: {failurePolicy: Fail}"),
            object(Kind::ValidatingAdmissionPolicyBinding, &name, &of_policy, "spec: {policyName: a}"),
            object(Kind::ConfigMap, &name, &of_policy, ""),
            object(Kind::Pod, &name, &owned_by("of-another-cluster"), ""),
            object(Kind::Pod, &format!("{name}-new"), &owned_by("of-this-cluster"), ""),
            object(Kind::Secret, &name, ACCOUNT, TOKEN),
            object(Kind::PersistentVolume, &name, "", "spec: {hostPath: {path: /a}}"),
            ingress(&name, "server-alias: other.example"),
            ingress(&format!("{name}-blocked"), "satisfy: any"),
        ] {
            data.store(&object);
        }
    }

    data.put(OLD_DEPENDENTS, old_dependents);
    data
}

/// Returns the number of operations too.
fn migrated(data: Data) -> (Data, usize) {
    let client = data.client();
    client.migrate(LEVELS).expect("a migration");

    let operations = client.operations.get();
    (data, operations)
}

#[test]
fn a_killed_migration_loses_nothing_and_continues() {
    let (expected, operations) = migrated(old_data(2));
    assert_eq!(expected.set_aside().len(), ENTRIES_OF_ONE_COPY + ENTRIES_PER_COPY);

    for last in 0..operations {
        let data = old_data(2);
        let kill = |done: usize| if done < last { Ok(()) } else { Err(StoreError::Compacted { operation: "die" }) };
        Client { before_operation: &kill, ..data.client() }.migrate(LEVELS).expect_err("killed");
        assert_eq!(data.text(keys::FORMAT), None);

        // The garbage collector of another server may run at any time.
        if data.object(Kind::ValidatingAdmissionPolicy, "n0").is_none() {
            assert_eq!(data.object(Kind::ConfigMap, "shop/n0").expect("kept").meta().owner_references, []);
            assert_eq!(data.object(Kind::ValidatingAdmissionPolicyBinding, "n0"), None);
        }

        assert_eq!(migrated(data).0.values(), expected.values(), "killed before operation {last}");
    }
}

#[test]
fn a_slow_server_leaves_alone_what_a_faster_one_has_served() {
    let serve = |data: &Data| {
        data.client().migrate(LEVELS).expect("a migration");
        data.store(&object(Kind::Namespace, "later", "", ""));
        data.store(&object(Kind::PersistentVolume, "later", "", ""));
    };
    let expected = old_data(1);
    serve(&expected);

    for overtaken_at in 0..migrated(old_data(1)).1 {
        let data = old_data(1);
        let overtake = |done: usize| {
            if done == overtaken_at {
                serve(&data);
            }
            Ok(())
        };
        Client { before_operation: &overtake, ..data.client() }.migrate(LEVELS).expect("a migration");

        assert_eq!(data.values(), expected.values(), "overtaken before operation {overtaken_at}");
    }
}

#[test]
fn a_concurrent_write_of_the_previous_release_is_kept() {
    let activated = object(Kind::PersistentVolume, "n0", super::MARKED, "");

    for written_at in 0..migrated(old_data(1)).1 {
        let data = old_data(1);
        let write = |done: usize| {
            if done == written_at {
                data.store(&activated);
            }
            Ok(())
        };
        Client { before_operation: &write, ..data.client() }.migrate(LEVELS).expect("a migration");

        assert_eq!(data.object(Kind::PersistentVolume, "n0").as_ref(), Some(&activated), "at {written_at}");
    }
}

#[test]
fn the_work_is_linear_and_done_once() {
    let [usual, tenfold] = [20, 200].map(|copies| {
        let data = old_data(copies);
        let first = data.client();
        first.migrate(LEVELS).expect("a migration");

        let second = data.client();
        second.migrate(LEVELS).expect("a start");
        assert_eq!(second.operations.get(), 1);
        first.work.get()
    });

    assert!(tenfold <= 10 * usual, "{usual} keys, and then {tenfold}");
}

#[test]
fn repeated_steps_change_nothing() {
    let (data, _) = migrated(old_data(1));
    let expected = data.values();

    data.put(keys::FORMAT, "damaged");
    assert_eq!(migrated(data).0.values(), expected);
}

#[test]
fn one_time_steps_run_only_in_a_cluster_that_has_missed_them() {
    for (has_roles, is_decided) in [(true, false), (true, true), (false, false)] {
        let data = old_data(1);
        if has_roles {
            data.store(&object(Kind::ClusterRole, "system:aggregate-to-edit", "", ""));
        }
        if is_decided {
            data.put(EXTERNAL_IPS, "decided");
            data.put(SERVICE_LINKS, "decided");
        }
        let (data, _) = migrated(data);

        let binding = data.object(Kind::ClusterRoleBinding, "minipod:external-ips");
        assert_eq!(binding.is_some(), has_roles && !is_decided);
        let namespace = data.object(Kind::Namespace, "n0").expect("a namespace");
        assert_eq!(namespace.meta().annotations.contains_key("minipod.dev/service-links"), !is_decided);

        let owners = |pod| data.object(Kind::Pod, pod).expect(pod).meta().owner_references.len();
        assert_eq!([owners("shop/n0"), owners("shop/n0-new")], [0, 1]);
        assert_eq!(data.text(OLD_DEPENDENTS).as_deref(), Some(""));
        assert!(data.text(EXTERNAL_IPS).is_some() && data.text(SERVICE_LINKS).is_some());
    }
}

#[test]
fn what_is_set_aside_is_listed_until_it_is_applied() {
    let original = old_data(1);
    let (data, _) = migrated(original.clone());
    let entries = data.set_aside();
    assert_eq!(entries.len(), ENTRIES_OF_ONE_COPY);

    let stored = data.values();
    assert!(!stored.iter().any(|(key, value)| key.starts_with(keys::SET_ASIDE) && value.contains("c2VjcmV0")));

    // Applying a former owner could only delete the object.
    let (reports, entries): (Vec<_>, Vec<_>) = entries.into_iter().partition(|entry| entry.object.is_none());
    assert_eq!(Vec::from_iter(reports.iter().map(|entry| entry.kind.as_str())), ["ConfigMap", "Pod"]);
    assert!(reports[1].reasons[0].contains("of-another-cluster"), "{reports:?}");

    for (done, entry) in entries.into_iter().enumerate() {
        let mut manifest = entry.object.expect("a manifest");
        let kind = manifest.kind_of().expect("a kind");
        assert_eq!(manifest.meta().uid, "");
        manifest.meta_mut().expect("metadata").uid = format!("{kind}-{}", entry.name);

        let mut before = original.object(kind, &manifest.key()).expect("the original");
        before.meta_mut().expect("metadata").owner_references.clear();
        assert_eq!(manifest.meta().owner_references, []);
        assert!(crate::steps::json::includes(&manifest.to_json(), &before.to_json()), "{manifest:?}");

        data.store(&manifest);
        assert_eq!(data.set_aside().len(), ENTRIES_OF_ONE_COPY - done - 1, "{}", entry.id);
    }
}

#[test]
fn fields_go_with_their_object_but_an_object_outlives_a_namesake() {
    let (data, _) = migrated(old_data(1));
    data.delete(&keys::object(Kind::Secret, "shop/n0"));
    data.store(&object(Kind::PersistentVolume, "n0", "", "spec: {hostPath: {path: /other}}"));

    let kinds: Vec<String> = data.set_aside().into_iter().map(|entry| entry.kind).collect();
    assert_eq!(kinds.len(), ENTRIES_OF_ONE_COPY - 1);
    assert!(!kinds.contains(&"Secret".to_owned()), "{kinds:?}");
}

#[test]
fn an_object_stays_listed_and_is_marked_while_a_namesake_lacks_a_part_of_it() {
    let (data, _) = migrated(old_data(1));
    let mut class_without_default_mark = default_ingress_class();
    class_without_default_mark.meta_mut().expect("metadata").annotations.clear();
    data.store(&class_without_default_mark);
    data.store(&object(Kind::PersistentVolume, "n0", "", "spec: {hostPath: {path: /other}}"));

    let marked = data.set_aside().into_iter().filter(|entry| entry.has_namesake);
    assert_eq!(Vec::from_iter(marked.map(|entry| entry.kind)), ["PersistentVolume", "IngressClass"]);
}

#[test]
fn a_full_datastore_opens_unless_something_must_change() {
    let (current, _) = migrated(old_data(1));
    current.delete(keys::FORMAT.as_bytes());

    for (data, opens) in [(current, true), (old_data(1), false)] {
        data.is_full.set(true);
        assert_eq!(data.client().migrate(LEVELS).is_ok(), opens);
    }
}

#[test]
fn only_a_supported_or_stopped_cluster_is_changed() {
    for (stored, supported, is_running, level, is_migrated) in [
        ("1", LEVELS, true, "1", true),
        ("2", LEVELS, false, "2", false),
        ("3", LEVELS, false, "3", false),
        ("damaged", LEVELS, false, "damaged", false),
        ("1", LATER, false, "4", true),
        ("1", LATER, true, "1", false),
        ("2", LATER, false, "4", false),
    ] {
        let data = old_data(1);
        data.put(keys::LEVEL, stored);
        data.put(keys::replica("other"), "");
        let renew = |_: usize| {
            if is_running {
                data.put(keys::replica("other"), "");
            }
            Ok(())
        };
        Client { before_operation: &renew, ..data.client() }.migrate(supported).expect("no error");

        let case = format!("{stored} {supported} {is_running}");
        assert_eq!(data.text(keys::LEVEL).as_deref(), Some(level), "{case}");
        assert_eq!(data.object(Kind::PersistentVolume, "n0").is_none(), is_migrated, "{case}");
        assert_eq!(
            data.text(keys::FORMAT).is_some(),
            level.parse().is_ok_and(|level| supported.supports(level)),
            "{case}"
        );
    }
}

async fn empty_datastore() -> (Storage, Store, tempfile::TempDir) {
    let directory = tempfile::tempdir().expect("a directory");
    let store = Store::open(Config::single_member(directory.path().join("store"))).await.expect("a datastore");
    let client = store.client(None).await.expect("a client");
    (Storage::from_clients(&client, &client, 128), store, directory)
}

#[tokio::test]
async fn a_much_later_release_opens_a_datastore_without_an_id() {
    let (storage, _store, _directory) = empty_datastore().await;
    let volume = object(Kind::PersistentVolume, "a", "", "");
    storage
        .put(vec![KeyWrite::Put(keys::object(Kind::PersistentVolume, "a"), volume.encode_inner())])
        .await
        .expect("stored");

    let later = storage.with_levels(LATER);
    later.level().await.expect_err("too new");
    crate::run(&later).await.expect("a migration");
    assert_eq!(later.level().await.expect("supported").level, LATER.lowest);

    let entries = set_aside::list(&later).await.expect("a list");
    assert_eq!(entries.len(), 1);
    set_aside::discard(&later, &entries[0].id).await.expect("discarded");
    assert_eq!(set_aside::list(&later).await.expect("a list"), []);
}

#[tokio::test]
async fn a_new_cluster_begins_at_the_highest_level_and_the_current_format() {
    let (storage, _store, _directory) = empty_datastore().await;
    let storage = storage.with_levels(LEVELS);
    crate::run(&storage).await.expect("a start");

    assert_eq!(storage.level().await.expect("a level").level, LEVELS.highest);
    assert!(storage.get(keys::FORMAT).await.expect("a read").0.is_some());
}

#[tokio::test]
async fn a_secret_is_migrated_once_its_key_has_arrived_and_stays_encrypted() {
    let (storage, _store, _directory) = empty_datastore().await;
    let key = keys::object(Kind::Secret, "shop/a");
    let encryption_key = Key::derive("test");
    storage
        .put(vec![Encryption { key: Some(encryption_key.id), ..Encryption::default() }.write()])
        .await
        .expect("stored");
    let with_key = storage.clone().with_keys(SharedKeyring::new(encryption_key.into()));

    let secret = KeyWrite::Put(key.clone(), object(Kind::Secret, "a", ACCOUNT, TOKEN).encode_inner());
    let writes = vec![secret, level::write(1), KeyWrite::Put(OLD_DEPENDENTS.into(), Vec::new())];
    with_key.commit(StoreTransaction { guards: Vec::new(), writes }).await.expect("stored");

    for (server, has_key) in [(&storage, false), (&with_key, true)] {
        crate::run(server).await.expect("a start");

        assert_eq!(server.get(keys::FORMAT).await.expect("a read").0.is_some(), has_key);
        assert_eq!(set_aside::list(server).await.expect("a list").len(), usize::from(has_key));
        let stored = storage.get(key.clone()).await.expect("a read").0.expect("the Secret");
        assert!(is_locked(&stored.key, &stored.value));
    }
}
