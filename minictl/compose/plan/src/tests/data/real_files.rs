//! Tests which small read-only paths are real files, and what an `up` after an edit changes.

use std::path::Path;

use minipod_proto::{Kind, guarded_rollouts::BACK_WITH_CLAIMS};

use super::{DB, DIRECTORY, World, app_with, services};
use crate::{
    ClusterFacts, FINGERPRINT_ANNOTATION, PinnedImages,
    data_decision::BestMode,
    data_layout::{MountPlace, StoredClaim},
    real_files, translate_for,
};

const WEB: &str = "web: {image: a, volumes: ['./web.conf:/conf:ro']}";
const REAL: &str = "/home/anna/shop/web.conf +project-paths";

/// A project of these services, whose `web.conf` has this content.
fn project(entries: &[&str], content: &str) -> String {
    format!(
        "{}\nvolumes: {{rows: {{}}}}\nconfigs: {{conf: {{file: web.conf}}}}\n--- web.conf\n{content}",
        services(entries)
    )
}

impl World {
    /// The names of the objects that an `up` with these files changes.
    fn changes(self, text: &str) -> (World, String) {
        let before = self.plan.objects.clone();
        let world = self.up(text);

        let objects = world.plan.objects.iter().map(|planned| &planned.object);
        let changed = objects.filter(|object| before.iter().all(|old| old.object != **object));
        let kinds = Vec::from_iter(changed.map(|object| object.kind_of().expect("a kind").name())).join(" ");
        (world, kinds)
    }

    fn rollout(&self, service: &str) -> String {
        let deployment = self.object(Kind::Deployment, service);
        let rollback = if deployment.meta().annotations.contains_key(BACK_WITH_CLAIMS) { " back" } else { "" };

        format!("{}{rollback}", deployment.to_json()["spec"]["strategy"]["type"].as_str().expect("a type"))
    }
}

#[test]
fn an_edit_changes_only_a_secret_and_only_at_home() {
    for web in
        [WEB, "web: {image: a, configs: [conf]}", "web: {image: a, volumes: ['${PWD}/web.conf:/c:ro'], scale: 3}"]
    {
        let world = World::at_node().up(&project(&[web], "one"));
        assert_eq!(world.mounts("web"), REAL, "{web}");
        assert!(world.plan.objects.iter().all(|planned| planned.object.kind_of() != Some(Kind::ConfigMap)));

        let pod = world.pod("web");
        let [file] = real_files::of_pod(&pod)[..] else { panic!("{pod:?}") };
        assert_eq!(world.snapshots.stored[file.secret].files[0].bytes, b"one\n");

        let (world, changed) = world.changes(&project(&[web], "one"));
        assert_eq!(changed, "");
        let (world, changed) = world.changes(&project(&[web], "two"));
        assert_eq!(changed, "Secret");
        let (_, changed) = world.at(None, "/tmp/ci/shop").changes(&project(&[web], "three"));
        assert_eq!(changed, "");
    }
}

#[test]
fn a_one_off_service_runs_again_after_an_edit_and_its_fingerprint_is_salted() {
    let fingerprint = |content: &str, salt: &str| {
        let mut world = World::at_node();
        salt.clone_into(&mut world.snapshots.new_salt);

        let job = "job: {image: a, volumes: ['./web.conf:/conf:ro'], x-minipod: {one_off: true}}";
        world.up(&project(&[job], content)).object(Kind::Job, "job").meta().annotations[FINGERPRINT_ANNOTATION].clone()
    };

    assert_eq!(fingerprint("one", "a"), fingerprint("one", "a"));
    assert_ne!(fingerprint("one", "a"), fingerprint("two", "a"));
    assert_ne!(fingerprint("one", "a"), fingerprint("one", "b"));
}

#[test]
fn a_service_that_only_reads_host_paths_keeps_its_rolling_update_and_rollback() {
    for (volumes, expected) in [
        ("./site:/a:ro", "RollingUpdate back"),
        ("./dump.big:/a:ro, /srv/media:/b:ro, /etc/localtime:/c", "RollingUpdate back"),
        ("./site:/a:ro, ./data:/b", "Recreate"),
        ("./site:/a:ro, /srv/media:/b", "Recreate"),
        ("./site:/a:ro, rows:/b", "Recreate"),
    ] {
        assert_eq!(World::at_node().up(&app_with(volumes)).rollout("app"), expected, "{volumes}");
    }

    // Its last good revision may still mount data that a failed one has migrated.
    let mut world = World::at_node().up(&app_with("./site:/a:ro"));
    let unproven = ["app".to_owned()].into();
    let facts =
        ClusterFacts { data: world.layout.clone(), workloads_with_unproven_data: unproven, ..Default::default() };
    world.plan = translate_for(&world.project, &world.files, &PinnedImages::new(), &facts).expect("a plan");
    assert_eq!(world.rollout("app"), "RollingUpdate");
}

