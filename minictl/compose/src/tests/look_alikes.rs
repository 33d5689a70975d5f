//! Tests that sequences of `compose up` and `down` leave alone objects that only resemble the project's own. Also
//! covers port closing and the warnings from `up`.
//!
//! An object's origin *record* is an annotation with its source project and files. An *orphan* is a deployed service
//! that the given files do not declare, and that is not known to have come from them.

use std::path::Path;

use minictl_core::objects;
use minipod_api_types::{Ingress, Service};
use minipod_compose::data_layout::IMAGE_VOLUME_OF;
use minipod_compose::{ComposePlan, PinnedImages, translate};
use minipod_compose_file::{ComposeOptions, ComposeProject, InputsInMemory, load_project};
use minipod_proto::annotation_record::AnnotationRecord;
use minipod_proto::v1::Object;
use minipod_proto::{Kind, templates};
use minipod_volume_binding::anchor::HostPathAnchor;
use serde_json::json;

use super::{NoFiles, named, names, patched, pod};
use crate::changes::{ProjectChanges, ServiceSelection, find_by_kind_and_name};
use crate::closing::{PortClosing, accepts_external_traffic};
use crate::data_warnings;
use crate::origin::ObjectOrigin;
use crate::removal::{KeepReason, ServiceRemoval, reason_to_keep};
use crate::scope::{OrphanPolicy, ProjectScope};

const MAIN: &str = "/shop/compose.yaml";
const SECOND: &str = "/shop/compose.test.yaml";
const WEB: &str = "services: {web: {image: a}}";
const TESTS: &str = "services: {tests: {image: a}}";
const WEB_AND_DB: &str = "services: {web: {image: a}, db: {image: a, volumes: ['data:/d']}}\nvolumes: {data: {}}";
const BACKUP: &str = "x-minipod: {backup: {destination: nas, schedule: '0 3 * * *'}}";

/// Loads the project `shop` from (path, content) pairs. `.env` is not treated as a Compose file.
fn load(files: &[(&str, &str)]) -> ComposeProject {
    let contents = files.iter().map(|(path, text)| (path.into(), text.as_bytes().to_vec()));
    let inputs = InputsInMemory { files: contents.collect(), ..InputsInMemory::default() };
    let options = ComposeOptions {
        working_directory: "/shop".into(),
        project_name: Some("shop".to_owned()),
        files: files.iter().filter(|(path, _)| *path != "/shop/.env").map(|(path, _)| path.into()).collect(),
        ..ComposeOptions::default()
    };

    load_project(&options, &inputs).unwrap_or_else(|problems| panic!("{problems}"))
}

fn main_file(text: &str) -> ComposeProject {
    load(&[(MAIN, text)])
}

/// A service `db` that mounts `source`. `volumes` are the top-level entries.
fn db_with(source: &str, volumes: &str) -> ComposeProject {
    main_file(&format!("services: {{db: {{image: a, volumes: ['{source}/d']}}}}\nvolumes: {{{volumes}}}"))
}

fn renamed(project: ComposeProject, name: &str) -> ComposeProject {
    ComposeProject { name: name.to_owned(), ..project }
}

fn translated(project: &ComposeProject) -> (ComposePlan, ServiceSelection) {
    let plan = translate(project, &NoFiles, &PinnedImages::new()).unwrap_or_else(|problems| panic!("{problems}"));
    let choice = ServiceSelection::new(&plan, &[], true);
    (plan, choice)
}

fn exists(path: &Path) -> bool {
    !path.starts_with("/gone")
}

/// The stored objects of a namespace.
#[derive(Default)]
struct Namespace(Vec<Object>);

impl Namespace {
    fn after(project: &ComposeProject) -> Namespace {
        Namespace::default().up(project)
    }

    /// The objects without origin records, as from `compose config`.
    fn without_records(mut self) -> Namespace {
        for object in &mut self.0 {
            object.meta_mut().expect("metadata").annotations.remove(ObjectOrigin::KEY);
        }
        self
    }

