//! Tests where mounts go in sequences of `up` from different machines, and what the pods then mount.

mod real_files;

use std::path::{Path, PathBuf};

use minipod_compose_file::{ComposeOptions, ComposeProblems, ComposeProject, InputsInMemory, load_project};
use minipod_proto::{
    Kind, claims,
    host_paths::{ANNOTATION, HostPaths},
    templates,
    v1::{Object, Pod},
};

use super::{DIRECTORY, inputs_of, plan_of, plan_with};
use crate::{
    ClusterFacts, ComposePlan, DeclaredClaim, PinnedImages,
    data_decision::{BestMode, DataSituation, decide, switch::SwitchPlanner},
    data_layout::{DataLayout, MountPlace, NodeFacts, StoredClaim},
    declared_claims,
    real_files::{FileSnapshot, SnapshotFacts},
    translate_for,
};

/// Files next to every `compose.yaml`.
const FILES: &str =
    "\n--- data/db/row\n1\n--- site/index.html\nhello\n--- app.conf\nfast\n--- dump.big\n.\n--- key.private\nk";
const DB: &str = "db: {image: a, volumes: ['./data/db:/db']}";
const BACKUP: &str = "backup: {image: a, volumes: ['./data:/source:ro']}";

/// A cluster with the nodes `a` and `b`, and a user at some machine.
struct World {
    situation: DataSituation,
    project: ComposeProject,
    files: InputsInMemory,
    /// The directories that `up` has created.
    created: Vec<PathBuf>,
    layout: DataLayout,
    snapshots: SnapshotFacts,
    plan: ComposePlan,
}

impl World {
    /// The user is on node `a`, in [`DIRECTORY`].
    fn at_node() -> World {
        let mut situation = DataSituation { best_mode: BestMode::Local, ..DataSituation::default() };
        for (name, memory_bytes) in [("a", 1), ("b", 2)] {
            let labels = [("kubernetes.io/hostname".to_owned(), name.to_owned())].into();
            situation.cluster.nodes.insert(name.to_owned(), NodeFacts { labels, accepts_pods: true, memory_bytes });
        }

        let world = World {
            situation,
            project: ComposeProject::default(),
            files: InputsInMemory::default(),
            created: Vec::new(),
            layout: DataLayout::default(),
            snapshots: SnapshotFacts::default(),
            plan: ComposePlan::default(),
        };
        world.at(Some("a"), DIRECTORY)
    }

    fn at_laptop() -> World {
        World::at_node().at(None, "/Users/bob/src/shop")
    }

    /// The user has a checkout of the same files in `directory`. The directory above it is the user's home.
    fn at(mut self, node: Option<&str>, directory: &str) -> World {
        self.situation.cluster.this_node = node.map(str::to_owned);
        self.situation.real_directory = directory.into();
        self.situation.user_home = Path::new(directory).parent().map(Path::to_owned);
        self
    }

    fn inputs(&self, text: &str) -> InputsInMemory {
        let directory = &self.situation.real_directory;
        let mut inputs = inputs_of(&format!("name: shop\n{text}{FILES}"));

        let files = std::mem::take(&mut inputs.files).into_iter();
        inputs.files =
            files.map(|(path, bytes)| (directory.join(path.strip_prefix(DIRECTORY).unwrap()), bytes)).collect();
        inputs.files.extend(self.created.iter().map(|directory| (directory.join("written"), Vec::new())));
        inputs.variables.insert("PWD".to_owned(), directory.display().to_string());
        inputs.variables.insert("HOME".to_owned(), directory.parent().unwrap().display().to_string());
        inputs
    }

