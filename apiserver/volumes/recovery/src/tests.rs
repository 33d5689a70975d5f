//! Tests of the whole assessment. Each starts from an app that is recoverable, and takes something away.

use std::collections::BTreeMap;

use minipod_api_types::{ClusterView, SharedObject};
use minipod_cluster_images::{ClusterImage, ImageVersion};
use minipod_proto::{
    Kind, Resource,
    data_kinds::{CARE, CareRecord, DestinationContents, IntactBackup, PASSWORD_EXPORTS, RepositoryContents},
    host_paths::{ANNOTATION, HostPaths},
    manifest,
    selector::LabelSelector,
    v1::{ContainerImage, Node, NodeAddress, NodeSystemInfo, Object, PersistentVolumeClaim as Claim, Time},
    volume_data::{self, DataRecord, Policy, Standby, StandbyPolicy},
};

use super::*;

const CREATED: i64 = 1_000;
const BACKED_UP: i64 = 2_000;
const IMAGE_ID: &str = "sha256:1";
const EXPORTED: &str = r#"{"": "1970-01-01T00:30:00Z"}"#;

#[derive(Default)]
struct World {
    objects: BTreeMap<(Kind, String), SharedObject>,
    facts: RecoveryFacts,
}

impl ClusterView for World {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        self.objects.get(&(kind, key.to_owned())).cloned()
    }

    fn select(&self, kind: Kind, namespace: &str, _: &LabelSelector) -> Vec<SharedObject> {
        let of_kind = self.objects.values().filter(|object| object.kind_of() == Some(kind));
        of_kind.filter(|object| namespace.is_empty() || object.meta().namespace == namespace).cloned().collect()
    }

    fn dependents(&self, _: &str) -> Vec<SharedObject> {
        Vec::new()
    }
}

fn at(seconds: i64) -> Time {
    Time::from_unix(seconds, 0)
}

/// The contents of a cluster backup: its part in the namespace `shop`, and the one in the cluster's repository.
fn full_backup() -> [IntactBackup; 2] {
    let backup = IntactBackup { name: "one".into(), time: at(BACKED_UP), has_objects: true, ..IntactBackup::default() };

    [
        IntactBackup { claims: vec!["data".into()], ..backup.clone() },
        IntactBackup { images: vec![IMAGE_ID.into()], ..backup },
    ]
}

fn namespace_backup() -> [IntactBackup; 2] {
    let [of_shop, _] = full_backup();
    [of_shop, IntactBackup::default()]
}

fn pod_spec(image: &str, volume: &str) -> String {
    format!(
        "{{containers: [{{name: c, image: '{image}', volumeMounts: [{{name: v, mountPath: /v}}]}}], volumes: [{{name: \
         data, persistentVolumeClaim: {{claimName: data}}}}, {{name: v, {volume}}}]}}"
    )
}

impl World {
    /// Node `a` has the datastore and the only replica of the image, `b` has the data, and `c` has the backups.
    fn new() -> World {
        let mut world = World::default();
        world.facts.datastore = Datastore::Single { node: Some("a".into()) };
        for name in ["a", "b", "c"] {
            world.node(name, |_| {});
        }

        world.deployment("web:1", "emptyDir: {}").claim("b", |_| {}).image(&["a"]);
        world.destination("nas", "c", full_backup(), |_| {}).password("nas", Some(EXPORTED));
        world.schedule(Kind::ClusterBackupPlan, "nas");
        world
    }

    fn put(&mut self, object: impl Into<Object>) -> &mut World {
        let mut object = object.into();
        let meta = object.meta_mut().expect("metadata");
        meta.creation_timestamp.get_or_insert(at(CREATED));

        self.objects.insert((object.kind_of().expect("a kind"), object.key()), object.into());
        self
    }

    fn remove(&mut self, kind: Kind) -> &mut World {
        self.objects.retain(|(own, _), _| *own != kind);
        self
    }

    fn parse(kind: Kind, name: &str, fields: &str) -> Object {
        let text =
            format!("{{apiVersion: {}, kind: {kind}, metadata: {{name: {name}}}, {fields}}}", kind.api_version());
        let mut object = Object::from_json(kind, manifest::parse_value(&text).expect("YAML")).expect("an object");

        let meta = object.meta_mut().expect("metadata");
        meta.namespace = if kind.namespaced() { "shop".into() } else { String::new() };
        object
    }