#[test]
fn a_service_that_must_not_be_tied_to_this_node_gets_a_copy() {
    let web = |keys: &str| format!("web: {{image: a, volumes: ['./web.conf:/conf:ro'], {keys}}}");
    let with_rows = "web: {image: a, volumes: ['./web.conf:/conf:ro', 'rows:/rows']}";
    let rows_on_b = "db: {image: a, volumes: ['rows:/rows'], x-minipod: {node: b}}";

    let mut tenant = World::at_node().up(&services(&[DB]));
    tenant.situation.best_mode = BestMode::Uploaded;
    let mut cordoned = World::at_node().up(&services(&[DB]));
    cordoned.situation.cluster.nodes.get_mut("a").unwrap().accepts_pods = false;
    let moved = || {
        let mut world = World::at_node();
        let claim = StoredClaim { node: Some("b".to_owned()), ..StoredClaim::default() };
        world.situation.cluster.claims.insert("rows".to_owned(), claim);
        world
    };

    for (world, text) in [
        (tenant, project(&[WEB], "one")),
        (cordoned, project(&[WEB], "one")),
        (moved(), project(&[with_rows], "one")),
        (World::at_node(), project(&[with_rows, rows_on_b], "one")),
        (World::at_node(), project(&[with_rows], "one").replace("rows: {}", "rows: {x-minipod: {class: standby}}")),
        (World::at_node(), project(&[&web("x-minipod: {node: b}")], "one")),
        (World::at_node(), project(&[&web("gpus: all")], "one")),
        (World::at_node(), project(&["web: {image: a, configs: [{source: conf, mode: 0400}]}"], "one")),
        (
            World::at_node(),
            project(&["web: {image: a, configs: [conf]}"], "one").replace("file: web.conf", "file: key.private"),
        ),
    ] {
        let mounts = world.up(&text).mounts("web");
        assert!(mounts.starts_with("copy"), "{text}: {mounts}");
    }
    assert_eq!(moved().up(&project(&[WEB], "one")).mounts("web"), REAL);

    let world = World::at_node().up(&project(&[WEB], "one"));
    let other = "other: {image: a, volumes: ['./web.conf:/conf:ro'], x-minipod: {node: b}}";
    let world = world.up(&project(&[WEB, other], "one"));
    assert_eq!([world.mounts("web"), world.mounts("other")], [REAL, "copy"]);
    assert_eq!(world.up(&project(&[&web("x-minipod: {node: b}")], "one")).mounts("web"), "copy");
}

#[test]
fn an_existing_project_keeps_its_copies_and_its_pod_templates() {
    let with_data = "app: {image: a, volumes: ['./web.conf:/conf:ro', './data:/data']}";
    let text = project(&[WEB, with_data, "dns: {image: a, configs: [conf]}"], "one");

    // Version 0.1.3 has copied what it could, and has recorded neither real files nor `configs`.
    let mut world = World::at_node().up(&text);
    let mounts = &mut world.situation.record.as_mut().unwrap().mounts;
    mounts.retain(|mount| mount.service != "dns");
    for mount in mounts {
        mount.is_real_file = false;
        if mount.service == "web" {
            mount.place = MountPlace::Copy;
        }
    }
    world.situation.stored_copies = ["dns-config-conf".to_owned()].into();

    for _run in 0..2 {
        world = world.up(&text);
        assert_eq!([world.mounts("web"), world.mounts("dns")], ["copy", "copy"]);
        assert_eq!(world.pod("app").spec().containers[0].env, []);

        // This is what `down` leaves.
        world.situation.stored_copies.clear();
    }

    world.situation.record = Some(world.planner().to_local_without_copies("a").record);
    let world = world.up(&text);
    assert_eq!([world.mounts("web"), world.mounts("dns")], [REAL, REAL]);
}

#[test]
fn an_upload_turns_real_files_into_copies_unless_they_are_private() {
    let text = app_with("./app.conf:/a:ro, ./key.private:/b:ro");
    let mut world = World::at_node().up(&text);

    let switch = world.planner().to_uploaded();
    assert_eq!(Vec::from_iter(switch.copies.iter().map(|copy| copy.path.shown())), ["./key.private"]);

    world.situation.record = Some(switch.record);
    world.situation.cluster.claims = [("project-files".to_owned(), StoredClaim::default())].into();
    world.situation.cluster.workloads.clear();
    assert!(world.up(&text).mounts("app").starts_with("copy project-files:single-files/key-private"));
}

#[test]
fn a_real_file_follows_its_symbolic_link() {
    let mut world = World::at_node();

    for target in ["blue.conf", "green.conf"] {
        let real = Path::new(DIRECTORY).join(target);
        world.situation.real_paths.insert(Path::new(DIRECTORY).join("web.conf"), real.clone());
        world = world.up(&project(&[WEB], &format!("one\n--- {target}\none")));
        assert_eq!(world.mounts("web"), format!("{} +project-paths", real.display()));
    }
}

#[test]
fn a_deleted_real_file_does_not_become_a_directory() {
    let started = || World::at_node().up(&project(&[WEB], "one"));

    for text in [services(&[WEB]), services(&[&WEB.replace("web:", "renamed:")])] {
        let refusal = started().refusal(&text);
        assert!(refusal.contains("minictl compose data recover"), "{refusal}");
    }
    assert_eq!(started().at(None, "/tmp/ci/shop").up(&services(&[WEB])).mounts("web"), REAL);
}

#[test]
fn recovery_is_not_advised_after_down_has_deleted_the_copy() {
    let on_laptop = World::at_node().at(None, "/tmp/ci/shop");

    for world in [World::at_node(), on_laptop] {
        let mut world = world.up(&project(&[WEB], "one"));
        world.situation.stored_copies.clear();

        let refusal = world.refusal(&services(&[WEB]));
        assert!(refusal.contains("no copy, because `down`") && !refusal.contains("data recover"), "{refusal}");
    }
}