    fn try_up(mut self, text: &str) -> Result<World, ComposeProblems> {
        let inputs = self.inputs(text);
        let options = ComposeOptions { working_directory: self.situation.real_directory.clone(), ..Default::default() };

        self.project = load_project(&options, &inputs)?;
        self.layout = decide(&self.project, &inputs, &self.situation)?;
        let facts =
            ClusterFacts { data: self.layout.clone(), snapshots: self.snapshots.clone(), ..ClusterFacts::default() };
        self.plan = translate_for(&self.project, &inputs, &PinnedImages::new(), &facts)?;

        let json = serde_json::to_string(&self.layout.record).unwrap();
        self.situation.record = Some(serde_json::from_str(&json).unwrap());
        self.files = inputs;
        self.created.extend(self.layout.missing_directories.iter().cloned());
        self.store_plan();
        Ok(self)
    }

    fn up(self, text: &str) -> World {
        self.try_up(text).unwrap_or_else(|problems| panic!("{problems}"))
    }

    fn refusal(self, text: &str) -> String {
        self.try_up(text).err().expect("a refusal").to_string()
    }

    /// A project without a record, whose directories have PVCs on node `b`.
    fn of_earlier_release(text: &str) -> World {
        let mut world = World::at_node();

        world.plan = plan_with(&format!("{text}{FILES}"), &ClusterFacts::default()).expect("a plan");
        world.store_plan();
        world
    }

    /// A claim without an initial node goes to `b`.
    fn store_plan(&mut self) {
        let cluster = &mut self.situation.cluster;
        let existing = cluster.claims.iter().map(|(name, claim)| (name.clone(), claim.volume_identity.clone()));
        let declared = declared_claims(&self.project, &existing.collect());

        for object in self.plan.objects.iter().map(|planned| &planned.object) {
            let name = object.meta().name.clone();
            if let Some(claim) = object.as_claim() {
                let volume_identity = match declared.get(&name) {
                    Some(DeclaredClaim::Named { identity, .. }) => Some(identity.clone()),
                    _ => None,
                };
                cluster.claims.entry(name).or_insert(StoredClaim {
                    is_of_project: true,
                    node: Some(claim.initial_node().unwrap_or("b").to_owned()),
                    initial_node: claim.initial_node().map(str::to_owned),
                    root: host_paths(object).map(|paths| paths.root.into()),
                    volume_identity,
                });
            } else if matches!(object.kind_of(), Some(Kind::ConfigMap | Kind::Secret)) {
                self.snapshots.stored.extend(FileSnapshot::of_secret(object).map(|snapshot| (name.clone(), snapshot)));
                self.snapshots.new_salt.push('x');
                self.situation.stored_copies.insert(name);
            } else if let Some(pod) = templates::pod_of(object) {
                cluster.workloads.insert(name, claims::of_pod(&pod).into_iter().map(str::to_owned).collect());
            }
        }
    }

    fn object(&self, kind: Kind, name: &str) -> &Object {
        let mut objects = self.plan.objects.iter().map(|planned| &planned.object);

        objects.find(|object| object.kind_of() == Some(kind) && object.meta().name == name).expect(name)
    }

    fn pod(&self, service: &str) -> Pod {
        templates::pod_of(self.object(Kind::Deployment, service)).expect("a pod")
    }

    /// What a service's pod mounts, in the order of the targets, and then the claims that it only references.
    fn mounts(&self, service: &str) -> String {
        let pod = self.pod(service);
        let mounts = &pod.spec().containers[0].volume_mounts;

        let mut shown = Vec::new();
        for mount in mounts {
            let volume = pod.spec().volumes.iter().find(|volume| volume.name == mount.name).expect("a volume");
            shown.push(match (&volume.host_path, &volume.persistent_volume_claim) {
                (Some(host), _) => host.path.clone(),
                (_, Some(claim)) => format!("{}:{}", claim.claim_name, mount.sub_path),
                _ => "copy".to_owned(),
            });
        }

        let unmounted = pod.spec().volumes.iter().filter(|volume| mounts.iter().all(|mount| mount.name != volume.name));
        shown.extend(unmounted.map(|volume| format!("+{}", volume.name)));
        shown.join(" ")
    }