    fn scope(&self, project: &ComposeProject) -> ProjectScope<'_> {
        ProjectScope::new(project, &self.0, OrphanPolicy::new(project, false), exists).expect("the same project")
    }

    fn without(&self, gone: &[&Object]) -> Namespace {
        Namespace(
            self.0
                .iter()
                .filter(|object| find_by_kind_and_name(gone.iter().copied(), object).is_none())
                .cloned()
                .collect(),
        )
    }

    fn up(&self, project: &ComposeProject) -> Namespace {
        let (mut plan, choice) = translated(project);
        let scope = self.scope(project);
        scope.check_orphans_unharmed(&plan, &choice).expect("no conflict");
        scope.record_origins(&mut plan);

        let changes = ProjectChanges::decide(&plan, &choice, &scope, false);
        let closed = changes.closings.iter().map(|closing| closing.stored).collect();
        let applied: Vec<&Object> =
            choice.objects(&plan).filter(|object| object.kind_of() != Some(Kind::Namespace)).collect();

        let mut next = self.without(&[closed, changes.conflicting, changes.obsolete, applied.clone()].concat());
        next.0.extend(applied.into_iter().cloned());
        next
    }

    fn down(&self, project: &ComposeProject) -> Namespace {
        let removal = ServiceRemoval::decide(&self.scope(project), &[]);
        self.without(&[removal.at_once, removal.after_pods].concat())
    }

    /// Why `down --volumes` would keep a PVC, if it would.
    fn keeps(&self, project: &ComposeProject, claim: &str) -> Option<KeepReason> {
        let claim = named(&self.0, &format!("persistentvolumeclaim/{claim}"));
        reason_to_keep(&self.scope(project), &claim, &self.down(project).0)
    }

    fn has(&self, name: &str) -> bool {
        self.0.iter().any(|object| objects::name(object) == name)
    }
}

#[test]
fn down_deletes_a_claim_only_for_the_volume_that_it_was_created_for() {
    use KeepReason::{Directory, External, HostPaths, Undeclared};

    let data = ("data:", "data: {}");
    for (before, now, expected) in [
        (data, data, None),
        (("", ""), ("", ""), None),
        (data, ("data:", "data: {name: shop_data}"), None),
        (("dir-a:", "dir-a: {}"), ("dir-a:", "dir-a: {}"), None),
        (("./a:", ""), ("./a:", ""), Some(Directory)),
        (("../a:", ""), data, Some(Directory)),
        (("./a:", ""), ("dir-a:", "dir-a: {}"), Some(Directory)),
        (("dir-a:", "dir-a: {}"), ("./a:", ""), Some(Directory)),
        (("/srv/a:", ""), ("/srv/a:", ""), Some(HostPaths)),
        (data, ("./data:", "data: {}"), Some(Undeclared)),
        (data, ("data2:", "data2: {}"), Some(Undeclared)),
        (data, ("data:", "data: {external: true}"), Some(External)),
        (data, ("old:", "old: {external: true, name: data}"), Some(External)),
        (data, ("data:", "data: {name: scratch}"), Some(Undeclared)),
        (("db_data:", "db_data: {}"), ("db-data:", "db-data: {}"), Some(Undeclared)),
    ] {
        let stored = Namespace::after(&db_with(before.0, before.1));
        let project = db_with(now.0, now.1);
        let claim = &stored.scope(&project).stored_claims().next().expect("a claim").meta().name;
        assert_eq!(stored.keeps(&project, claim), expected, "{before:?} to {now:?}");

        let updated = stored.up(&project);
        assert_eq!(updated.keeps(&project, claim), expected, "{before:?} to {now:?}, after up");

        let only_name = renamed(ComposeProject::default(), "shop");
        assert_eq!(updated.keeps(&only_name, claim).is_some(), expected.is_some(), "{before:?} to {now:?}, only -p");
        assert!(!updated.down(&only_name).has("deployment/db"));
    }
}

#[test]
fn the_claim_of_an_image_volume_goes_only_with_its_own_service() {
    let project = main_file("services: {db: {image: a}}");

    for (owner, expected) in
        [(Some("db"), None), (Some("db2"), Some(KeepReason::Undeclared)), (None, Some(KeepReason::Undeclared))]
    {
        let mut stored = Namespace::after(&db_with("", ""));
        let claim = stored.0.iter_mut().find(|object| object.as_claim().is_some()).and_then(Object::meta_mut);
        let claim = claim.expect("a claim");
        claim.annotations.extend(owner.map(|owner| (IMAGE_VOLUME_OF.to_owned(), owner.to_owned())));

        let name = claim.name.clone();
        assert_eq!(stored.keeps(&project, &name), expected, "{owner:?}");
    }
}

