//! Tests how the requests at the gateways fail, prolong and resume guarded rollouts.

use std::{cell::RefCell, collections::BTreeMap, net::IpAddr, rc::Rc, sync::Arc};

use minipod_decisions::node_queries::{NodeQuery, NodeRequest, NodeResponse, SampledRequests};
use minipod_proto::{
    Resource,
    guarded_rollouts::{
        FailureKind,
        RolloutPhase::{self, Held, Released, RolledBack},
        RolloutWait,
    },
};
use minipod_routing::samples::{EndpointSamples, RequestSample, SampleResult};

use super::world::{CLAIM, RECREATE, World};

const SERVICE: &str = "kind: Service\nmetadata: {name: a}\nspec: {selector: {app: a}, ports: [{port: 80}]}";
const DATABASE: &str = "kind: Service\nmetadata: {name: db}\nspec: {selector: {app: db}, ports: [{port: 5432}]}\n---\n\
    kind: Pod\nmetadata: {name: db, labels: {app: db}}\nspec: {containers: [{name: c, image: db}]}";

/// What a gateway has sampled. `age_ms` holds the time of each request.
#[derive(Default)]
struct Gateway {
    now_ms: i64,
    samples: BTreeMap<IpAddr, Vec<RequestSample>>,
}

impl Gateway {
    fn report(&self) -> SampledRequests {
        let aged = |sample: &RequestSample| RequestSample { age_ms: self.now_ms as u64 - sample.age_ms, ..*sample };
        let endpoints = self.samples.iter().map(|(address, samples)| EndpointSamples {
            address: *address,
            samples: samples.iter().map(aged).collect(),
        });
        SampledRequests { taken_ms: self.now_ms, endpoints: endpoints.collect() }
    }
}

/// A guarded Deployment with visitors. A pod's image determines its responses.
struct Site {
    world: World,
    gateway: Rc<RefCell<Gateway>>,
    /// The requests that each ready pod gets in a second.
    rate: u64,
    /// Whether all requests fail.
    is_database_down: bool,
    /// Whether a client sends requests that fail, and reaches only the pods that do not have the image `good`.
    has_rogue: bool,
}

impl Site {
    fn new(mut world: World) -> Site {
        let gateway = Rc::new(RefCell::new(Gateway::default()));
        let queried = Rc::clone(&gateway);
        world.cluster.add(SERVICE).query_hook = Some(Box::new(move |query: &NodeQuery| {
            let NodeRequest::SampleRequests { services, .. } = query.request.split_delay().1 else { return None };
            assert_eq!(services, &["default/a"]);
            Some(Ok(NodeResponse::Requests(Arc::new(queried.borrow().report()))))
        }));

        let mut site = Site { world, gateway, rate: 4, is_database_down: false, has_rogue: false };
        site.run(20);
        site
    }

    fn released(spec: &str) -> Site {
        Site::new(World::released(spec))
    }

    /// A site that keeps no old pod, and whose namespace has had a database for some minutes.
    fn with_database() -> Site {
        let mut site = Site::released(RECREATE);
        site.world.patch("spec: {progressDeadlineSeconds: 300}").cluster.add(DATABASE);
        site.run(90);
        site
    }

    fn set_database_ready(&mut self, is_ready: bool) -> &mut Site {
        self.world.behaviours.insert("db", if is_ready { "db" } else { "never-ready" });
        self
    }

    fn release(&mut self, image: &str) -> &mut Site {
        self.world.release(image);
        self
    }

    fn run(&mut self, seconds: i64) -> &mut Site {
        for _ in 0..seconds {
            self.serve_for_a_second();
            self.world.run(1);
        }
        self
    }

    fn serve_for_a_second(&mut self) {
        let mut gateway = self.gateway.borrow_mut();
        let now_ms = self.world.cluster.context().now.unix_ms();
        gateway.now_ms = now_ms + 1_000;

        let mut pods = self.world.pods();
        pods.retain(|pod| pod.condition_true("Ready") && !pod.is_terminating() && pod.name() != "db");
        for pod in &pods {
            let image = pod.spec().containers[0].image.split('@').next().expect("a name");
            let samples = gateway.samples.entry(pod.status().pod_ip.parse().expect("an IP")).or_default();
            for number in 0..self.rate {
                let is_rogue = self.has_rogue && image != "good" && number % 2 == 0;
                let is_unlucky = image == "half-fails" && number % 2 == 0;
                let has_failed = self.is_database_down || is_rogue || is_unlucky || image == "fails";
                samples.push(RequestSample {
                    age_ms: now_ms as u64 + number * 1_000 / self.rate,
                    latency_ms: if image == "slow" { 2_000 } else { 10 },
                    client: is_rogue.into(),
                    result: if has_failed { SampleResult::Failed } else { SampleResult::Served },
                });
            }
        }
    }