    fn node_of(&self, claim: &str) -> &str {
        self.situation.cluster.node_of_claim(claim).expect(claim)
    }

    fn uploads(&self) -> Vec<String> {
        self.layout.uploads.iter().map(|upload| upload.sub_path.display().to_string()).collect()
    }

    fn planner(&self) -> SwitchPlanner<'_> {
        let World { situation, project, files, layout, .. } = self;

        SwitchPlanner { project, files, situation, record: &layout.record, layout }
    }
}

fn host_paths(claim: &Object) -> Option<HostPaths> {
    Some(HostPaths::parse(claim.meta().annotations.get(ANNOTATION)?).expect("valid paths"))
}

fn services(entries: &[&str]) -> String {
    format!("services: {{{}}}", entries.join(", "))
}

fn app_with(volumes: &str) -> String {
    format!("services: {{app: {{image: a, volumes: [{volumes}]}}}}\nvolumes: {{rows: {{}}}}")
}

#[test]
fn a_mount_is_the_real_path_on_a_node_and_an_upload_from_elsewhere() {
    for (volumes, on_node, from_laptop) in [
        ("./data:/d", "/home/anna/shop/data +project-paths", "project-files:project/data"),
        ("./missing:/d", "/home/anna/shop/missing +project-paths", "project-files:project/missing"),
        ("./app.conf:/d", "/home/anna/shop/app.conf +project-paths", "project-files:single-files/app-conf-"),
        ("./dump.big:/d:ro", "/home/anna/shop/dump.big +project-paths", "project-files:single-files/dump-big-"),
        ("'${PWD}/data:/d'", "/home/anna/shop/data +project-paths", "project-files:project/data"),
        (".:/d", "/home/anna/shop +project-paths", "project-files:project"),
        ("~/media:/d", "/home/anna/media +node-paths", "project-files:outside/media-"),
        ("/srv/media:/d", "/srv/media +node-paths", "/srv/media +node-paths"),
        ("./site:/d:ro", "/home/anna/shop/site +project-paths", "copy"),
        ("./key.private:/d:ro", "/home/anna/shop/key.private +project-paths", "copy"),
        ("./app.conf:/d:ro, rows:/e", "/home/anna/shop/app.conf rows: +project-paths", "copy rows:"),
        ("./app.conf:/d:ro, ./data:/e", "/home/anna/shop/app.conf /home/anna/shop/data +", "copy project-files:"),
    ] {
        for (world, expected) in [(World::at_node(), on_node), (World::at_laptop(), from_laptop)] {
            let world = world.up(&app_with(volumes));
            let first = world.mounts("app");
            assert!(first.starts_with(expected), "{volumes}: {first}");

            let world = world.up(&app_with(volumes));
            assert_eq!((world.mounts("app"), world.uploads()), (first.clone(), Vec::new()), "{volumes}, again");

            for (node, directory) in [(None, "/tmp/ci/x/shop"), (Some("b"), "/opt/shop")] {
                let world = World { situation: world.situation.clone(), ..World::at_node() };
                let world = world.at(node, directory).up(&app_with(volumes));
                assert_eq!(
                    (world.mounts("app"), world.uploads()),
                    (first.clone(), Vec::new()),
                    "{volumes} from {directory}"
                );
            }
        }
    }
}

#[test]
fn nested_mounts_share_their_files_in_every_mode() {
    let mut old_cluster = World::at_node();
    old_cluster.situation.best_mode = BestMode::Claims;

    for (world, db, backup) in [
        (World::at_node(), "/home/anna/shop/data/db +project-paths", "/home/anna/shop/data +project-paths"),
        (World::at_laptop(), "project-files:project/data/db", "project-files:project/data"),
        (old_cluster, "dir-data:db", "dir-data:"),
    ] {
        let world = world.up(&services(&[DB, BACKUP]));

        assert_eq!([world.mounts("db"), world.mounts("backup")], [db, backup]);
        assert_eq!(world.plan.warnings, []);
    }
}

