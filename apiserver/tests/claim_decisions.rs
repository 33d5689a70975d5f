//! Table tests of the decisions about claims' data.

use std::{collections::BTreeMap, sync::Arc, time::Duration};

use minipod_apiserver_claim_data::decide::{
    agenda::{Action, agenda},
    group::Group,
    proof::{Proof, check_loss, proof},
    record::{self, Commit},
    retention,
    target::{Search, check_disk},
};
use minipod_apiserver_storage::ledger::Ledger;
use minipod_backup::{ClaimCopy, Manifest};
use minipod_controllers::{SharedObject, View};
use minipod_proto::{
    Kind, Resource,
    claim_data::{Hold, Policy, Role, Standby, StandbyPolicy},
    claim_work::{CopyName, InspectedClaim, Inspection},
    features, manifest, node_loss,
    selector::LabelSelector,
    v1::{Node, Object, PersistentVolumeClaim as Claim, Time},
};

const AUTOMATIC: StandbyPolicy = StandbyPolicy { max_age_seconds: 10, is_automatic: true, max_loss_seconds: 60 };

struct Stored(Object);

impl AsRef<Object> for Stored {
    fn as_ref(&self) -> &Object {
        &self.0
    }
}

#[derive(Default)]
struct World(BTreeMap<(Kind, String), SharedObject>);

impl View for World {
    fn get(&self, kind: Kind, key: &str) -> Option<SharedObject> {
        self.0.get(&(kind, key.to_owned())).cloned()
    }

    fn select(&self, kind: Kind, _: &str, _: &LabelSelector) -> Vec<SharedObject> {
        self.0.values().filter(|object| object.kind_of() == Some(kind)).cloned().collect()
    }

    fn dependents(&self, _: &str) -> Vec<SharedObject> {
        Vec::new()
    }

