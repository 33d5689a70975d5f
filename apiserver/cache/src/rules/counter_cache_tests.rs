//! Tests the cached counters behind the affinity and topology spread checks. A counter holds the number of pods that
//! match a selector (`Who`) in each topology domain, such as a zone.

use minipod_proto::{
    Kind as ObjectKind,
    rules::Inclusion,
    selector::LabelSelector,
    v1::{Affinity, LabelSelector as Message, Node, Object, PodAffinityTerm, PodAntiAffinity, Taint, Time},
};
use std::collections::BTreeMap;

use super::*;
use crate::test_rng::TestRng;

fn entry(kind: ObjectKind, object: Object) -> Arc<CachedObject> {
    let key = if kind == ObjectKind::Node { object.meta().name.clone() } else { object.key() };
    Arc::new(CachedObject::decode(kind, &key, &object.encode_inner(), 1).expect("it decodes"))
}

fn pod(test_rng: &mut TestRng, name: &str) -> Arc<CachedObject> {
    let mut pod = Pod::default();
    let meta = pod.meta_mut();
    (meta.name, meta.namespace) = (name.into(), format!("ns{}", test_rng.roll(2)));

    // Each pod gets a new uid, because the rules of an existing pod never change.
    meta.uid = test_rng.roll(u64::MAX).to_string();
    meta.labels.insert("app".into(), format!("a{}", test_rng.roll(2)));
    if test_rng.one_in(4) {
        meta.deletion_timestamp = Some(Time::from_unix(1, 0));
    }
    if test_rng.roll(3) > 0 {
        // There is no node n4.
        pod.spec_mut().node_name = format!("n{}", test_rng.roll(5));
    }
    if test_rng.one_in(4) {
        pod.status_mut().phase = "Succeeded".into();
    }

    if test_rng.one_in(2) {
        let match_labels = [("app".to_owned(), format!("a{}", test_rng.roll(2)))].into();
        let term = PodAffinityTerm {
            topology_key: "zone".into(),
            label_selector: Some(Message { match_labels, ..Message::default() }),
            ..PodAffinityTerm::default()
        };

        // The same term twice must count as one.
        let required_during_scheduling_ignored_during_execution = vec![term.clone(), term];
        pod.spec_mut().affinity = Some(Box::new(Affinity {
            pod_anti_affinity: Some(PodAntiAffinity {
                required_during_scheduling_ignored_during_execution,
                ..PodAntiAffinity::default()
            }),
            ..Affinity::default()
        }));
    }

    entry(ObjectKind::Pod, pod.into())
}

fn node(test_rng: &mut TestRng, name: &str) -> Arc<CachedObject> {
    let mut node = Node::default();
    node.meta_mut().name = name.into();
    if !test_rng.one_in(4) {
        node.meta_mut().labels.insert("zone".into(), format!("z{}", test_rng.roll(3)));
    }
    if test_rng.one_in(3) {
        node.spec_mut().taints = vec![Taint { key: "t".into(), effect: "NoSchedule".into(), ..Taint::default() }];
    }
    entry(ObjectKind::Node, node.into())
}

fn who(app: &str, team: Option<&str>) -> Who {
    Who {
        namespaces: ["ns0".to_owned()].into(),
        namespace_selector: team.map(|team| LabelSelector::parse(team).expect("good")),
        labels: Some(LabelSelector::parse(app).expect("good")),
    }
}

/// Objects by name, and the changes of the last step.
#[derive(Default)]
struct FakeCache {
    objects: BTreeMap<String, Arc<CachedObject>>,
    changes: Vec<PodChange>,
}

impl FakeCache {
    fn step(&mut self, test_rng: &mut TestRng, names: u64, make: fn(&mut TestRng, &str) -> Arc<CachedObject>) {
        self.changes.clear();
        for _ in 0..test_rng.roll(4) {
            let name = format!("n{}", test_rng.roll(names));
            let after = (test_rng.roll(4) > 0).then(|| make(test_rng, &name));
            let before = match &after {
                Some(after) => self.objects.insert(name, Arc::clone(after)),
                None => self.objects.remove(&name),
            };
            self.changes.push((before, after));
        }
    }

    /// Returns the last step's changes if the caller is exactly one step behind, and all objects otherwise.
    fn changes_since(&self, since: i64, now: i64) -> ChangesSince {
        if since == now - 1 {
            return ChangesSince::Changes(self.changes.clone(), now);
        }
        ChangesSince::All(self.objects.values().cloned().collect(), now)
    }
}

const NODES: [&str; 5] = ["n0", "n1", "n2", "n3", "n4"];

/// The counts for all nodes.
fn all_counts(query: &mut CounterQuery, counted: &CountedPods) -> (Vec<Option<i64>>, i64, (usize, i64)) {
    let counts = query.counts(counted, "zone");
    ((0..NODES.len()).map(|node| counts.of(node)).collect(), counts.total(), counts.domains())
}