    fn node(&mut self, name: &str, change: impl FnOnce(&mut Node)) -> &mut World {
        let mut node = Node::default();
        node.meta_mut().name = name.into();
        node.status_mut().set_condition("Ready", "True", "", "", at(0));
        change(&mut node);
        self.put(node)
    }

    fn lose(&mut self, name: &str) -> &mut World {
        self.node(name, |node| node.status_mut().conditions.clear())
    }

    fn with_node_image(&mut self, names: &[&str]) -> &mut World {
        let names = names.iter().map(|name| (*name).to_owned()).collect();
        self.node("b", |node| node.status_mut().images.push(ContainerImage { names, ..Default::default() }))
    }

    fn deployment(&mut self, image: &str, volume: &str) -> &mut World {
        let fields = format!("spec: {{template: {{spec: {}}}}}", pod_spec(image, volume));
        self.put(World::parse(Kind::Deployment, "web", &fields))
    }

    fn claim(&mut self, node: &str, change: impl FnOnce(&mut DataRecord)) -> &mut World {
        let mut claim = Claim::default();
        let meta = claim.meta_mut();
        meta.namespace = "shop".into();
        meta.name = "data".into();
        meta.uid = "data".into();

        claim.bind(node);
        claim.mark_found("/claims/shop_data_data");
        claim.change_data(change).expect("a readable record");
        self.put(claim)
    }

    fn edit(&mut self, kind: Kind, key: &str, change: impl FnOnce(&mut Object)) -> &mut World {
        let mut object = Object::clone(&self.get(kind, key).expect("an object"));
        change(&mut object);
        self.put(object)
    }

    fn with_standby(&mut self, node: &str) -> &mut World {
        self.claim("b", |data| {
            data.policy = Some(Policy { standby: Some(StandbyPolicy::default()), ..Policy::default() });
            data.standby = Some(Standby { node: node.into(), ..Standby::default() });
            data.standby_idle = true;
        })
    }

    fn image(&mut self, holders: &[&str]) -> &mut World {
        let nodes = holders.iter().map(|name| (*name).to_owned()).collect();
        let mut image = ClusterImage::new("web:1");
        image.status.versions.push(ImageVersion { id: IMAGE_ID.into(), current: true, nodes, ..Default::default() });
        self.put(image.to_object())
    }

    fn destination(
        &mut self,
        name: &str,
        node: &str,
        backups: [IntactBackup; 2],
        change: impl FnOnce(&mut CareRecord),
    ) -> &mut World {
        let repositories = ["shop", ""].into_iter().zip(backups);
        let repositories = repositories
            .map(|(namespace, backup)| (namespace.to_owned(), RepositoryContents { backups: vec![backup] }));
        let contents = DestinationContents {
            address: format!("{node}/backups"),
            file_system: Some("ext4".into()),
            repositories: repositories.collect(),
        };
        let mut record = CareRecord { contents: Some(contents), ..CareRecord::default() };
        change(&mut record);

        let spec = format!("spec: {{directory: {{node: {node}, path: /backups}}}}");
        let mut object = World::parse(Kind::BackupDestination, name, &spec);
        object.meta_mut().expect("metadata").annotations.insert(CARE.into(), serde_json::json!(record).to_string());
        self.put(object)
    }

    fn backups(&mut self, backups: [IntactBackup; 2]) -> &mut World {
        self.destination("nas", "c", backups, |_| {})
    }

    fn password(&mut self, destination: &str, exports: Option<&str>) -> &mut World {
        let mut secret = World::parse(Kind::Secret, &format!("backup-password-{destination}"), "data: {}");
        let meta = secret.meta_mut().expect("metadata");
        meta.namespace = "kube-system".into();
        meta.annotations.extend(exports.map(|json| (PASSWORD_EXPORTS.to_owned(), json.to_owned())));
        self.put(secret)
    }

    fn schedule(&mut self, kind: Kind, destination: &str) -> &mut World {
        let status = format!("status: {{lastBackupAt: '{}'}}", at(BACKED_UP));
        self.put(World::parse(kind, "nightly", &format!("spec: {{schedule: x, destination: {destination}}}, {status}")))
    }

    fn replicated(&mut self) -> &mut World {
        self.facts.datastore = Datastore::Replicated(vec!["a".into(), "b".into(), "c".into()]);
        self
    }