#[test]
fn a_directory_around_uploaded_data_adds_only_what_is_missing() {
    let world = World::at_laptop().up(&services(&[DB]));
    assert!(!world.layout.uploads[0].surrounds_data);

    let world = world.up(&services(&[DB, BACKUP]));
    assert_eq!(world.uploads(), ["project/data"]);
    assert!(world.layout.uploads[0].surrounds_data);
}

#[test]
fn the_path_of_an_omitted_service_is_uploaded_when_that_starts() {
    let text = services(&[DB, "web: {image: a}"]);
    let mut world = World::at_laptop();
    world.situation.omitted_services.insert("db".to_owned());

    let mut world = world.up(&text);
    assert_eq!(world.uploads(), [""; 0]);

    world.situation.omitted_services.clear();
    assert_eq!(world.up(&text).uploads(), ["project/data/db"]);
}

#[test]
fn backups_cover_the_mounts_below_the_project_and_the_listed_ones() {
    let mounts = "./data/db:/a, ./data:/b, ./app.conf:/c, /srv/media:/d, ../shared:/e";
    let world =
        World::at_node().up(&format!("{}\nx-minipod: {{data: {{backup: [/srv/media, ./data]}}}}", app_with(mounts)));

    let objects = world.plan.objects.iter().map(|planned| &planned.object);
    let mut covered: Vec<String> = objects.filter_map(host_paths).flat_map(|paths| paths.absolute()).collect();
    covered.sort();
    assert_eq!(covered, ["/home/anna/shop/app.conf", "/home/anna/shop/data", "/srv/media"]);
    assert!(world.situation.cluster.claims.values().all(|claim| claim.node.as_deref() == Some("a")));

    let refusal = World::at_node().refusal(&format!("{}\nx-minipod: {{data: {{backup: /etc}}}}", app_with(mounts)));
    assert!(refusal.contains("found \"/etc\", want a path that a service mounts"), "{refusal}");
}

#[test]
fn a_project_of_an_earlier_release_keeps_its_pods_and_claims() {
    let web = "web: {image: a, volumes: ['./app.conf:/a', './site:/b:ro', '${PWD}/logs:/c', '~/music:/d']}";
    let text = format!("{}\n--- .env\nPWD={DIRECTORY}", services(&[DB, BACKUP, web]));

    let mut world = World::of_earlier_release(&text);
    let before = ["db", "backup", "web"].map(|service| world.mounts(service));
    assert_eq!(before[0], "dir-data-db:");

    for _run in 0..2 {
        world = world.up(&text);
        assert_eq!(["db", "backup", "web"].map(|service| world.mounts(service)), before);
        assert!(world.plan.warnings.iter().any(|warning| warning.key == "services.backup.volumes"));
    }

    let world = world.up(&services(&[DB, "wal: {image: a, volumes: ['./data/db/wal:/wal']}"]));
    assert_eq!(world.mounts("wal"), "dir-data-db:wal");
}

#[test]
fn a_class_a_request_or_another_node_keep_the_directory_from_being_mounted() {
    let mut tenant = World::at_node();
    tenant.situation.best_mode = BestMode::Uploaded;
    let mut cordoned = World::at_node();
    cordoned.situation.cluster.nodes.get_mut("a").unwrap().accepts_pods = false;

    let on_b = services(&["db: {image: a, volumes: ['./data/db:/db'], x-minipod: {node: b}}"]);
    for (world, text, claim, node) in [
        (World::at_node(), services(&[DB]) + "\nx-minipod: {volumes: {class: standby}}", "dir-data-db", "a"),
        (World::at_node(), services(&[DB]) + "\nx-minipod: {data: {upload: true}}", "project-files", "a"),
        (World::at_node(), on_b.clone(), "project-files-", "b"),
        (tenant, services(&[DB]), "project-files", "a"),
        (cordoned, services(&[DB]), "project-files", "b"),
    ] {
        let world = world.up(&text);
        let mounts = world.mounts("db");

        assert!(mounts.starts_with(claim), "{text}: {mounts}");
        assert_eq!(world.node_of(mounts.split(':').next().unwrap()), node, "{text}");
    }

    let refusal = World::at_node().up(&services(&[DB])).refusal(&on_b);
    assert!(refusal.contains("the path is on node a, where the service may not run"), "{refusal}");
}

