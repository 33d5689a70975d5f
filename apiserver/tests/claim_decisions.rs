//! Table-driven tests of the decisions about PVC data: moves, restores, and failover to a standby copy (a replica on a
//! second node). A *spare* is a replaced copy that is retained for a while. An *epoch* is the generation number of a
//! PVC's directory, and a *hold* is the lock that keeps pods off a PVC while that directory changes.
//!
//! A *stopped* workload is scaled to zero while idle (the sleep feature), a *silent* node is unreachable, and a
//! *ledger* records a node's allocated resources.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use minipod_api_types::{ClusterView, SharedObject};
use minipod_apiserver_recovery::placement::shared_node_warning;
use minipod_apiserver_storage::ledger::Ledger;
use minipod_apiserver_volumes::RecordedClaim;
use minipod_apiserver_volumes::decide::{
    agenda::{Action, agenda, has_hanging_disk, has_intact_directory},
    author::author_of,
    content::BackupContent,
    drain,
    fencing::{FencingProof, check_loss, fencing_proof, last_possible_write, why_no_failover},
    group::ClaimGroup,
    host_paths::{check_unshared, to_restore},
    images::wanted_by,
    record::{self, Commit},
    restore::{node_for_undo, replaced_together, saved_copy},
    target::{NodeSearch, check_disk},
};
use minipod_backup::{ClaimCopy, Manifest};
use minipod_clock::Timers;
use minipod_decisions::consumers::{ImageUsage, idle_templates};
use minipod_proto::{
    Kind, Resource,
    data_kinds::{AUTHOR, Exclusion, PlanSpec},
    host_paths::HostPaths,
    manifest, node_loss,
    selector::LabelSelector,
    v1::unwritable_disk::{Content, Failure},
    v1::{
        ContainerImage, Node, Object, ObjectMeta, PersistentVolumeClaim as Claim, PlanDrainRequest, Taint, Time,
        UnwritableDisk,
    },
    volume_data::{self, Hold, LastBackup, Policy, Role, Spare, Standby, StandbyPolicy},
    volume_work::{CopyName, InspectedClaim, Inspection},
};

const AUTOMATIC: StandbyPolicy = StandbyPolicy { max_age_seconds: 10, is_automatic: true, max_loss_seconds: 60 };

#[derive(Default)]
struct World(BTreeMap<(Kind, String), SharedObject>);

impl ClusterView for World {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        self.0.get(&(kind, key.to_owned())).cloned()
    }

    fn select(&self, kind: Kind, _: &str, _: &LabelSelector) -> Vec<SharedObject> {
        self.0.values().filter(|object| object.kind_of() == Some(kind)).cloned().collect()
    }

    fn dependents(&self, _: &str) -> Vec<SharedObject> {
        Vec::new()
    }
}

fn parse(text: &str) -> Object {
    manifest::parse(text).unwrap_or_else(|problems| panic!("{text}: {problems}")).remove(0)
}

fn at(seconds: i64) -> Time {
    Time::from_unix(seconds, 0)
}

fn node(name: &str) -> Node {
    let mut node = Node::default();
    node.meta_mut().name = name.into();
    node.meta_mut().labels.insert("host".into(), name.into());
    node.status_mut().set_condition("Ready", "True", "", "", at(0));
    let status = node.status_mut();
    status.levels.get_or_insert_default();
    status.allocatable =
        [("cpu", "1"), ("memory", "1Gi"), ("pods", "9")].map(|(it, amount)| (it.into(), amount.into())).into();
    node
}

fn silent(name: &str) -> Node {
    let mut node = node(name);
    node.status_mut().set_condition("Ready", "Unknown", "", "", at(1_000));
    node_loss::set_unreachable(&mut node, at(1_000));
    node
}

/// Its disk has failed at second 500.
fn unwritable(mut node: Node, content: Content, failure: Failure) -> Node {
    node.status_mut().warnings.get_or_insert_default().unwritable_disks.push(UnwritableDisk {
        content: content.into(),
        failure: failure.into(),
        path: "/claims/n_data_data".into(),
        since: Some(at(500)),
        ..UnwritableDisk::default()
    });
    node
}

fn claim(name: &str, node: &str) -> Claim {
    let mut claim = Claim::default();
    let meta = claim.meta_mut();
    meta.namespace = "n".into();
    meta.name = name.into();
    meta.uid = name.into();
    claim.bind(node);
    claim.mark_found(&format!("/claims/n_{name}_{name}"));
    claim
}

fn read(claim: &Claim) -> RecordedClaim {
    RecordedClaim::read(claim).expect("a readable record")
}

fn recorded(name: &str, node: &str) -> RecordedClaim {
    read(&claim(name, node))
}