#[test]
fn claims_without_a_record_are_deleted_only_with_evidence() {
    let project = renamed(main_file(WEB_AND_DB), "my_app");
    let stored = Namespace::after(&project).without_records();
    assert_eq!(stored.keeps(&project, "data"), None);
    assert_eq!(stored.keeps(&renamed(ComposeProject::default(), "my_app"), "data"), Some(KeepReason::Undeclared));

    let twin = renamed(db_with("data:", "data: {}"), "my-app");
    assert_eq!(stored.down(&project).keeps(&twin, "data"), Some(KeepReason::Unrecorded));

    let stored = Namespace::after(&db_with("./a:", "")).without_records();
    let volume = db_with("dir-a:", "dir-a: {}");
    assert_eq!(stored.keeps(&volume, "dir-a"), Some(KeepReason::Directory));
    assert_eq!(stored.up(&volume).keeps(&volume, "dir-a"), Some(KeepReason::Directory));
}

#[test]
fn recording_the_origin_changes_no_pod_template_and_repeats_no_job() {
    let project = main_file("services: {web: {image: a}, seed: {image: a, x-minipod: {one_off: true}}}");
    let (mut plan, choice) = translated(&project);
    let old = Namespace(choice.objects(&plan).cloned().collect());

    let scope = old.scope(&project);
    scope.record_origins(&mut plan);
    assert!(old.has("job/seed") && ProjectChanges::decide(&plan, &choice, &scope, false).conflicting.is_empty());
    for (old, new) in old.0.iter().zip(choice.objects(&plan)) {
        assert_eq!(templates::pod_of(old), templates::pod_of(new));
    }
}

#[test]
fn a_volume_survives_for_other_files_profiles_and_pods() {
    let project = main_file(WEB_AND_DB);
    let stored = Namespace::after(&project);
    assert_eq!(stored.keeps(&load(&[(SECOND, TESTS)]), "data"), Some(KeepReason::Undeclared));

    let sharing = load(&[(SECOND, &WEB_AND_DB.replace("db:", "dump:"))]);
    assert_eq!(stored.up(&sharing).keeps(&sharing, "data"), Some(KeepReason::UsedBy("deployment/db".to_owned())));

    let inactive = main_file(&WEB_AND_DB.replace("db: {", "db: {profiles: [full], "));
    assert_eq!(stored.keeps(&inactive, "data"), Some(KeepReason::Undeclared));
    assert!(stored.up(&inactive).has("deployment/db") && !stored.down(&inactive).has("deployment/db"));

    let claim = named(&stored.0, "persistentvolumeclaim/data");
    let foreign = [pod("other", ("StatefulSet", "other"), &json!({}))];
    assert_eq!(reason_to_keep(&stored.scope(&project), &claim, &foreign), Some(KeepReason::UsedBy("pod/p".to_owned())));
}

#[test]
fn a_project_with_a_similar_name_is_refused() {
    let stored = Namespace::after(&renamed(main_file(WEB), "my_app"));

    for (name, is_accepted) in [("my_app", true), ("my-app", false), ("restored", true)] {
        let scope = ProjectScope::new(&renamed(main_file(WEB), name), &stored.0, OrphanPolicy::Remove, exists);
        assert_eq!(scope.is_ok(), is_accepted, "{name}");
    }
}

#[test]
fn a_service_goes_only_if_it_has_left_its_own_files() {
    let extra = "/shop/compose.override.yaml";
    for (before, now, stays) in [
        (&[(MAIN, WEB_AND_DB)][..], &[(MAIN, WEB)][..], false),
        (&[(MAIN, WEB_AND_DB)], &[(MAIN, TESTS)], false),
        (&[(MAIN, WEB_AND_DB)], &[(MAIN, WEB), (extra, TESTS)], false),
        (&[("/gone/compose.yaml", WEB_AND_DB)], &[(MAIN, WEB)], false),
        (&[("/gone/compose.yaml", WEB_AND_DB)], &[(MAIN, TESTS)], true),
        (&[("/gone/compose.yaml", WEB_AND_DB)], &[(SECOND, WEB)], true),
        (&[(MAIN, WEB_AND_DB)], &[(SECOND, WEB)], true),
        (&[(MAIN, WEB_AND_DB)], &[("/shop/tests/compose.yaml", WEB)], true),
        (&[(MAIN, WEB), (extra, WEB_AND_DB)], &[(MAIN, WEB)], true),
        (&[("-", WEB_AND_DB)], &[("-", WEB)], true),
        (&[("/dev/fd/63", WEB_AND_DB)], &[("/dev/fd/63", WEB)], true),
    ] {
        let stored = Namespace::after(&load(before));
        let project = load(now);
        assert_eq!(stored.up(&project).has("deployment/db"), stays, "up: {before:?} to {now:?}");
        assert_eq!(stored.down(&project).has("deployment/db"), stays, "down: {before:?} to {now:?}");
        assert_eq!(stored.scope(&project).orphan_warning().is_some(), stays);

        let old = stored.without_records();
        assert!(old.up(&project).has("deployment/db") && old.down(&project).has("deployment/db"));
    }
}