#[test]
fn a_new_service_that_joins_two_volumes_restarts_nothing_or_is_refused() {
    let volumes = "\nvolumes: {one: {}, two: {}}";
    let apart = ["db: {image: a, volumes: ['one:/d']}", "web: {image: a, volumes: ['two:/d']}"];
    let joined = services(&[apart[0], apart[1], "backup: {image: a, volumes: ['one:/a', 'two:/b']}"]) + volumes;

    let world = World::at_node().up(&(services(&apart) + volumes));
    assert_eq!([world.node_of("one"), world.node_of("two")], ["a", "a"]);

    let mut split = World { situation: world.situation.clone(), ..World::at_node() };
    split.situation.cluster.claims.get_mut("two").unwrap().node = Some("b".to_owned());
    let refusal = split.refusal(&joined);
    assert!(refusal.contains("minictl volume move two -n shop --to a"), "{refusal}");

    let world = world.up(&joined);
    assert_eq!([world.mounts("db"), world.mounts("web")], ["one:", "two:"]);
}

#[test]
fn removing_the_service_that_joins_two_volumes_restarts_nothing() {
    let volumes = "\nvolumes: {one: {}, two: {}}";
    let apart = ["db: {image: a, volumes: ['one:/d']}", "web: {image: a, volumes: ['two:/d']}"];
    let joined = services(&[apart[0], apart[1], "backup: {image: a, volumes: ['one:/a', 'two:/b']}"]) + volumes;

    let world = World::at_node().up(&joined);
    let before = world.pod("web");
    assert_eq!(claims::of_pod(&before).len(), 2);

    let mut world = world.up(&(services(&apart) + volumes));
    assert_eq!(world.pod("web"), before);

    let facts = ClusterFacts {
        data: world.layout.clone(),
        replaced_workloads: ["web".to_owned()].into(),
        ..Default::default()
    };
    world.plan = translate_for(&world.project, &world.files, &PinnedImages::new(), &facts).expect("a plan");
    assert_eq!(Vec::from_iter(claims::of_pod(&world.pod("web"))), ["two"]);
}

#[test]
fn an_anonymous_volume_starts_on_the_home_node() {
    let world = World::at_node().up(&app_with("/cache"));

    let pod = world.pod("app");
    let nodes: Vec<&str> = claims::of_pod(&pod).into_iter().map(|claim| world.node_of(claim)).collect();
    assert_eq!(nodes, ["a"]);
}

#[test]
fn a_volume_is_identified_by_its_name() {
    let with = |key: &str, fields: &str| {
        format!("services: {{db: {{image: a, volumes: ['{key}:/d']}}}}\nvolumes: {{{key}: {{{fields}}}}}")
    };

    for (before, now, expected) in [
        (with("a", "name: rows"), with("b", "name: rows"), "a:"),
        (with("a", ""), with("b", "name: shop_a"), "a:"),
        (with("a", "name: rows"), with("b", "name: other"), "b:"),
        (with("a", ""), with("b", ""), "b:"),
        (with("a", "name: live"), with("a", "name: trial"), "a-d39e8e:"),
        (with("a", ""), with("a", "name: trial"), "a-d39e8e:"),
        (with("a_b", ""), with("a-b", ""), "a-b-d44362:"),
    ] {
        let world = World::at_node().up(&before);
        let first = world.mounts("db");

        let world = world.up(&now).up(&now);
        assert_eq!(world.mounts("db"), expected, "{before} to {now}");
        assert_eq!(world.up(&before).mounts("db"), first, "{before} again");
    }
}