    /// Returns the elapsed seconds.
    #[track_caller]
    fn run_until(&mut self, phase: RolloutPhase) -> i64 {
        for second in 0..400 {
            if self.world.verdict().phase == phase {
                return second;
            }
            self.run(1);
        }
        panic!("not {phase:?}: {:?}", self.world.verdict());
    }
}

#[test]
fn failed_requests_roll_back_a_revision_with_both_sides_figures() {
    let mut site = Site::released("replicas: 3");
    assert_eq!(site.release("fails").run(10).world.verdict().waits_for, Some(RolloutWait::Requests));

    let writes = site.world.cluster.writes();
    assert_eq!(site.run(3).world.cluster.writes(), writes, "a poll writes nothing");

    site.run_until(RolledBack);
    let verdict = site.world.verdict();
    assert_eq!((verdict.cause_kind, site.world.fewest_good), (Some(FailureKind::WorseResponses), 3));
    assert!(verdict.cause.contains(" (100%) to its pods have failed, against 0 of "), "{}", verdict.cause);

    let sets = site.world.cluster.all("ReplicaSet");
    let failed = sets.iter().find(|set| set["metadata"]["name"] == verdict.set).expect("the failed revision");
    assert_eq!(failed["metadata"]["annotations"]["minipod.dev/revision-served"], "false");
    assert_eq!(site.run(60).world.verdict().phase, RolledBack);
}

#[test]
fn a_few_slow_responses_prolong_the_step_until_they_are_enough() {
    let mut site = Site::released(RECREATE);
    site.rate = 1;
    site.release("slow").run_until(RolledBack);

    let cause = site.world.verdict().cause;
    assert!(cause.ends_with("to the old pods just before; the medians are 2000 ms and 10 ms"), "{cause}");
}

#[test]
fn without_requests_the_probes_decide_as_soon_as_without_a_gateway() {
    let mut site = Site::released("replicas: 3");
    site.rate = 0;
    let without_gateway = World::released("replicas: 3").release("fails").run_until(Released);
    assert_eq!(site.release("fails").run_until(Released), without_gateway);

    site.run(1).world.cluster.sent_queries.clear();
    assert!(site.run(30).world.cluster.sent_queries.is_empty(), "polling ends with the rollout");
}

#[test]
fn an_outage_or_one_client_fails_no_rollout() {
    let mut site = Site::released("replicas: 2");
    site.is_database_down = true;
    site.release("good-2").run_until(Released);

    for spec in ["replicas: 2", RECREATE] {
        let mut site = Site::released(spec);
        site.has_rogue = true;
        site.release("good-2").run_until(Released);
    }

    // No old pod is left to fail too, but the new one has served well.
    let mut site = Site::released(RECREATE);
    site.world.patch("metadata: {annotations: {minipod.dev/release-watch: 3m}}");
    site.release("good-2").run(20).is_database_down = true;
    site.run_until(Released);
}

#[test]
fn without_old_pods_a_step_waits_while_another_service_is_down() {
    let mut site = Site::with_database();
    site.release("good-2").set_database_ready(false).is_database_down = true;
    assert_eq!(site.run(200).world.verdict().waits_for, Some(RolloutWait::Requests));

    // The app takes some time to reconnect.
    site.set_database_ready(true).run(30).is_database_down = false;
    site.run_until(Released);
}

#[test]
fn only_a_recent_outage_delays_a_rollback_and_only_until_the_deadline() {
    assert!(Site::with_database().release("fails").run_until(RolledBack) < 80);

    let mut site = Site::with_database();
    assert!(site.set_database_ready(false).run(310).release("fails").run_until(RolledBack) < 80);

    let seconds = Site::with_database().release("fails").set_database_ready(false).run_until(RolledBack);
    assert!((300..320).contains(&seconds), "{seconds} s");
}

#[test]
fn a_held_rollout_resumes_only_after_good_responses() {
    let mut world = World::released(RECREATE);
    world.add_claim_on("one");
    world.patch(CLAIM).run_until(Released);
    let mut site = Site::new(world);

    site.release("good-2").is_database_down = true;
    site.run_until(Held);
    let writes = site.world.cluster.writes();
    site.run(100).rate = 0;
    assert_eq!(site.run(400).world.verdict().phase, Held);
    assert_eq!(site.world.cluster.writes(), writes);

    site.is_database_down = false;
    site.rate = 4;
    site.run_until(Released);
}

#[test]
fn a_rejected_revision_does_not_excuse_the_next_one() {
    let mut site = Site::released(RECREATE);
    site.release("fails").run_until(RolledBack);

    site.run(8).release("half-fails").run_until(RolledBack);

    let verdict = site.world.verdict();
    assert_eq!(verdict.cause_kind, Some(FailureKind::WorseResponses));
    assert!(verdict.cause.contains("against 0 of"), "{}", verdict.cause);
}