#[test]
fn orphans_keep_what_they_need_until_the_user_asks() {
    let db = "db: {image: a, ports: ['80:80'], networks: [back, default], environment: {A: '${A:-a}'}, volumes: [/d]}";
    let stored = Namespace::after(&main_file(&format!("services: {{{db}}}\nnetworks: {{back: {{}}}}\n{BACKUP}")));
    assert!(stored.has("networkpolicy/network-back"));

    for (variables, stays, warns) in [
        ("COMPOSE_REMOVE_ORPHANS=false", true, true),
        ("COMPOSE_IGNORE_ORPHANS=True", true, false),
        ("COMPOSE_IGNORE_ORPHANS=1\nCOMPOSE_REMOVE_ORPHANS=1", true, true),
        ("COMPOSE_REMOVE_ORPHANS=1", false, false),
    ] {
        let second = load(&[(SECOND, TESTS), ("/shop/.env", variables)]);
        assert_eq!(stored.scope(&second).orphan_warning().is_some(), warns, "{variables}");

        let after = stored.up(&second).down(&second);
        for object in &stored.0 {
            let name = objects::name(object);
            let is_data = matches!(object.kind_of(), Some(Kind::PersistentVolumeClaim | Kind::BackupPlan));
            assert_eq!(after.has(&name), stays || is_data, "{variables}: {name}");
        }
    }
}

#[test]
fn only_its_own_files_remove_a_backup_schedule() {
    let stored = Namespace::after(&main_file(&format!("{WEB}\n{BACKUP}")));
    assert!(!stored.up(&main_file(WEB)).has("backupplan/compose"));

    let shared = stored.up(&load(&[(SECOND, &format!("{TESTS}\n{BACKUP}"))]));
    assert!(shared.up(&load(&[(SECOND, TESTS)])).has("backupplan/compose"));
    assert!(stored.without_records().up(&main_file(WEB)).has("backupplan/compose"));
}

#[test]
fn up_refuses_to_harm_an_orphan() {
    let stored = Namespace::after(&main_file(WEB_AND_DB)).without_records();

    for (text, expected) in [
        (WEB_AND_DB.replace("db:", "store:"), "deployment/store would run on the same data as the service db"),
        (WEB.replace("image", "hostname: db, image"), "service/db would replace an object of the service db"),
        (format!("{WEB}\nnetworks: {{default: {{external: true}}}}"), "would no longer isolate the service db"),
    ] {
        let project = main_file(&text);
        let (plan, choice) = translated(&project);
        let error = stored.scope(&project).check_orphans_unharmed(&plan, &choice).expect_err(expected);
        assert!(error.to_string().contains(expected), "{error}");

        assert!(!stored.up(&ComposeProject { removes_orphans: true, ..project }).has("deployment/db"));
    }
}

/// The traffic that an object still accepts after its ports are closed.
fn left_open(closing: &PortClosing) -> String {
    let Some(patch) = &closing.patch else { return "nothing".to_owned() };
    let object = patched(closing.stored, patch);

    let entries: Vec<String> = if object.kind_of() == Some(Kind::Ingress) {
        let rules = Ingress::of(&object).spec.rules;
        rules.iter().map(|rule| format!("{}{}", rule.host, rule.http().paths[0].path)).collect()
    } else {
        Service::of(&object).spec.ports.iter().map(|port| format!("{}/{}", port.port, port.protocol)).collect()
    };
    entries.join(" ")
}

#[test]
fn ports_and_routes_close_first() {
    let hosts = "x-minipod: {host: [a.example, b.example], port: 80}";
    for (before, now, expected) in [
        ("ports: ['81:80']", "ports: ['81:80', '82:80']", ""),
        ("ports: ['81:80']", "ports: ['127.0.0.1:81:80']", "nothing"),
        ("ports: ['81:80', '82:90']", "ports: ['81:80', '83:99']", "81/TCP"),
        ("ports: ['53:53', '53:53/udp']", "ports: ['53:53/udp']", "53/UDP"),
        ("ports: ['81:80']", "ports: ['82:80']", "82/TCP"),
        ("ports: [80, 90]", "ports: [90]", "90/TCP"),
        (hosts, hosts, ""),
        (hosts, "", "nothing"),
        (hosts, "x-minipod: {host: [b.example, c.example], port: 80}", "b.example/"),
        (hosts, "x-minipod: {host: a.example, path: /public, port: 80}", "a.example/public"),
    ] {
        let [old, new] = [before, now].map(|keys| main_file(&format!("services: {{web: {{image: a, {keys}}}}}")));
        let stored = Namespace::after(&old).without_records();
        let (plan, choice) = translated(&new);

        let closings = ProjectChanges::decide(&plan, &choice, &stored.scope(&new), false).closings;
        let found: String =
            closings.iter().filter(|closing| accepts_external_traffic(closing.stored)).map(left_open).collect();
        assert_eq!(found, expected, "{before} to {now}");
    }
}