#[test]
fn the_claim_of_the_directory_outranks_the_record_after_a_restore() {
    for (root, expected) in
        [(Some(DIRECTORY), "/home/anna/shop/data/db +project-paths"), (None, "project-paths:data/db")]
    {
        let mut world = World::at_node().up(&services(&[DB])).at(None, "/tmp/shop");
        let claim = world.situation.cluster.claims.get_mut("project-paths").unwrap();
        claim.node = Some("b".to_owned());
        claim.root = root.map(Into::into);

        let world = world.up(&services(&[DB]));
        assert_eq!((world.mounts("db").as_str(), world.uploads()), (expected, Vec::new()));
        assert_eq!(world.layout.record.home_node.as_deref(), Some("b"));
    }
}

#[test]
fn a_switch_copies_each_piece_of_data_once_and_outer_ones_first() {
    let text = services(&[DB, "files: {image: a, volumes: ['./data:/data']}"]);

    let mut world = World::at_node().up(&text);
    let switch = world.planner().to_uploaded();
    assert_eq!(Vec::from_iter(switch.copies.iter().map(|copy| copy.path.shown())), ["./data"]);
    world.situation.record = Some(switch.record);
    world.situation.cluster.claims.clear();
    assert_eq!(world.up(&text).mounts("db"), "project-files:project/data/db");

    let mut world = World::of_earlier_release(&text).up(&text);
    let switch = world.planner().to_local("a");
    assert_eq!(
        Vec::from_iter(switch.copies.iter().map(|copy| copy.from.claim())),
        [Some("dir-data"), Some("dir-data-db")]
    );
    world.situation.record = Some(switch.record);
    assert_eq!(world.up(&text).mounts("db"), "/home/anna/shop/data/db +project-paths");

    let world = World::at_laptop().up(&text);
    assert_eq!(world.planner().refresh(&world.project.directory.join("data/db"), "7"), None);
    let switch = world.planner().refresh(&world.project.directory.join("data"), "7").expect("a switch");
    let expected = MountPlace::Uploaded { claim: "project-files".to_owned(), sub_path: "refreshed/7/data/db".into() };
    assert!(switch.record.mounts.iter().any(|mount| mount.place == expected), "{switch:?}");
}

#[test]
fn a_volume_with_bind_options_is_its_device() {
    let text = "services: {app: {image: a, volumes: ['media:/d']}}\n\
                volumes: {media: {driver: local, driver_opts: {type: none, o: bind, device: /srv/media}}}";

    assert_eq!(World::at_node().up(text).mounts("app"), "/srv/media +node-paths");
}

#[test]
fn the_first_validation_accepts_what_only_a_node_can_mount() {
    let text = app_with("./dump.big:/d") + FILES;

    assert!(plan_with(&text, &ClusterFacts::default()).is_ok() && plan_of(&text).is_err());
}

#[test]
fn the_first_validation_refuses_a_missing_path_that_must_not_be_created() {
    let text = app_with("{type: bind, source: ./missing, target: /d, bind: {create_host_path: false}}");

    let problems = plan_with(&text, &ClusterFacts::default()).expect_err("a refusal");
    assert!(problems.to_string().contains("missing does not exist on this machine"), "{problems}");
}

#[test]
fn a_switch_removes_only_the_empty_claims_of_its_own_host_paths() {
    for (volumes, expected) in [
        ("./data:/a, ../shared:/b, rows:/c, /etc/localtime:/d", "node-paths project-paths"),
        ("./data:/a, /srv/media:/b", "project-paths"),
    ] {
        let mut world = World::at_node().up(&app_with(volumes));
        let foreign = StoredClaim { root: Some(DIRECTORY.into()), ..StoredClaim::default() };
        world.situation.cluster.claims.insert("project-paths-2".to_owned(), foreign);

        let planner = world.planner();
        assert_eq!(planner.obsolete_claims(&planner.to_uploaded()).join(" "), expected, "{volumes}");
    }

    let text = "services: {app: {image: a, volumes: ['./data:/a', 'node-paths:/b']}}\nvolumes: {node-paths: {}}";
    let world = World::at_node().up(text);
    let planner = world.planner();
    assert_eq!(planner.obsolete_claims(&planner.to_uploaded()), ["project-paths"]);
}