fn with_unreadable_record(mut claim: Claim) -> Claim {
    claim.meta_mut().annotations.insert(volume_data::ANNOTATION.into(), r#"{"epoch":"#.into());
    claim
}

fn with_standby(mut claim: Claim, copied_at: i64) -> Claim {
    claim
        .change_data(|data| {
            data.policy = Some(Policy { move_on_drain: false, standby: Some(AUTOMATIC) });
            data.standby = Some(Standby { node: "b".into(), snapshot: 1, time: at(copied_at).into() });
        })
        .expect("a readable record");
    claim
}

impl World {
    fn put(&mut self, object: impl Into<Object>) -> &mut World {
        let object = object.into();
        self.0.insert((object.kind_of().expect("a kind"), object.key()), SharedObject::from(object));
        self
    }

    fn pod(&mut self, name: &str, claims: &str, spec: &str) -> &mut World {
        let volumes =
            claims.split_whitespace().map(|it| format!("{{name: {it}, persistentVolumeClaim: {{claimName: {it}}}}}"));
        let volumes = volumes.collect::<Vec<_>>().join(", ");
        let meta = format!("{{namespace: n, name: {name}, labels: {{app: {name}}}}}");
        let mut pod =
            parse(&format!("{{apiVersion: v1, kind: Pod, metadata: {meta}, spec: {{volumes: [{volumes}], {spec}}}}}"));
        pod.meta_mut().expect("metadata").uid = name.into();
        self.put(pod)
    }

    fn actions(&self) -> Vec<(Action, i64)> {
        agenda(self, Timers::steady(1_000_000)).into_iter().map(|(job, due_ms)| (job.action, due_ms / 1_000)).collect()
    }
}

#[test]
fn a_group_has_the_claims_of_all_its_pods_on_its_node() {
    let mut world = World::default();
    for (name, node) in [("one", "a"), ("two", "a"), ("three", "a"), ("alone", "a"), ("far", "b")] {
        world.put(claim(name, node));
    }
    world.pod("p", "two three", "").pod("q", "one two far", "").pod("r", "alone", "");
    let group = ClaimGroup::around(&world, &recorded("one", "a"), |_| true);
    assert_eq!((group.names().join(" "), group.pods.len()), ("one three two".to_owned(), 2));
}

#[test]
fn a_target_must_fit_every_pod() {
    let anti = "affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: \
                [{topologyKey: host, labelSelector: {matchLabels: {app: APP}}}]}}";
    let large = "containers: [{name: c, resources: {requests: {memory: 600Mi}}}]";
    for (own, neighbour, refusal) in [
        ("", "", ""),
        ("nodeSelector: {host: a}", "", "nodeSelector"),
        (&*anti.replace("APP", "other"), "", "anti-affinity"),
        ("", &*anti.replace("APP", "p"), "anti-affinity"),
        (large, "", "does not fit"),
    ] {
        let mut world = World::default();
        world.put(node("a")).put(node("b")).put(claim("data", "a"));
        world.pod("p", "data", own).pod("q", "data", own).pod("other", "", &format!("nodeName: b, {neighbour}"));
        let group = ClaimGroup::around(&world, &recorded("data", "a"), |_| true);
        let ledger_of = |name: &str| Ledger::of_node(&node(name)).ok().map(Arc::new);
        let ranking =
            NodeSearch { view: &world, group: &group, ledger_of: &ledger_of, wanted: "", except: "a", preferred: &[] }
                .rank();
        assert_eq!(ranking.nodes.is_empty(), !refusal.is_empty(), "{own} {neighbour}: {ranking:?}");
        assert!(ranking.no_fit_message().contains(refusal), "{ranking:?}");
    }
}

#[test]
fn a_drain_plans_one_node_for_an_app_if_any_fits_it_all() {
    let half = "containers: [{name: c, resources: {requests: {memory: 600Mi}}}]";
    for (web, db, drained, want) in [
        ("", "", "a", "b b"),
        ("", "nodeSelector: {host: c}", "a", "c c"),
        (half, half, "a", "b c"),
        ("", "", "a b", "c c"),
        (half, half, "a c", "b -"),
        ("", "", "a b c", "- -"),
    ] {
        let mut world = World::default();
        world.put(node("a")).put(node("b")).put(node("c")).put(claim("files", "a")).put(claim("rows", "a"));
        world.pod("web", "files", &format!("nodeName: a, {web}")).pod("db", "rows", &format!("nodeName: a, {db}"));
        let request = PlanDrainRequest {
            nodes: drained.split(' ').map(str::to_owned).collect(),
            claims: ["n/files", "n/rows", "n/files", "n/absent"].map(str::to_owned).into(),
        };

        let plan = drain::plan(&world, &|name| Ledger::of_node(&node(name)).ok().map(Arc::new), &request);

        let targets = plan.targets.values().map(|target| if target.refusal.is_empty() { &*target.node } else { "-" });
        assert_eq!(Vec::from_iter(targets).join(" "), want, "{web}, {db}, {drained}: {plan:?}");
    }
}

fn data_object(kind: Kind, name: &str, fields: &str) -> Object {
    let namespace = if kind.namespaced() { "n" } else { "''" };
    let text = format!("{{metadata: {{namespace: {namespace}, name: {name}}}, {fields}}}");
    let mut json = manifest::parse_value(&text).expect("YAML");
    json["apiVersion"] = kind.api_version().into();
    json["kind"] = kind.name().into();
    Object::from_json(kind, json).expect("an object")
}

/// Node b hosts the backup destination `nas`, and would otherwise win by having the fewest PVCs.
fn world_with_backups_on_b() -> World {
    let mut world = World::default();
    world.put(node("b")).put(node("c")).put(claim("other", "c"));
    world.put(data_object(Kind::BackupDestination, "nas", "spec: {directory: {node: b, path: /backups}}"));
    world
}

fn ranked(world: &World, claim: &Claim, preferred: &[&str]) -> String {
    let group = ClaimGroup::of(world, vec![read(claim)]);
    let search = NodeSearch { view: world, group: &group, ledger_of: &|_| None, wanted: "", except: "", preferred };
    search.rank().nodes.join(" ")
}

#[test]
fn the_node_with_the_backups_of_a_claim_comes_last() {
    for (kind, fields, want) in [
        (Kind::VolumeRestore, "spec: {destination: nas, claims: [{name: data}]}", "c b"),
        (Kind::VolumeRestore, "spec: {destination: nas, claims: [{name: other}]}", "b c"),
        (Kind::VolumeRestore, "spec: {destination: nas, claims: [{name: data}]}, status: {phase: Failed}", "b c"),
        (Kind::BackupPlan, "spec: {destination: default, schedule: '@daily'}", "c b"),
        (Kind::BackupPlan, "spec: {destination: offsite, schedule: '@daily'}", "b c"),
        (Kind::BackupPlan, "spec: {destination: nas, schedule: '@daily', claims: [other]}", "b c"),
        (Kind::ClusterBackupPlan, "spec: {destination: nas, schedule: '@daily'}", "c b"),
        (Kind::ClusterBackupPlan, "spec: {destination: nas, schedule: '@daily', exclude: [{claim: data}]}", "b c"),
    ] {
        let mut world = world_with_backups_on_b();
        world.put(data_object(kind, "job", fields));

        assert_eq!(ranked(&world, &claim("data", "a"), &[]), want, "{kind} {fields}");
        assert_eq!(shared_node_warning(&world, &claim("data", "b")).is_some(), want == "c b", "{kind} {fields}");
        assert_eq!(shared_node_warning(&world, &claim("data", "c")), None);
    }
}

#[test]
fn the_node_with_the_backups_stays_preferred_only_for_its_data() {
    let mut lost = claim("data", "b");
    lost.mark_lost();

    for (case, mut claim, volume, want) in [
        ("the former node", claim("data", "a"), "emptyDir: {}", "c b"),
        ("a lost directory", lost, "emptyDir: {}", "c b"),
        ("a restore in place", claim("data", "b"), "emptyDir: {}", "b c"),
        ("a standby copy", with_standby(claim("data", "a"), 0), "emptyDir: {}", "b c"),
        ("a host path", claim("data", "a"), "hostPath: {path: /srv}", "b c"),
    ] {
        let backup = LastBackup { name: "manual".into(), destination: "nas".into(), time: at(0) };
        claim.change_data(|data| data.backup = Some(backup)).expect("a readable record");
        let volumes = format!("[{{name: data, persistentVolumeClaim: {{claimName: data}}}}, {{name: v, {volume}}}]");
        let mut world = world_with_backups_on_b();
        world.put(data_object(Kind::Pod, "p", &format!("spec: {{volumes: {volumes}}}")));

        assert_eq!(ranked(&world, &claim, &["b"]), want, "{case}");
    }
}

#[test]
fn a_partial_copy_counts_as_available_space() {
    let fits = |disk_bytes, free_bytes, present_bytes| {
        let claims = vec![InspectedClaim { bytes: present_bytes, ..InspectedClaim::default() }];
        let copy = CopyName { disk_bytes, ..CopyName::default() };
        check_disk(&[copy], &[1_000], &Inspection { free_bytes, claims, ..Inspection::default() }).is_ok()
    };
    assert!(fits(None, 1_100, 0) && !fits(None, 1_099, 0) && fits(None, 550, 500));
    assert!(!fits(Some(1 << 30), 2 << 30, 0) && fits(Some(1 << 30), 3 << 30, 0));
}

#[test]
fn only_an_agent_a_lease_or_an_administrator_confirms_pod_termination() {
    let group = |claim: Claim, is_leased: bool| {
        let mut world = World::default();
        let mut group = ClaimGroup::of(world.pod("p", "data", "nodeName: a"), vec![read(&claim)]);
        if is_leased {
            node_loss::require_lease(&mut group.pods[0], at(0));
        }
        group
    };
    let leased = group(with_standby(claim("data", "a"), 0), true);
    let unleased = group(with_standby(claim("data", "a"), 0), false);
    let mut remembering = with_standby(claim("data", "a"), 0);
    remembering.change_data(|data| data.no_failover = "pod p runs without a lease".into()).expect("a readable record");
    let deleted_by_force = ClaimGroup::without_pods(vec![read(&remembering)]);

    let manual = ClaimGroup::without_pods(vec![recorded("data", "a")]);
    let without_pods = ClaimGroup { pods: Vec::new(), ..leased.clone() };
    let read_only = |content| Some(unwritable(node("a"), content, Failure::ReadOnly));
    for (node, has_lease_ended, group, want) in [
        (read_only(Content::Volumes), false, &leased, FencingProof::AfterLease),
        (read_only(Content::Volumes), true, &leased, FencingProof::Fenced),
        (read_only(Content::Volumes), true, &unleased, FencingProof::FromAgent),
        (read_only(Content::Volumes), true, &manual, FencingProof::FromAgent),
        (read_only(Content::Volumes), false, &without_pods, FencingProof::FromAgent),
        (read_only(Content::OneVolume), true, &leased, FencingProof::FromAgent),
        (Some(node("a")), true, &leased, FencingProof::FromAgent),
        (Some(silent("a")), false, &leased, FencingProof::AfterLease),
        (Some(silent("a")), true, &leased, FencingProof::Fenced),
        (Some(silent("a")), true, &unleased, FencingProof::Missing),
        (Some(silent("a")), true, &deleted_by_force, FencingProof::Missing),
        (Some(silent("a")), true, &manual, FencingProof::Missing),
        (None, false, &leased, FencingProof::AfterLease),
        (None, true, &unleased, FencingProof::Fenced),
    ] {
        assert_eq!(fencing_proof(node.as_ref(), has_lease_ended, group), want, "{node:?} {has_lease_ended} {group:?}");
    }
}

#[test]
fn the_age_of_a_copy_counts_to_the_last_possible_write() {
    let group = ClaimGroup::without_pods(vec![recorded("data", "a")]);
    for (content, failure, copied_at, is_promoted) in [
        (Content::Volumes, Failure::ReadOnly, 440, true),
        (Content::Volumes, Failure::ReadOnly, 439, false),
        (Content::Volumes, Failure::Stalled, 497, true),
        (Content::OneVolume, Failure::ReadOnly, 497, true),
        (Content::Volumes, Failure::IoError, 497, false),
        (Content::DataDirectory, Failure::ReadOnly, 497, false),
    ] {
        // The machine is turned off 500 s after the failure.
        let node = unwritable(silent("a"), content, failure);
        let copy = Standby { time: at(copied_at).into(), ..Standby::default() };
        let last_write = last_possible_write(&node, &group);

        let checked = check_loss(AUTOMATIC, &copy, Some(&node), last_write, at(9_999), Duration::from_secs(15));
        assert_eq!(checked.is_ok(), is_promoted, "{content:?} {failure:?} {copied_at}");
    }
}

#[test]
fn a_claim_fails_over_from_a_failed_disk_and_is_copied_while_its_own_disk_works() {
    for (content, expected) in [
        (Content::DataDirectory, &[Action::CheckHealth, Action::RenewStandby, Action::FailOver][..]),
        (Content::Volumes, &[Action::CheckHealth, Action::FailOver]),
        (Content::OneVolume, &[Action::CheckHealth, Action::FailOver]),
    ] {
        let mut world = World::default();
        world.put(unwritable(node("a"), content, Failure::ReadOnly)).put(node("b"));
        world.put(with_standby(claim("data", "a"), 990));

        let actions: Vec<Action> = world.actions().into_iter().map(|(action, _)| action).collect();
        assert_eq!(actions, expected, "{content:?}");
    }
}

#[test]
fn only_a_hanging_disk_of_volumes_ends_a_transfer() {
    for (content, failure, hangs) in [
        (Content::Volumes, Failure::Stalled, true),
        (Content::Volumes, Failure::ReadOnly, false),
        (Content::DataDirectory, Failure::Stalled, false),
    ] {
        let mut world = World::default();
        world.put(unwritable(node("a"), content, failure));

        assert_eq!(has_hanging_disk(&world, "a"), hangs, "{content:?} {failure:?}");
    }
}

#[test]
fn a_failed_or_damaged_volume_needs_its_spare_copies() {
    for (source, damage, is_intact) in [
        (node("a"), "", true),
        (node("a"), "a checksum is wrong", false),
        (unwritable(node("a"), Content::OneVolume, Failure::ReadOnly), "", false),
        (unwritable(node("a"), Content::DataDirectory, Failure::ReadOnly), "", true),
    ] {
        let mut claim = claim("data", "a");
        claim.change_data(|data| data.volume_damage = damage.into()).expect("a readable record");
        let mut world = World::default();
        world.put(source.clone());

        assert_eq!(has_intact_directory(&world, &claim, read(&claim).record()), is_intact, "{damage:?} on {source:?}");
    }
}

#[test]
fn the_age_of_a_copy_counts_from_the_last_heartbeat() {
    let is_promoted = |copied_at: i64| {
        let copy = Standby { time: at(copied_at).into(), ..Standby::default() };
        check_loss(AUTOMATIC, &copy, Some(&silent("a")), None, at(9_999), Duration::from_secs(15)).is_ok()
    };
    assert!(is_promoted(925) && !is_promoted(924));
    assert!(is_promoted(1_005) && !is_promoted(1_011) && !is_promoted(99_999), "a clock was ahead");
}

#[test]
fn each_server_finds_a_loss_that_has_no_event_yet() {
    let mut promoted = claim("data", "a");
    promoted
        .change_data(|data| {
            data.policy = Some(Policy::default());
            data.untold_losses.push("writes are missing".into());
        })
        .expect("a readable record");
    assert_eq!(World::default().put(silent("a")).put(promoted).actions(), [(Action::TellLosses, 0)]);
}

#[test]
fn a_former_copy_is_deleted_only_while_the_new_one_is_there() {
    for (former, counted_at) in [(Role::Replaced, Some(3_700)), (Role::SetAside, None)] {
        let mut moved = claim("data", "a");
        let hold = Hold { by: "move".into(), node: "b".into(), epoch: 1, ..Hold::default() };
        moved
            .change_data(|data| {
                record::announce_copy(data, "b", Role::Partial, at(0));
                record::hold(data, &hold, at(0));
            })
            .expect("a readable record");

        let mut world = World::default();
        assert_eq!(
            world.put(node("a")).put(node("b")).put(moved.clone()).actions(),
            [(Action::Tidy, 0)],
            "an orphan's hold"
        );

        record::commit(
            &mut moved,
            &Commit { hold: &hold, path: "/n_data_1.data", former, takes_standby: false, now: at(100) },
        )
        .expect("a readable record");
        let spares: Vec<_> = moved
            .data()
            .expect("a readable record")
            .spares
            .into_iter()
            .map(|it| (it.node, it.epoch, it.role))
            .collect();
        assert_eq!(
            (moved.node(), moved.data().expect("a readable record").hold, spares),
            (Some("b"), None, vec![("a".to_owned(), 0, former)])
        );
        assert_eq!(world.put(moved.clone()).actions(), [(Action::Tidy, 0)], "it is retired at once");

        moved.change_data(|data| data.spares[0].path = "/.former".into()).expect("a readable record");
        assert_eq!(world.put(moved.clone()).actions(), Vec::from_iter(counted_at.map(|at| (Action::Tidy, at))));
        assert_eq!(world.put(silent("b")).actions(), []);

        moved.mark_lost();
        assert_eq!(world.put(node("b")).put(moved).actions(), []);
    }
}

#[test]
fn a_claim_without_a_policy_needs_no_action() {
    let mut cordoned = node("a");
    cordoned.spec_mut().unschedulable = true;
    let mut world = World::default();
    assert_eq!(world.put(cordoned).put(claim("data", "a")).actions(), []);
    assert_eq!(
        world.put(with_standby(claim("data", "a"), 50)).actions(),
        [(Action::CheckHealth, 0), (Action::RenewStandby, 55)]
    );
    assert_eq!(world.put(silent("a")).actions(), [(Action::CheckHealth, 0), (Action::FailOver, 0)]);
}

#[test]
fn a_failed_automatic_move_is_retried_after_a_minute() {
    for (labels, phase, deleted_at) in [
        ("minipod.dev/cause: failover", "Failed", 60),
        ("minipod.dev/cause: drain", "Failed", 60),
        ("minipod.dev/cause: failover", "Succeeded", 86_400),
        ("", "Failed", 86_400),
    ] {
        let finished = parse(&format!(
            "{{apiVersion: minipod.dev/v1, kind: VolumeMove, metadata: {{name: m, labels: {{{labels}}}}}, \
             spec: {{claim: data}}, status: {{phase: {phase}, finishedAt: '1970-01-01T00:00:00Z'}}}}"
        ));
        assert_eq!(World::default().put(finished).actions(), [(Action::Expire, deleted_at)], "{labels} {phase}");
    }
}

const SCALED_DOWN: &str = "{apiVersion: apps/v1, kind: StatefulSet, metadata: {namespace: n, name: db}, \
    spec: {replicas: 0, volumeClaimTemplates: [{metadata: {name: data}}, {metadata: {name: log}}], \
    template: {spec: {containers: [{name: c, image: mariadb}], tolerations: [{key: db, operator: Exists}]}}}}";

#[test]
fn the_claims_of_a_workload_without_pods_move_together() {
    let mut world = World::default();
    world.put(parse(SCALED_DOWN)).put(claim("data-db-0", "a")).put(claim("data-db-1", "a"));
    assert_eq!(ClaimGroup::moving(&world, &recorded("log-db-1", "a")).names(), ["data-db-1", "log-db-1"]);
    assert_eq!(ClaimGroup::moving(world.pod("p", "data-db-1", ""), &recorded("log-db-1", "a")).names(), ["log-db-1"]);
}

/// A stopped StatefulSet with two pods, which have the PVCs `data-db-N` and `log-db-N`.
fn stopped_set(pod_spec: &str) -> Object {
    parse(&format!(
        "{{apiVersion: apps/v1, kind: StatefulSet, metadata: {{namespace: n, name: db, \
           annotations: {{minipod.dev/sleep-after: 1m, minipod.dev/sleep-depth: Stop}}}}, \
         spec: {{replicas: 2, volumeClaimTemplates: [{{metadata: {{name: data}}}}, {{metadata: {{name: log}}}}], \
           template: {{metadata: {{labels: {{app: db}}}}, spec: {{{pod_spec}}}}}}}, \
         status: {{conditions: [{{type: Sleeping, status: 'True', reason: Stopped, \
           lastTransitionTime: '2026-01-01T00:00:00Z'}}]}}}}"
    ))
}

#[test]
fn the_claims_of_a_stopped_workload_stay_together() {
    let mut world = World::default();
    let data = with_standby(claim("data-db-1", "a"), 0);
    world.put(stopped_set("nodeName: a")).put(data.clone()).put(claim("log-db-1", "a")).put(claim("log-db-0", "a"));
    let why = |world: &World| why_no_failover(world, &node("a"), &ClaimGroup::of(world, vec![read(&data)]));
    assert_eq!(why(&world).as_deref(), Some("pod db-1 also has the PVC log-db-1, which does not fail over"));
    assert_eq!(why(world.put(with_standby(claim("log-db-1", "a"), 0))), None);

    world.put(claim("dumps", "a")).pod("reader", "data-db-1 dumps", "nodeName: a");
    let group = ClaimGroup::moving(&world, &recorded("dumps", "a"));
    assert_eq!(group.names(), ["data-db-1", "dumps", "log-db-1"]);
    assert_eq!(Vec::from_iter(group.bound_pods().map(Resource::name)), ["reader"]);
}

#[test]
fn a_stopped_workload_moves_only_to_a_node_on_which_it_can_wake() {
    let apart = "affinity: {podAntiAffinity: {requiredDuringSchedulingIgnoredDuringExecution: \
                 [{topologyKey: host, labelSelector: {matchLabels: {app: db}}}]}}";
    let large = "containers: [{name: c, resources: {requests: {memory: 2Gi}}}]";
    for (pod_spec, want) in [("", "c b"), (apart, "c"), (large, "")] {
        let mut world = World::default();
        world.put(node("b")).put(node("c")).put(stopped_set(pod_spec)).put(claim("data-db-1", "b"));
        let group = ClaimGroup::moving(&world, &recorded("data-db-0", "a"));
        let ledger_of = |name: &str| Ledger::of_node(&node(name)).ok().map(Arc::new);
        let search =
            NodeSearch { view: &world, group: &group, ledger_of: &ledger_of, wanted: "", except: "a", preferred: &[] };
        assert_eq!(search.rank().nodes.join(" "), want, "{pod_spec}");
    }
}

#[test]
fn a_node_needs_a_pod_that_tolerates_it_and_comes_first_with_the_images() {
    let mut world = World::default();
    for (name, taint, image) in [("a", "home", ""), ("b", "", ""), ("c", "db", "docker.io/library/mariadb:latest")] {
        let mut node = node(name);
        let taint = Taint { key: taint.into(), effect: "NoSchedule".into(), ..Taint::default() };
        node.spec_mut().taints.extend(Some(taint).filter(|taint| !taint.key.is_empty()));
        node.status_mut().images.push(ContainerImage { names: vec![image.into()], size_bytes: 1 });
        world.put(node);
    }

    world.put(parse(SCALED_DOWN));
    for (name, want) in [("data-db-x", "a b"), ("data-db-1", "c a b")] {
        let mut group = ClaimGroup::of(&world, vec![recorded(name, "a")]);
        group.pods = idle_templates(&world, &group.stored_claims());
        let search =
            NodeSearch { view: &world, group: &group, ledger_of: &|_| None, wanted: "", except: "", preferred: &[] };
        assert_eq!(search.rank().nodes.join(" "), want, "{name}");
    }
}

#[test]
fn a_node_gets_only_the_registry_credentials_of_the_pods_secrets() {
    let mut world = World::default();
    world.put(parse(
        "{apiVersion: v1, kind: Secret, metadata: {namespace: n, name: s}, data: {.dockercfg: e30=, key: e30=}}",
    ));
    let spec =
        "containers: [{name: c, image: app, imagePullPolicy: Always}], imagePullSecrets: [{name: s}, {name: gone}]";
    world.pod("p", "data", spec).pod("q", "data", spec);

    let wanted = wanted_by(&world, &ClaimGroup::of(&world, vec![recorded("data", "a")]).pods);
    let want = serde_json::json!([{"reference": "app", "policy": "Always", "secrets": [{".dockercfg": "{}"}]}]);
    assert_eq!(serde_json::json!(wanted), want);
}

#[test]
fn pods_templates_and_sidecars_name_images() {
    let mut world = World::default();
    world.put(parse(SCALED_DOWN)).pod("p", "", "initContainers: [{name: c, image: 'init:1@sha256:12'}]");
    world.put(parse(
        "{apiVersion: batch/v1, kind: CronJob, metadata: {name: c}, \
         spec: {jobTemplate: {spec: {template: {spec: {volumes: [{name: v, image: {reference: 'r:5000/model'}}]}}}}}}",
    ));
    world.put(parse(
        "{apiVersion: minipod.dev/v1, kind: ClusterSidecar, metadata: {name: s}, \
         spec: {container: {image: 'me/log:2'}}}",
    ));

    let named = ["docker.io/library/mariadb:latest", "sha256:12", "r:5000/model:latest", "docker.io/me/log:2"];
    let others = ["docker.io/library/mariadb:10", "docker.io/library/init:1", "r:5000/me/log:2"];
    let usage = ImageUsage::of(&world);
    assert_eq!(Vec::from_iter(named.into_iter().chain(others).filter(|image| usage.mentions(image))), named);
}

/// Updates the PVC's record of its copies as a complete "move", "restore" or "undo" does. A "failed undo" stops after
/// locking the PVC.
fn change(claim: &mut Claim, sort: &str, node: &str) {
    let epoch = claim.data().expect("a readable record").last_epoch + 1;
    let hold = Hold { by: format!("{sort} {epoch}"), node: node.into(), epoch, ..Hold::default() };
    let is_undo = sort.ends_with("undo");
    claim
        .change_data(|data| if is_undo { record::lock_for_undo(data, &hold) } else { record::hold(data, &hold, at(0)) })
        .expect("a readable record");
    match sort {
        "failed undo" => return,
        "move" => {}
        _ => record::record_restore(claim, &hold).expect("a readable record"),
    }

    record::commit(
        claim,
        &Commit { hold: &hold, path: "/new", former: Role::Replaced, takes_standby: false, now: at(0) },
    )
    .expect("a readable record");
}

#[test]
fn a_claim_keeps_two_replaced_copies_and_that_for_the_undo_is_one_of_them() {
    let mut claim = claim("data", "a");
    for (sort, node, epochs, undo_on) in [
        ("move", "b", &[0][..], None),
        ("restore", "b", &[0, 1], Some("b")),
        ("move", "a", &[1, 2], Some("b")),
        ("move", "c", &[1, 3], Some("b")),
        ("failed undo", "b", &[3, 1, 5], Some("b")),
        ("undo", "b", &[3, 4], Some("c")),
        ("restore", "b", &[4, 6], Some("b")),
        ("restore", "b", &[4, 7], Some("b")),
        ("move", "a", &[4, 7], Some("b")),
    ] {
        change(&mut claim, sort, node);
        claim.change_data(|data| data.spares.retain(|spare| spare.until != Some(at(0)))).expect("a readable record");
        let spares = claim.data().expect("a readable record").spares;
        assert_eq!(Vec::from_iter(spares.iter().map(|spare| spare.epoch)), epochs, "{sort} to {node}");
        assert!(spares.iter().all(|spare| spare.role == Role::Replaced && spare.until == Some(at(86_400))));
        assert_eq!(node_for_undo(&[read(&claim)]).ok().as_deref(), undo_on, "{sort} to {node}");
    }
}

#[test]
fn no_limit_deletes_a_copy_that_may_be_the_last_or_is_of_unknown_origin() {
    use Role::{Partial, Replaced, SetAside, Standby, Unused};
    let mut data = claim("data", "a").data().expect("a readable record");
    let roles = [Replaced, Replaced, Replaced, SetAside, Unused, Standby, Partial];
    data.spares.extend((1..).zip(roles).map(|(epoch, role)| Spare {
        node: "b".into(),
        epoch,
        role,
        ..Spare::default()
    }));
    assert_eq!(record::surplus_of_replaced(&data), []);

    data.spares.iter_mut().for_each(|spare| spare.by_restore = Some(false));
    for (target, is_whole, want) in [("b", true, &[1, 5, 6][..]), ("c", true, &[1, 5, 6, 7]), ("c", false, &[7])] {
        let surplus = record::surplus(&data, Some(target), is_whole);
        assert_eq!(Vec::from_iter(surplus.iter().map(|spare| spare.epoch)), want, "{target} {is_whole}");
    }
}

#[test]
fn a_copy_whose_time_lies_far_ahead_gets_a_new_one() {
    let mut moved = claim("data", "a");
    moved
        .change_data(|data| record::announce_copy(data, "b", Role::Partial, at(400 * 86_400)))
        .expect("a readable record");
    assert_eq!(World::default().put(node("a")).put(node("b")).put(moved).actions(), [(Action::Tidy, 3_600)]);
}

#[test]
fn a_spare_copy_stays_for_a_day_of_running_time() {
    const HOUR_MS: i64 = 3_600_000;
    // The clock jumps after every 8 hours. A jump of 16 hours is a night in which the cluster is off.
    for jump_hours in [0, 16, 24, -24, 20_000, -20_000] {
        let mut data = claim("data", "a").data().expect("a readable record");
        let mut timers = Timers::steady(500_000 * HOUR_MS);
        record::announce_copy(&mut data, "b", Role::Partial, Time::from_unix_ms(timers.now_ms));
        for hour in 0..24 {
            timers = timers.after(0, timers.now_ms + if hour % 8 == 0 { jump_hours * HOUR_MS } else { 0 });
            record::count_down(&mut data, timers);
            assert!(!record::is_expired(&data.spares[0]), "{jump_hours}: after {hour} hours");
            timers = timers.after(HOUR_MS, timers.now_ms + HOUR_MS);
            record::count_down(&mut data, timers);
        }
        assert!(record::is_expired(&data.spares[0]), "{jump_hours}: {data:?}");
    }
}

#[test]
fn an_undo_takes_all_claims_of_the_restore_or_none() {
    let [mut db, mut log, other] = ["db", "log", "other"].map(|name| claim(name, "a"));
    change(&mut db, "restore", "a");
    change(&mut log, "restore", "a");
    let mut world = World::default();
    world.put(db.clone()).put(log.clone()).put(other.clone());
    let together = replaced_together(&world, vec![read(&db)]).expect("readable records");
    assert_eq!(Vec::from_iter(together.iter().map(|claim| claim.name())), ["db", "log"]);

    world.put(with_unreadable_record(claim("far", "b")));
    assert_eq!(replaced_together(&world, vec![read(&db)]), Ok(together));
    world.put(with_unreadable_record(other));
    assert!(replaced_together(&world, vec![read(&db)]).is_err(), "it may be of the same restore");

    log.change_data(|data| data.spares.clear()).expect("a readable record");
    let error = node_for_undo(&[read(&db), read(&log)]).expect_err("discarded");
    assert!(error.message().contains("PVC log no longer has"));
}

#[test]
fn a_restore_refuses_only_known_corruption_or_insufficient_space() {
    let backups = [
        ("old", None, None),
        ("overfull", Some(200), None),
        ("large", Some(201), None),
        ("torn", Some(4), Some("cut")),
    ];
    let all = backups.map(|(name, disk_bytes, damage)| {
        let damage = damage.map(str::to_owned);
        let copy = ClaimCopy { name: "vm".into(), bytes: 900, disk_bytes, damage, ..ClaimCopy::default() };
        Manifest { name: name.into(), claims: vec![copy], ..Manifest::default() }
    });

    let into = CopyName { name: "vm".into(), uid: "new".into(), disk_bytes: Some(100), ..CopyName::default() };
    let [old, overfull, large, torn] = all.each_ref().map(|backup| saved_copy(&all, backup, "vm", &into));
    assert!(old.is_ok() && overfull.is_ok() && large.expect_err("too large").message().contains("too small"));
    assert!(torn.expect_err("damaged").message().ends_with("cut; its newest good backup is large"));
    assert!(saved_copy(&all, &all[1], "vm", &CopyName { name: "other".into(), ..into }).is_err());
}

#[test]
fn a_deleted_or_recreated_service_account_is_not_a_valid_author() {
    let mut account = parse("{apiVersion: v1, kind: ServiceAccount, metadata: {namespace: shop, name: ci}}");
    account.meta_mut().expect("metadata").uid = "second".into();
    let mut world = World::default();
    world.put(account);
    for (name, uid, is_author) in [
        ("system:serviceaccount:shop:ci", "second", true),
        ("system:serviceaccount:shop:ci", "first", false),
        // Not every authenticator knows a uid.
        ("system:serviceaccount:shop:ci", "", true),
        ("system:serviceaccount:bank:ci", "", false),
        ("alice", "", true),
    ] {
        let author = serde_json::json!({"name": name, "uid": uid}).to_string();
        let meta = ObjectMeta { annotations: [(AUTHOR.to_owned(), author)].into(), ..ObjectMeta::default() };
        assert_eq!(author_of(&world, &meta).is_ok(), is_author, "{name} {uid}");
    }
}

#[test]
fn a_namespace_keeps_only_its_newest_finished_requests() {
    let mut world = World::default();
    for second in 0..502 {
        let namespace = if second == 0 { "calm" } else { "busy" };
        let json = serde_json::json!({
            "kind": "VolumeRestore",
            "metadata": {"namespace": namespace, "name": format!("at-{second}")},
            "status": {"phase": "Failed", "finishedAt": at(100 + second)},
        });
        world.put(Object::from_json(Kind::VolumeRestore, json).expect("an object"));
    }

    let due = agenda(&world, Timers::steady(1_000_000)).into_iter().filter(|(_, due_ms)| *due_ms <= 1_000_000);
    assert_eq!(Vec::from_iter(due.map(|(job, _)| (job.action, job.key))), [(Action::Expire, "busy/at-1".to_owned())]);
}

#[test]
fn an_idle_volume_is_only_checked_while_both_agents_can_confirm_it() {
    let mut idle = with_standby(claim("data", "a"), 50);
    idle.change_data(|data| data.standby_idle = true).expect("a readable record");
    let mut lost = idle.clone();
    lost.mark_lost();
    let mut deleted = idle.clone();
    deleted.meta_mut().deletion_timestamp = Some(at(900));

    let cases: [(&str, Object, &[Action]); 6] = [
        ("idle", idle.clone().into(), &[Action::CheckIdle, Action::CheckHealth]),
        ("an unreachable standby", silent("b").into(), &[Action::EndIdle, Action::CheckHealth]),
        ("an unreachable source", silent("a").into(), &[Action::EndIdle, Action::CheckHealth, Action::FailOver]),
        ("lost", lost.into(), &[Action::EndIdle, Action::CheckHealth, Action::FailOver]),
        ("deleted", deleted.into(), &[Action::EndIdle]),
        ("dated by a wrong clock", with_standby(idle.clone(), 5_000).into(), &[Action::EndIdle, Action::CheckHealth]),
    ];
    for (case, changed, expected) in cases {
        let mut world = World::default();
        world.put(node("a")).put(node("b")).put(idle.clone()).put(changed);

        let actions: Vec<Action> = world.actions().into_iter().map(|(action, _)| action).collect();
        assert_eq!(actions, expected, "{case}");
    }
}

fn paths(entries: &str) -> HostPaths {
    HostPaths { root: "/srv".into(), entries: entries.split_whitespace().map(str::to_owned).collect() }
}

fn standing_for(name: &str, entries: &str) -> Claim {
    let mut claim = claim(name, "a");
    claim.change_data(|data| data.host_paths = Some(paths(entries))).expect("a readable record");
    claim
}

#[test]
fn written_data_that_is_neither_saved_nor_excluded_is_missing() {
    let paths = ["/srv/data/db", "/srv/data2", "/mnt/media", "/etc/localtime", "/var/run/docker.sock", "/mnt/films"];
    let mut sources = paths.map(|path| format!("hostPath: {{path: {path}}}")).to_vec();
    sources.push("nfs: {server: nas, path: /export}".to_owned());

    let volumes =
        Vec::from_iter(sources.iter().enumerate().map(|(index, source)| format!("{{name: v{index}, {source}}}")));
    let mount = |index: usize| format!("{{name: v{index}, mountPath: /{index}, readOnly: {}}}", index == 5);
    let deployment = format!(
        "{{apiVersion: apps/v1, kind: Deployment, metadata: {{namespace: n, name: web}}, spec: {{replicas: 0, \
         template: {{spec: {{containers: [{{name: c, volumeMounts: [{}]}}], \
         volumes: [{}, {{name: pin, persistentVolumeClaim: {{claimName: paths}}}}]}}}}}}}}",
        Vec::from_iter((0..sources.len()).map(mount)).join(", "),
        volumes.join(", ")
    );
    let mut world = World::default();
    world.put(standing_for("paths", "data")).put(claim("other", "a")).put(parse(&deployment));

    let excluding = ["/mnt/media", "/export"].map(|path| Exclusion { path: path.into(), ..Exclusion::default() });
    for (spec, missing) in [
        (PlanSpec::default(), &["NFS share /export", "host path /mnt/media", "host path /srv/data2"][..]),
        (PlanSpec { exclude: excluding.into(), ..PlanSpec::default() }, &["host path /srv/data2"]),
        (PlanSpec { claims: vec!["other".into()], ..PlanSpec::default() }, &[]),
    ] {
        let content = BackupContent::of(&world, &spec, "n");
        assert_eq!(Vec::from_iter(content.absent.keys()), missing);
        assert_eq!(content.unsupported.len(), missing.len());

        let note = "read-only host paths of namespace n are not saved: /mnt/films";
        assert_eq!(content.notes, Vec::from_iter(spec.claims.is_empty().then_some(note)));
    }
}

#[test]
fn a_restore_replaces_only_paths_that_both_the_claim_and_the_backup_have() {
    let copy = |entries: &str| ClaimCopy {
        name: "paths".into(),
        host_root: "/srv".into(),
        host_entries: paths(entries).entries,
        ..ClaimCopy::default()
    };

    for (present, saved, replaced) in [
        ("data config", "data", Some("data")),
        ("data", "config data", Some("data")),
        ("data", "data/db", Some("data/db")),
        ("data/db", ".", Some("data/db")),
        (".", "config data", Some("config data")),
        ("data", "data2", None),
    ] {
        let found = to_restore(&read(&standing_for("paths", present)), &copy(saved), true);
        assert_eq!(found.ok(), replaced.map(|entries| Some(paths(entries))), "{present} from {saved}");
    }

    assert_eq!(to_restore(&recorded("plain", "a"), &copy("data"), false), Ok(None));
    assert!(to_restore(&read(&standing_for("paths", "data")), &copy("data"), false).is_err(), "another namespace");
    assert!(to_restore(&read(&standing_for("renamed", "data")), &copy("data"), true).is_err(), "another name");
}

#[test]
fn host_paths_pin_their_group_and_are_not_restored_under_other_pods() {
    let own = standing_for("paths", "data");
    let mut world = World::default();
    world.put(node("a")).put(node("b")).put(own.clone()).put(with_standby(claim("db", "a"), 0));
    world.put(standing_for("shared", "data/photos")).pod("web", "paths db", "nodeName: a");

    let group = ClaimGroup::moving(&world, &recorded("db", "a"));
    assert!(group.anchor().is_some_and(|anchor| !anchor.allows("b") && anchor.explanation().contains("/srv/data")));
    assert!(group.host_path_blocker("b").is_some());
    assert_eq!(check_unshared(&world, &group, &paths("data"), "a"), Ok(()));

    world.pod("viewer", "shared", "nodeName: a");
    assert!(check_unshared(&world, &group, &paths("data"), "a").is_err());
    assert_eq!(check_unshared(&world, &group, &paths("data"), "b"), Ok(()));

    world.put(with_unreadable_record(standing_for("shared", "data/photos")));
    let error = check_unshared(&world, &group, &paths("data"), "a").expect_err("its paths are unknown");
    assert!(error.message().contains("unreadable"), "{error:?}");
}

#[test]
fn an_unreadable_record_stops_what_must_include_its_claim_and_nothing_else() {
    let [db, log, alone] = ["db", "log", "alone"].map(|name| with_standby(claim(name, "a"), 50));
    let mut world = World::default();
    world.put(node("a")).put(node("b")).put(db.clone()).put(alone.clone()).put(with_unreadable_record(log));
    world.pod("p", "db log", "").pod("q", "alone", "");

    let jobs = agenda(&world, Timers::steady(1_000_000));
    let renewed = jobs.iter().filter(|(job, _)| job.action == Action::RenewStandby);
    assert_eq!(Vec::from_iter(renewed.map(|(job, _)| job.key.as_str())), ["n/alone", "n/db"]);
    assert!(jobs.iter().all(|(job, _)| job.key != "n/log"), "{jobs:?}");

    // Moving or promoting only `db` would leave the pod with volumes on two nodes.
    let group = ClaimGroup::moving(&world, &read(&db));
    assert!(why_no_failover(&world, &node("a"), &group).is_some());
    assert_eq!(group.complete().expect_err("a PVC of its pod is unreadable").object, "n/log");
    assert!(ClaimGroup::moving(&world, &read(&alone)).complete().is_ok());

    let content = BackupContent::of(&world, &PlanSpec::default(), "n");
    assert_eq!(Vec::from_iter(content.groups.iter().flat_map(ClaimGroup::names)), ["alone", "db"]);
    assert_eq!(Vec::from_iter(content.absent.keys()), ["log"]);
}

#[test]
fn no_switch_overwrites_an_unreadable_record() {
    let damaged = with_unreadable_record(claim("data", "a"));
    let hold = Hold { node: "b".into(), epoch: 1, ..Hold::default() };
    let commit = Commit { hold: &hold, path: "/new", former: Role::Replaced, takes_standby: false, now: at(0) };

    let mut next = damaged.clone();
    assert!(record::record_restore(&mut next, &hold).is_err() && record::commit(&mut next, &commit).is_err());
    assert_eq!(next, damaged);
}