/// After random changes to pods, nodes and namespaces, incrementally updated counters must agree with fresh ones.
#[test]
fn incremental_counters_match_a_full_recount() {
    let mut told = 0;
    let mut zones = 0;
    for seed in 1..=100 {
        let mut test_rng = TestRng(u64::wrapping_mul(seed, 0x9e37_79b9_7f4a_7c15));
        let untainted = Inclusion {
            selected: None,
            tolerating: Some(minipod_proto::rules::Placement::new(minipod_proto::v1::PodSpec::default())),
            keys: vec!["zone".into()],
        };

        let everywhere = Inclusion { selected: None, tolerating: None, keys: vec![] };
        let asked = [
            CountedPods::Matching(vec![who("app=a0", None)]),
            CountedPods::Matching(vec![who("app", Some("team=x")), who("app!=a1", Some("team"))]),
            CountedPods::Spread(who("app=a1", None), Box::new(untainted)),
            CountedPods::Spread(who("", Some("team=x")), Box::new(everywhere)),
            CountedPods::WithAntiAffinity(who("app=a0", None)),
            CountedPods::WithAntiAffinity(Who { namespaces: ["ns1".to_owned()].into(), ..who("app=a1", None) }),
        ];

        let mut kept = CounterCache::default();
        let mut pods = FakeCache::default();
        let mut nodes = FakeCache::default();
        let mut teams = [false, true];
        let mut relabelled = 0;

        for now in 1..60 {
            pods.step(&mut test_rng, 8, pod);
            nodes.step(&mut test_rng, 4, node);
            if test_rng.one_in(8) {
                teams[test_rng.roll(2) as usize] ^= true;
                relabelled = now;
            }

            let labels_of = |namespace: &str| {
                let team = if namespace == "ns0" { teams[0] } else { teams[1] };
                Labels::from([("team".to_owned(), if team { "x" } else { "y" }.to_owned())])
            };

            let of_pods = |since| pods.changes_since(since, now);
            let of_nodes = |since| nodes.changes_since(since, now);
            let cluster_view =
                || ClusterView { labels_of: &labels_of, namespaces_at: relabelled, pods: &of_pods, nodes: &of_nodes };
            let mut fresh = CounterCache::default();
            let mut want = fresh.query(&NODES, cluster_view());
            let mut found = kept.query(&NODES, cluster_view());
            let held = |query: &CounterQuery| query.anti_affinity_terms().cloned().collect::<BTreeSet<Term>>();
            assert_eq!(held(&found), held(&want), "seed {seed}, step {now}");

            for counted in &asked {
                // Sometimes skip a counter. It then misses changes, and must count all pods again.
                if test_rng.one_in(5) {
                    continue;
                }
                let want = all_counts(&mut want, counted);
                let found = all_counts(&mut found, counted);
                assert_eq!(found, want, "seed {seed}, step {now}, {counted:?}");
                told += want.1;
                zones = zones.max(want.2.0);
            }
        }
    }

    assert!(told > 1_000 && zones == 3, "{told} pods in up to {zones} zones prove little");
}

fn quiet(counter_cache: &mut CounterCache, counted: &CountedPods, nodes: &dyn Fn(i64) -> ChangesSince) {
    let cluster_view = ClusterView {
        labels_of: &|_| Labels::new(),
        namespaces_at: 0,
        pods: &|_| ChangesSince::Changes(Vec::new(), 1),
        nodes,
    };
    counter_cache.query(&["n0"], cluster_view).counts(counted, "zone");
}

#[test]
fn unused_counters_are_evicted() {
    let mut counter_cache = CounterCache::default();
    let kind = |n: usize| CountedPods::Matching(vec![who(&format!("a={n}"), None)]);
    for n in 0..COUNTERS_LIMIT + 10 {
        quiet(&mut counter_cache, &kind(n), &|_| ChangesSince::Changes(Vec::new(), 1));
        quiet(&mut counter_cache, &kind(0), &|_| ChangesSince::Changes(Vec::new(), 1));
    }
    let has = |n: usize| counter_cache.counters.contains_key(&(kind(n), "zone".to_owned()));
    assert_eq!(counter_cache.counters.len(), COUNTERS_LIMIT);
    assert!(has(0) && !has(1));
}

#[test]
fn nodes_that_come_and_go_leave_nothing_behind() {
    let mut counter_cache = CounterCache::default();
    let mut test_rng = TestRng(1);
    let counted = CountedPods::Matching(vec![who("app", None)]);
    let mut most = 0;
    for n in 0..100 {
        let born: Vec<_> = (0..1_000).map(|i| node(&mut test_rng, &format!("n{}", n * 1_000 + i))).collect();
        let come = born.iter().map(|node| (None, Some(Arc::clone(node))));
        let gone = born.iter().map(|node| (Some(Arc::clone(node)), None));
        let changes: Vec<PodChange> = come.chain(gone).collect();
        quiet(&mut counter_cache, &counted, &|since| match since {
            -1 => ChangesSince::All(Vec::new(), 1),
            _ => ChangesSince::Changes(changes.clone(), 1),
        });
        most = most.max(counter_cache.topology.count());
    }

    assert!(most < 70_000, "{most} nodes are remembered");
}