#[test]
fn a_link_inside_another_mount_is_not_taken_for_backed_up() {
    let mut world = World::at_node();
    world.situation.real_paths.insert(Path::new(DIRECTORY).join("data/db"), "/mnt/fast/db".into());

    let world = world.up(&services(&[DB, BACKUP]));
    assert_eq!(world.mounts("db"), "/mnt/fast/db +node-paths");
    assert_eq!(world.planner().to_local("a").copies, []);
}

#[test]
fn all_paths_of_a_deleted_claim_are_uploaded_again() {
    let text = services(&[DB, "web: {image: a, volumes: ['./site:/site']}"]);
    let mut world = World::at_laptop().up(&text);
    world.situation.cluster.claims.clear();
    world.situation.omitted_services.insert("db".to_owned());

    let mut world = world.up(&text);
    assert_eq!(world.uploads(), ["project/site"]);

    world.situation.omitted_services.clear();
    assert_eq!(world.up(&text).uploads(), ["project/data/db"]);
}

#[test]
fn a_checkout_that_lacks_a_copied_file_does_not_replace_it_with_a_directory() {
    let text = services(&[DB, "app: {image: a, volumes: ['./local.conf:/d:ro']}"]);
    let complete = format!("{text}\n--- local.conf\nmine");
    let mut old_cluster = World::at_node();
    old_cluster.situation.best_mode = BestMode::Claims;

    let visited = World::at_node().up(&services(&[DB])).at(None, "/tmp/ci/shop");

    let started = [visited, World::at_laptop(), old_cluster].map(|world| world.up(&complete));
    for world in started.into_iter().chain([World::of_earlier_release(&complete)]) {
        assert_eq!(world.mounts("app"), "copy");
        let again = || World { situation: world.situation.clone(), ..World::at_node() };

        let mut refusals = vec![again().refusal(&text), again().at(None, "/tmp/ci/shop").refusal(&text)];
        if world.situation.record.is_some() {
            refusals.push(again().refusal(&text.replace("app:", "renamed:")));

            let mut partial = again();
            partial.situation.omitted_services.insert("app".to_owned());
            partial = partial.up(&text);
            partial.situation.omitted_services.clear();
            refusals.push(partial.refusal(&text));
        }

        for refusal in refusals {
            assert!(refusal.contains("which is missing here"), "{refusal}");
        }
        assert_eq!(again().up(&complete).mounts("app"), "copy");
    }
}

#[test]
fn an_absolute_name_does_not_replace_a_claim_with_its_stale_directory() {
    let relative = services(&[DB]);
    let absolute = relative.replace("./data", "${PWD}/data");

    for world in [World::of_earlier_release(&relative), World::of_earlier_release(&relative).up(&relative)] {
        assert_eq!(world.up(&absolute).up(&absolute).mounts("db"), "dir-data-db:");
    }

    // This project has left its claim behind under the earlier release.
    let mut world = World::of_earlier_release(&relative);
    world.situation.cluster.workloads.insert("db".to_owned(), ["node-paths".to_owned()].into());
    assert!(world.up(&absolute).mounts("db").starts_with("/home/anna/shop/data/db"));
}