    fn app(&self) -> AppAssessment {
        let mut apps = assess(self, &self.facts, "");
        assert_eq!(apps.len(), 1, "{apps:#?}");
        apps.remove(0)
    }

    /// Each gap is written as `PART EFFECT REASON`, with `!` if a schedule is to blame.
    #[track_caller]
    fn has_gaps(&mut self, want: &[&str]) -> &mut World {
        let app = self.app();
        let mut found = Vec::new();
        for part in &app.parts {
            for gap in &part.gaps {
                let blame = if gap.failed_plan.is_some() { "!" } else { "" };
                found.push(format!("{:?} {:?} {:?}{blame}", part.kind, gap.effect, gap.reason));
            }
        }

        assert_eq!(found, want, "{app:#?}");
        self
    }

    /// The commands of the first gap.
    fn commands(&self) -> Vec<String> {
        self.app().gaps().next().expect("a gap").commands.clone()
    }
}

#[test]
fn a_cluster_backup_on_another_machine_recovers_everything() {
    let app = World::new().has_gaps(&[]).app();

    assert_eq!(app.parts.len(), 3);
    for part in app.parts {
        let [copy] = &part.copies[..] else { panic!("{part:#?}") };
        let password = copy.password.as_ref().expect("a password");
        assert_eq!((copy.location.as_str(), copy.time), ("nas", Some(at(BACKED_UP))));
        assert_eq!(password.command, "minictl backup password --from nas --cluster");
    }
}

#[test]
fn a_cluster_without_backups_gets_commands_and_blames_nothing() {
    let mut world = World::new();
    world.remove(Kind::BackupDestination).remove(Kind::ClusterBackupPlan);
    world.has_gaps(&["Claim Loss NoBackup", "Image Loss NoBackup", "Objects Loss NoBackup"]);

    let want = [
        "minictl backup destination offsite --directory c:/PATH",
        "minictl backup password --from offsite --cluster",
        "minictl backup create --to offsite --cluster",
        "minictl backup create nightly --to offsite --cluster --schedule '0 3 * * *'",
    ];
    assert!(world.app().gaps().all(|gap| gap.commands == want && !gap.is_unexpected), "{:#?}", world.app());
}

#[test]
fn a_backup_on_the_same_machine_counts_only_on_a_network_share() {
    let mut world = World::new();
    world.destination("nas", "b", full_backup(), |_| {}).has_gaps(&["Claim Loss BackupOnSameMachine!"]);
    assert_eq!(world.commands(), ["minictl volume move data -n shop"]);

    world.destination("nas", "a", full_backup(), |_| {});
    world.has_gaps(&["Image Loss BackupOnSameMachine!", "Objects Loss BackupOnSameMachine!"]);
    assert!(
        world
            .commands()
            .contains(&"minictl backup create nightly-2 --to offsite --cluster --schedule '0 3 * * *'".into())
    );

    let mount = |record: &mut CareRecord| record.contents.as_mut().expect("contents").file_system = Some("nfs4".into());
    world.destination("nas", "b", full_backup(), mount).has_gaps(&[]);
}

#[test]
fn a_newer_backup_beside_the_data_does_not_hide_one_elsewhere() {
    let newer = full_backup().map(|backup| IntactBackup { time: at(BACKED_UP + 1), ..backup });
    let mut world = World::new();
    let app = world.destination("local", "b", newer, |_| {}).has_gaps(&[]).app();

    assert_eq!(Vec::from_iter(app.parts[0].copies.iter().map(|copy| copy.location.as_str())), ["nas"]);
}

#[test]
fn a_backup_that_is_lost_unreadable_moved_or_damaged_does_not_count() {
    let unavailable = ["Claim Loss CopyUnavailable!", "Image Loss CopyUnavailable!", "Objects Loss CopyUnavailable!"];
    World::new().lose("c").has_gaps(&unavailable);

    let mut world = World::new();
    world.facts.unreadable.insert(("nas".into(), "shop".into()), "timeout".into());
    world.has_gaps(&unavailable[..1]);

    // Nothing is known of the new address yet, so no plan is to blame.
    let relocate = |record: &mut CareRecord| record.contents.as_mut().expect("contents").address = "c/former".into();
    let mut world = World::new();
    world.destination("nas", "c", full_backup(), relocate);
    world.has_gaps(&["Claim Loss NoBackup", "Image Loss NoBackup", "Objects Loss NoBackup"]);

    let [mut of_shop, of_cluster] = full_backup();
    of_shop.claims.clear();
    let damage = |record: &mut CareRecord| drop(record.damage.insert("shop".into(), "damaged".into()));
    world.destination("nas", "c", [of_shop, of_cluster], damage).has_gaps(&["Claim Loss BackupDamaged!"]);
}