    fn obeys_owners(&self, _: &str) -> bool {
        true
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
    status.declared_features = vec![features::CLAIM_WORK.into(), node_loss::DEADLINES.into()];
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

fn with_standby(mut claim: Claim, copied_at: i64) -> Claim {
    claim.change_data(|data| {
        data.policy = Some(Policy { move_on_drain: false, standby: Some(AUTOMATIC) });
        data.standby = Some(Standby { node: "b".into(), snapshot: 1, time: at(copied_at).into() });
    });
    claim
}

impl World {
    fn put(&mut self, object: impl Into<Object>) -> &mut World {
        let object = object.into();
        self.0.insert((object.kind_of().expect("a kind"), object.key()), SharedObject(Arc::new(Stored(object))));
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
        agenda(self).into_iter().map(|(job, due_ms)| (job.action, due_ms / 1_000)).collect()
    }
}

#[test]
fn a_group_has_the_claims_of_all_its_pods_on_its_node() {
    let mut world = World::default();
    for (name, node) in [("one", "a"), ("two", "a"), ("three", "a"), ("alone", "a"), ("far", "b")] {
        world.put(claim(name, node));
    }
    world.pod("p", "two three", "").pod("q", "one two far", "").pod("r", "alone", "");
    let group = Group::around(&world, &claim("one", "a"), |_| true);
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
        let group = Group::around(&world, &claim("data", "a"), |_| true);
        let ledger_of = |name: &str| Ledger::of_node(&node(name)).ok().map(Arc::new);
        let ranking =
            Search { view: &world, group: &group, ledger_of: &ledger_of, wanted: "", except: "a", preferred: &[] }
                .rank();
        assert_eq!(ranking.nodes.is_empty(), !refusal.is_empty(), "{own} {neighbour}: {ranking:?}");
        assert!(ranking.why_none().contains(refusal), "{ranking:?}");
    }
}

#[test]
fn a_partial_copy_counts_as_room() {
    let fits = |disk_bytes, free_bytes, present_bytes| {
        let claims = vec![InspectedClaim { bytes: present_bytes, ..InspectedClaim::default() }];
        let copy = CopyName { disk_bytes, ..CopyName::default() };
        check_disk(&[copy], &[1_000], &Inspection { free_bytes, claims, why_no_disks: None }).is_ok()
    };
    assert!(fits(None, 1_100, 0) && !fits(None, 1_099, 0) && fits(None, 550, 500));
    assert!(!fits(Some(1 << 30), 2 << 30, 0) && fits(Some(1 << 30), 3 << 30, 0));
}

#[test]
fn only_an_agent_a_lease_or_an_administrator_proves_the_end_of_pods() {
    let group = |claim: Claim, is_leased: bool| {
        let mut world = World::default();
        let mut group = Group::of(world.pod("p", "data", "nodeName: a"), vec![claim]);
        if is_leased {
            node_loss::require_lease(&mut group.pods[0], at(0));
        }
        group
    };
    let leased = group(with_standby(claim("data", "a"), 0), true);
    let unleased = group(with_standby(claim("data", "a"), 0), false);
    let mut deleted_by_force = Group { pods: Vec::new(), ..unleased.clone() };
    deleted_by_force.claims[0].change_data(|data| data.no_failover = "pod p runs without a lease".into());
    let manual = Group { pods: Vec::new(), claims: vec![claim("data", "a")] };
    for (node, has_lease_ended, group, want) in [
        (Some(node("a")), true, &leased, Proof::FromAgent),
        (Some(silent("a")), false, &leased, Proof::AfterLease),
        (Some(silent("a")), true, &leased, Proof::Ended),
        (Some(silent("a")), true, &unleased, Proof::Missing),
        (Some(silent("a")), true, &deleted_by_force, Proof::Missing),
        (Some(silent("a")), true, &manual, Proof::Missing),
        (None, false, &leased, Proof::AfterLease),
        (None, true, &unleased, Proof::Ended),
    ] {
        assert_eq!(proof(node.as_ref(), has_lease_ended, group), want, "{node:?} {has_lease_ended} {group:?}");
    }
}

#[test]
fn the_age_of_a_copy_counts_from_the_last_heartbeat() {
    let is_promoted = |copied_at: i64| {
        let copy = Standby { time: at(copied_at).into(), ..Standby::default() };
        check_loss(AUTOMATIC, &copy, Some(&silent("a")), at(9_999), Duration::from_secs(15)).is_ok()
    };
    assert!(is_promoted(925) && !is_promoted(924));
}

#[test]
fn each_server_finds_a_loss_that_has_no_event_yet() {
    let mut promoted = claim("data", "a");
    promoted.change_data(|data| {
        data.policy = Some(Policy::default());
        data.untold_losses.push("writes are missing".into());
    });
    assert_eq!(World::default().put(silent("a")).put(promoted).actions(), [(Action::TellLosses, 0)]);
}

#[test]
fn a_former_copy_is_deleted_only_while_the_new_one_is_there() {
    for (former, deleted_at) in [(Role::Replaced, Some(86_500)), (Role::SetAside, None)] {
        let mut moved = claim("data", "a");
        let hold = Hold { by: "move".into(), node: "b".into(), epoch: 1, ..Hold::default() };
        moved.change_data(|data| {
            record::announce_copy(data, "b", Role::Partial, at(0));
            record::hold(data, &hold, at(0));
        });
        let mut world = World::default();
        assert_eq!(
            world.put(node("a")).put(node("b")).put(moved.clone()).actions(),
            [(Action::Tidy, 0)],
            "an orphan's hold"
        );
        record::commit(
            &mut moved,
            &Commit { hold: &hold, path: "/n_data_1.data", former, takes_standby: false, now: at(100) },
        );
        let spares: Vec<_> = moved.data().spares.into_iter().map(|it| (it.node, it.epoch, it.role)).collect();
        assert_eq!((moved.node(), moved.data().hold, spares), (Some("b"), None, vec![("a".to_owned(), 0, former)]));
        assert_eq!(world.put(moved.clone()).actions(), [(Action::Tidy, 0)], "it is retired at once");
        moved.change_data(|data| data.spares[0].path = "/.former".into());
        assert_eq!(world.put(moved.clone()).actions(), Vec::from_iter(deleted_at.map(|at| (Action::Tidy, at))));
        assert_eq!(world.put(silent("b")).actions(), []);
        moved.mark_lost();
        assert_eq!(world.put(node("b")).put(moved).actions(), []);
    }
}

#[test]
fn claims_of_earlier_releases_call_for_nothing() {
    let mut cordoned = node("a");
    cordoned.spec_mut().unschedulable = true;
    let mut world = World::default();
    assert_eq!(world.put(cordoned).put(claim("data", "a")).actions(), []);
    assert_eq!(world.put(with_standby(claim("data", "a"), 50)).actions(), [(Action::RenewStandby, 55)]);
    assert_eq!(world.put(silent("a")).actions(), [(Action::FailOver, 0)]);
}

#[test]
fn a_failed_move_of_the_cluster_makes_way_for_the_next_after_a_minute() {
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

#[test]
fn a_schedule_keeps_its_newest_whole_backups_and_the_last_of_each_claim() {
    let backup = |(name, plan, claim, is_partial): (&str, &str, &str, bool)| Manifest {
        name: name.into(),
        plan: format!("ClusterBackupPlan/{plan}/uid"),
        claims: vec![ClaimCopy { name: claim.into(), ..ClaimCopy::default() }],
        is_partial,
        ..Manifest::default()
    };
    let all = [
        ("1", "night", "lost", false),
        ("2", "other", "db", false),
        ("3", "night", "db", false),
        ("4", "night", "db", true),
        ("5", "night", "db", false),
        ("6", "night", "db", true),
    ];
    let all = all.map(backup);
    let expired: Vec<&str> =
        retention::expired(&all, "ClusterBackupPlan/night", 2).iter().map(|it| &*it.name).collect();
    assert_eq!(expired, ["4", "1"]);
    assert_eq!(Vec::from_iter(retention::last_of_claims(&all, &["lost".into(), "db".into()])), ["1", "6"]);
}