#[test]
fn only_up_creates_a_missing_directory_of_the_home_node() {
    fn types(world: &World, service: &str) -> Vec<String> {
        let pod = world.pod(service);
        let sources = pod.spec().volumes.iter().filter_map(|volume| volume.host_path.as_ref());
        sources.map(|source| source.r#type.clone()).collect()
    }

    let text = app_with("./data:/a, ./app.conf:/b, ./new:/c, ./locked/new:/d");
    let new = Path::new(DIRECTORY).join("new");
    let mut world = World::at_node();
    world.situation.uncreatable_paths.insert(Path::new(DIRECTORY).join("locked/new"));

    let world = world.up(&text);
    assert_eq!(types(&world, "app"), ["Directory", "File", "Directory", ""]);
    assert_eq!(Vec::from_iter(&world.layout.missing_directories), [&new]);

    let world = world.at(None, "/tmp/ci/shop").up(&text);
    assert_eq!(types(&world, "app"), ["Directory", "File", "Directory", ""]);
    assert!(world.layout.missing_directories.is_empty());

    let nested = ["init: {image: a, volumes: ['./data:/d']}", "app: {image: a, volumes: ['./data/made.conf:/d']}"];
    let world = World::at_node().up(&services(&nested));
    assert_eq!(types(&world, "app"), [""]);
    assert!(world.layout.missing_directories.is_empty());
}

#[test]
fn a_vanished_path_is_not_created_again() {
    let first = app_with("./rows:/a, ./state.db:/b");
    let started = World::at_node().up(&format!("{first}\n--- rows/1\n1\n--- state.db\n1"));
    let again = || World { situation: started.situation.clone(), ..World::at_node() };

    for (text, command) in [
        (app_with("./rows:/a"), "/home/anna/shop/rows with `mkdir -p`"),
        (app_with("./state.db:/b"), "/home/anna/shop/state.db with `touch`"),
        (app_with("./rows/db:/a"), "/home/anna/shop/rows/db with `mkdir -p`"),
        (app_with("./rows:/a").replace("app:", "renamed:"), "/home/anna/shop/rows with `mkdir -p`"),
    ] {
        let refusal = again().refusal(&text);
        assert!(refusal.contains("is gone") && refusal.contains(command), "{refusal}");
    }

    // A new directory inside data that is still there, a path that is no longer mounted, and another service.
    let world = again().up(&format!("{}\n--- rows/1\n1", app_with("./rows/new:/a")));
    assert_eq!(Vec::from_iter(&world.layout.missing_directories), [&Path::new(DIRECTORY).join("rows/new")]);
    let mut partial = again();
    partial.situation.omitted_services.insert("app".to_owned());
    assert!(partial.up(&first).layout.missing_directories.is_empty());
}

#[test]
fn overlapping_mounts_get_a_warning_if_they_miss_each_others_writes() {
    for (db, backup, expected) in [
        ("./data/db:/db", "./data:/source:ro", "backup"),
        ("./data/db:/db:ro", "./data:/source", "backup"),
        ("./data/db:/db", "/home/anna/shop/data:/source:ro", "backup"),
        ("./data:/db", "/home/anna/shop/data:/source:ro", "backup db"),
        ("./data:/db", "./data:/source:ro", ""),
        ("./data-db:/db", "./data:/source:ro", ""),
        ("./data/db:/db:ro", "./data:/source:ro", ""),
        ("./data/db/row:/row", "./data:/source:ro", ""),
        ("/srv/data/db:/db", "/srv/data:/source:ro", ""),
        ("/db", "./data:/source, ./data/db:/source/db", ""),
    ] {
        let text =
            format!("services: {{db: {{image: a, volumes: [{db}]}}, backup: {{image: a, volumes: [{backup}]}}}}");
        let plan = World::of_earlier_release(&text).up(&text).plan;

        let overlaps = plan.warnings.iter().filter(|warning| warning.message.contains("do not share their files"));
        let mut services: Vec<&str> = overlaps.filter_map(|warning| warning.key.split('.').nth(1)).collect();
        services.sort_unstable();
        assert_eq!(services.join(" "), expected, "{db} and {backup}");
    }
}