#[test]
fn a_backup_lacks_what_is_newer() {
    let recreate = |object: &mut Object| {
        let meta = object.meta_mut().expect("metadata");
        meta.uid = "other".into();
        meta.creation_timestamp = Some(at(BACKED_UP + 1));
    };
    let mut world = World::new();
    world.edit(Kind::PersistentVolumeClaim, "shop/data", recreate);
    world.has_gaps(&["Claim Loss NoBackup", "Objects Loss NoBackup"]);
    assert_eq!(world.commands(), ["minictl backup create --to nas --cluster"]);

    let [of_shop, mut of_cluster] = full_backup();
    of_cluster.images = vec!["sha256:former".into()];
    let mut world = World::new();
    world.backups([of_shop, of_cluster]).has_gaps(&["Image Loss NoBackup"]);
    world.image(&["a", "b"]).has_gaps(&["Objects Loss NoClusterBackup"]);
    world.replicated().has_gaps(&[]);
}

#[test]
fn a_claim_may_have_data_as_soon_as_its_pod_has_a_node() {
    let mut claim = Claim::default();
    claim.meta_mut().namespace = "shop".into();
    claim.meta_mut().name = "data".into();
    claim.bind("b");
    let mut world = World::new();
    world.put(claim).has_gaps(&[]);

    let mut pod = World::parse(Kind::Pod, "web", &format!("spec: {}", pod_spec("web:1", "emptyDir: {}")));
    pod.meta_mut().expect("metadata").uid = "pod".into();
    pod.as_pod_mut().expect("a pod").spec_mut().node_name = "b".into();
    world.remove(Kind::Deployment).put(pod).has_gaps(&["Claim Loss NoBackup!"]);
}

#[test]
fn replicas_need_the_datastore_or_a_cluster_backup() {
    let mut world = World::new();
    world.remove(Kind::ClusterBackupPlan).schedule(Kind::BackupPlan, "nas").backups(namespace_backup());
    world.has_gaps(&["Image Loss NoBackup!"]).image(&["a", "b"]).has_gaps(&["Objects Loss NoClusterBackup!"]);

    world.remove(Kind::BackupDestination).remove(Kind::BackupPlan).with_standby("c");
    world.has_gaps(&["Claim Advice NoSchedule", "Objects Loss NoBackup"]);
    world.replicated().has_gaps(&["Claim Advice NoSchedule", "Objects Advice NoSchedule"]);
    world.lose("c").has_gaps(&["Claim Loss NoBackup", "Objects Advice NoSchedule"]);
    world.lose("a").has_gaps(&["Claim Loss NoBackup", "Image Loss CopyUnavailable", "Objects Advice NoSchedule"]);
}

#[test]
fn the_copies_of_what_is_lost_already_must_be_on_two_machines() {
    let mut world = World::new();
    world.image(&[]).has_gaps(&["Image Loss LastCopy"]);
    assert_eq!(world.commands(), ["minictl backup restore latest --from nas --cluster"]);
    world.destination("other", "b", full_backup(), |_| {}).has_gaps(&[]);

    let damage = |object: &mut Object| {
        let mut claim = object.as_claim().expect("a claim").clone();
        claim.change_data(|data| data.volume_damage = "a checksum is wrong".into()).expect("a readable record");
        *object = claim.into();
    };
    let mut world = World::new();
    world.edit(Kind::PersistentVolumeClaim, "shop/data", damage).has_gaps(&["Claim Loss LastCopy"]);
    assert_eq!(world.commands(), ["minictl backup restore latest --from nas --claim data -n shop --overwrite"]);

    world.with_standby("c").edit(Kind::PersistentVolumeClaim, "shop/data", damage).has_gaps(&["Claim Loss LastCopy"]);
    assert_eq!(world.commands(), ["minictl volume promote data -n shop"]);
    world.with_standby("a").edit(Kind::PersistentVolumeClaim, "shop/data", damage).has_gaps(&[]);
}