#[test]
fn a_narrower_choice_of_nodes_applies_first() {
    let file =
        |keys: &str| main_file(&format!("services: {{web: {{image: a, ports: ['81:80'], x-minipod: {{{keys}}}}}}}"));
    for (before, now, expected) in [
        ("", "publish_on: a=b", Some("a=b")),
        ("node: old", "node: new", Some("kubernetes.io/hostname=new")),
        ("publish_on: a=b", "publish_on: a=b", None),
        ("publish_on: a=b", "publish_on: '*'", None),
        ("publish_on: a=b", "", None),
    ] {
        let stored = Namespace::after(&file(before));
        let (plan, choice) = translated(&file(now));

        let closings = ProjectChanges::decide(&plan, &choice, &stored.scope(&file(now)), false).closings;
        let patches: Vec<_> = closings.into_iter().map(|closing| closing.patch).collect();
        let patch = expected.map(|nodes| Some(json!({"metadata": {"annotations": {"minipod.dev/publish-on": nodes}}})));
        assert_eq!(patches, Vec::from_iter(patch), "{before} to {now}");
    }
}

#[test]
fn a_removed_service_closes_first_and_an_orphan_stays_open() {
    let old = main_file("services: {admin: {image: a, ports: ['81:80']}, dns: {image: a, network_mode: host}}");
    let stored = Namespace::after(&old);

    for (file, expected, count) in [(MAIN, "deployment/dns service/admin-published", 3), (SECOND, "", 0)] {
        let project = load(&[(file, WEB)]);
        let (plan, choice) = translated(&project);
        let changes = ProjectChanges::decide(&plan, &choice, &stored.scope(&project), false);

        let closed: Vec<&Object> = changes.closings.iter().map(|closing| closing.stored).collect();
        assert_eq!(names(&closed), expected);
        assert_eq!(closed.len(), count, "the policy of admin closes too");
    }

    assert_eq!(objects::name(ServiceRemoval::decide(&stored.scope(&old), &[]).at_once[0]), "service/admin-published");
}

#[test]
fn up_warns_if_a_volume_lacks_the_expected_data() {
    let rows = db_with("a:", "a: {name: rows}");
    let running = Namespace::after(&rows);
    let stopped = running.down(&rows);
    let old = Namespace::after(&rows).without_records();
    let empty = Namespace::default();
    let directory = Namespace::after(&db_with("./a:", ""));

    for (stored, (source, volumes), expected) in [
        (&empty, ("b:", "b: {}"), ""),
        (&running, ("a:", "a: {name: rows}"), ""),
        (&old, ("a:", "a: {name: rows}"), ""),
        (&stopped, ("b:", "b: {name: rows}"), ""),
        (&stopped, ("b:", "b: {name: other}"), ""),
        (&old, ("b:", "b: {name: rows}"), "lacks the data of the PVC a"),
        (&running, ("./a:", ""), "lacks the data of the PVC a"),
        (&directory, ("dir-a:", "dir-a: {}"), "was created for another volume"),
    ] {
        let project = db_with(source, volumes);
        let (plan, choice) = translated(&project);

        let found = data_warnings::of_claims(&plan, &choice, &stored.scope(&project)).concat();
        assert!(found.contains(expected) && found.is_empty() == expected.is_empty(), "{source} {volumes}: {found}");
    }
}

#[test]
fn host_paths_get_an_anchor_and_a_volume_of_the_same_name_is_none() {
    for (project, is_anchor) in [(db_with("/srv/a:", ""), true), (db_with("node-paths:", "node-paths: {}"), false)] {
        let stored = Namespace::after(&project).without_records();
        let mut claim = named(&stored.0, "persistentvolumeclaim/node-paths").as_claim().expect("a claim").clone();
        claim.bind("node-a");

        let pods = templates::pods_of(&named(&stored.0, "deployment/db"));
        assert_eq!(HostPathAnchor::among([&claim], &pods).is_some(), is_anchor);
    }
}