#[test]
fn printing_one_password_of_an_earlier_release_says_nothing_about_the_others() {
    let mut world = World::new();
    for (before, printed, want) in [
        (None, ["bank", "wiki"], &["Objects Unknown PasswordNotSaved"][..]),
        (Some("{}"), ["bank", "wiki"], &["Objects Loss PasswordNotSaved!"][..]),
        (None, ["", "bank"], &[][..]),
    ] {
        world.password("nas", before);
        for namespace in printed {
            world.edit(Kind::Secret, "kube-system/backup-password-nas", |secret| {
                let meta = secret.meta_mut().expect("metadata");
                record_password_export(&World::default(), meta, namespace, at(BACKED_UP)).expect("a readable record");
            });
        }

        world.has_gaps(want);
    }
}

#[test]
fn a_password_must_exist_outside_the_cluster() {
    let mut world = World::new();
    world.password("nas", Some("{}")).has_gaps(&["Objects Loss PasswordNotSaved!"]);
    assert_eq!(world.commands(), ["minictl backup password --from nas --cluster"]);
    world.password("nas", None).has_gaps(&["Objects Unknown PasswordNotSaved"]);

    // The password of the namespace opens its data and its objects, but no image.
    world.password("nas", Some(&EXPORTED.replace("\"\"", "\"shop\"")));
    world.has_gaps(&["Objects Loss PasswordNotSaved!"]);
    let app = world.deployment("minipod.local/toolbox", "emptyDir: {}").has_gaps(&[]).app();
    let password = app.parts[0].copies[0].password.as_ref().expect("a password");
    assert_eq!(password.command, "minictl backup password --from nas -n shop");

    world.password("nas", Some("{}")).replicated().has_gaps(&["Objects Advice PasswordNotSaved"]);
}

#[test]
fn a_team_gets_commands_for_its_namespace() {
    let mut world = World::new();
    world.facts.audience = Audience::Team;
    world.backups(Default::default());

    assert_eq!(world.commands(), ["minictl backup create --to nas -n shop"]);
}

#[test]
fn an_image_needs_a_source() {
    let mut world = World::new();
    world.deployment("nginx:1", "emptyDir: {}").has_gaps(&["Image Unknown ImageSourceUnknown"]);
    world.with_node_image(&["docker.io/library/nginx:1"]).has_gaps(&["Image Loss ImageOnlyOnNodes!"]);

    let app = world.with_node_image(&["docker.io/library/nginx:1", "nginx@sha256:2"]).has_gaps(&[]).app();
    assert_eq!(app.parts[1].copies[0].location, "docker.io");

    world.with_node_image(&["localhost:5000/a:1", "localhost:5000/a@sha256:2"]);
    world.deployment("localhost:5000/a:1", "emptyDir: {}").has_gaps(&["Image Unknown ImageSourceUnknown"]);
}

#[test]
fn a_pinned_version_shows_the_source_of_its_tag() {
    let mut world = World::new();
    world.deployment("redis:7", "emptyDir: {}").with_node_image(&["docker.io/library/redis@sha256:2"]);
    world.has_gaps(&["Image Unknown ImageSourceUnknown"]);

    let mut pod = World::parse(Kind::Pod, "web-1", &format!("spec: {}", pod_spec("redis:7@sha256:2", "emptyDir: {}")));
    let owner = minipod_proto::v1::OwnerReference {
        kind: "Deployment".into(),
        name: "web".into(),
        uid: "web".into(),
        controller: Some(true),
        ..Default::default()
    };
    let mut deployment = World::parse(
        Kind::Deployment,
        "web",
        &format!("spec: {{template: {{spec: {}}}}}", pod_spec("redis:7", "emptyDir: {}")),
    );
    deployment.meta_mut().expect("metadata").uid = "web".into();
    world.put(deployment);
    pod.meta_mut().expect("metadata").owner_references.push(owner);
    world.put(pod).has_gaps(&[]);
}

#[test]
fn a_host_path_needs_a_claim_that_stands_for_it() {
    let mut world = World::new();
    world.deployment("web:1", "hostPath: {path: /etc/localtime}").has_gaps(&[]);
    world.deployment("web:1", "hostPath: {path: /srv/wiki}").has_gaps(&["HostPath Loss HostPathNotBackedUp!"]);

    let create = world.commands().remove(0).replace(r"'\''", "'");
    let text = create.strip_prefix("echo '").and_then(|rest| rest.strip_suffix("' | minictl apply -n shop -f -"));
    let suggested = manifest::parse(text.expect("a manifest")).expect("a valid manifest").remove(0);
    let paths = HostPaths::parse(&suggested.meta().annotations[ANNOTATION]).expect("paths");

    world.claim("b", |data| data.host_paths = Some(paths)).has_gaps(&[]);
}

#[test]
fn the_fate_of_an_external_volume_is_unknown() {
    let mut claim = Claim::default();
    claim.meta_mut().namespace = "shop".into();
    claim.meta_mut().name = "data".into();
    claim.spec.get_or_insert_default().volume_name = "nas".into();
    claim.status.get_or_insert_default().phase = minipod_proto::claims::BOUND.into();
    claim.bar_from_directory();

    let app = World::new().put(claim).has_gaps(&["Claim Unknown ExternalVolume"]).app();
    assert!(app.gaps().all(|gap| gap.is_unexpected));
}

#[test]
fn objects_are_grouped_into_apps() {
    let names = |world: &World| Vec::from_iter(assess(world, &world.facts, "shop").into_iter().map(|app| app.app.kind));
    let mut world = World::new();
    world.put(World::parse(Kind::Pod, "zed", "spec: {containers: [{name: c, image: 'web:1'}]}"));
    assert_eq!(names(&world), ["Deployment", "Pod"]);

    let join_project = |object: &mut Object| {
        let labels = &mut object.meta_mut().expect("metadata").labels;
        labels.insert(minipod_proto::network_names::PROJECT_LABEL.into(), "shop".into());
    };
    world.remove(Kind::Pod).edit(Kind::Deployment, "shop/web", join_project);
    assert_eq!((names(&world), world.app().members.len()), (vec![PROJECT_KIND.to_owned()], 1));

    world.remove(Kind::Deployment);
    assert_eq!(names(&world), ["PersistentVolumeClaim"]);
}

#[test]
fn a_new_claim_avoids_the_nodes_that_may_get_its_backups() {
    let mut claim = Claim::default();
    claim.meta_mut().namespace = "shop".into();
    let mut world = World::new();
    world.destination("other", "a", Default::default(), |_| {});

    assert_eq!(placement::backup_nodes_of_new(&world, &claim), ["c"]);
    assert_eq!(placement::backup_nodes_of_new(world.remove(Kind::ClusterBackupPlan), &claim), ["a", "c"]);
}

#[test]
fn a_machine_is_known_by_its_boot_id_and_a_container_by_its_address() {
    let mut world = World::default();
    for (name, boot_id, address) in [("a", "1", "10.0.0.1"), ("b", "2", "10.0.0.2"), ("c", "2", "10.0.0.3")] {
        world.node(name, |node| {
            node.status_mut().node_info = Some(NodeSystemInfo { boot_id: boot_id.into(), ..Default::default() });
            node.status_mut().addresses.push(NodeAddress { r#type: "InternalIP".into(), address: address.into() });
        });
    }

    for (boot_id, address, want) in
        [("1", "10.9.9.9", "a"), ("2", "10.0.0.3", "c"), ("2", "10.9.9.9", ""), ("3", "10.0.0.1", "")]
    {
        let found = node_of_machine(&world.list(Kind::Node, ""), boot_id, &[address.parse().expect("an address")]);
        assert_eq!(found.unwrap_or_default(), want, "{boot_id} {address}");
    }
}

#[test]
fn an_unreadable_record_is_a_gap_and_is_never_overwritten() {
    let damage = |key: &'static str| {
        move |object: &mut Object| {
            object.meta_mut().expect("metadata").annotations.insert(key.into(), "{".into());
        }
    };

    let mut world = World::new();
    world.edit(Kind::PersistentVolumeClaim, "shop/data", damage(volume_data::ANNOTATION));
    world.has_gaps(&["Claim Unknown RecordUnreadable"]);

    let mut world = World::new();
    world.edit(Kind::BackupDestination, "nas", damage(CARE));
    world.has_gaps(&["Claim Loss CopyUnavailable", "Image Loss CopyUnavailable", "Objects Loss CopyUnavailable"]);

    let mut secret = minipod_proto::v1::ObjectMeta::default();
    secret.annotations.insert(PASSWORD_EXPORTS.into(), "{".into());
    assert!(record_password_export(&world, &mut secret, "shop", at(BACKED_UP)).is_err());
    assert_eq!(secret.annotations[PASSWORD_EXPORTS], "{");
}
