//! The steps for a host over its life, with a clock that the tests move.

use minipod_routing::table::Challenge;

use super::*;
use crate::{
    authority::tests::{NOW, authority},
    record::Order,
    settings::tests::settings,
};

const PUBLIC: &str = "shop.example.org";
const DIRECTORY: (&str, &str) = ("acme-directory", "https://ca.example/directory");

/// A cluster with one host.
struct World {
    settings: Settings,
    authority: Authority,
    has_http: bool,
    now: i64,
    record: Record,
}

impl World {
    fn new(host: &str, data: &[(&str, &str)]) -> World {
        let mut world = World {
            settings: settings(data),
            authority: authority(),
            has_http: true,
            now: NOW,
            record: Record::default(),
        };
        assert_eq!(world.situation().decide(None), Step::Issue);
        world.store(world.situation().issue(host, None).expect("issued"));
        world
    }

    fn situation(&self) -> Situation<'_> {
        let World { settings, authority, has_http, now, .. } = self;
        Situation { settings, authority, has_http: *has_http, has_https: true, now: *now }
    }

    /// Keeps only what a Secret keeps.
    fn store(&mut self, record: Record) {
        let (data, annotations) = (record.data(), record.annotations());
        let annotation = |key: &str| annotations.iter().find(|(name, _)| *name == key)?.1;
        self.record = Record::read(&record.host, annotation, |key| data.get(key).map(Vec::as_slice));
        assert_eq!(self.record, record);
    }

    /// The next step that does more than change texts.
    fn step(&mut self) -> Step {
        if let Step::Store(record) = self.situation().decide(Some(&self.record)) {
            self.store(*record);
        }
        self.situation().decide(Some(&self.record))
    }

    fn issue(&mut self) {
        assert_eq!(self.step(), Step::Issue);
        self.store(self.situation().issue(&self.record.host, Some(&self.record)).expect("issued"));
    }

    fn begin(&mut self) {
        assert_eq!(self.step(), Step::Order);
        self.store(self.situation().begin(self.record.clone(), self.settings.acme.as_ref().expect("a CA")));
    }

    fn order(&mut self) {
        self.begin();
        let order = Order { url: "https://ca.example/order".into(), key: String::new() };
        self.store(self.record.clone().with_order(order, Some(Challenge::default())));
    }

    fn fail(&mut self, failure: Failure) {
        self.order();
        self.store(self.situation().end(self.record.clone(), Err(failure)));
    }

    /// The CA issues a certificate for 90 days from a day before `time_of_ca`.
    fn succeed(&mut self, time_of_ca: i64) {
        self.order();
        let pair = self.authority.issue(PUBLIC, time_of_ca).expect("issued");
        self.store(self.situation().end(self.record.clone(), Ok(pair)));
    }

    fn problem(&self) -> &str {
        self.record.problem.as_deref().unwrap_or_default()
    }
}

#[test]
fn each_kind_of_host_gets_its_certificate_at_once() {
    let self_signed = Step::Wait(NOW - DAY + 365 * DAY * 2 / 3);
    let cases = [
        ("a.internal", DIRECTORY, "the cluster's CA has signed", Step::Wait(NOW + 59 * DAY)),
        (PUBLIC, ("private-domains", "example.org"), "the cluster's CA has signed", Step::Wait(NOW + 59 * DAY)),
        (PUBLIC, ("", ""), "acme-directory names no CA", self_signed.clone()),
        ("*.example.org", DIRECTORY, "ACME cannot check such a name", self_signed.clone()),
        ("", DIRECTORY, "it stands for no host", self_signed),
        (PUBLIC, DIRECTORY, "has not issued one yet", Step::Order),
    ];
    for (host, setting, state, step) in cases {
        let world = World::new(host, &[setting]);
        assert!(world.record.state.contains(state), "{host}: {}", world.record.state);
        assert_eq!((world.situation().decide(Some(&world.record)), world.problem()), (step, ""), "{host}");
    }
}

#[test]
fn the_cluster_replaces_its_own_certificate_for_a_reason() {
    type Change = fn(&mut World);
    let cases: [(&str, Change, bool); 8] = [
        ("before two thirds", |world| world.now += 59 * DAY - 1, false),
        ("at two thirds", |world| world.now += 59 * DAY, true),
        ("the clock was ahead", |world| world.now -= 2 * DAY, true),
        ("the clock has lost its time", |world| world.now = 60, false),
        ("a new CA", |world| world.authority = authority(), true),
        ("another domain", |world| world.settings = settings(&[("private-domains", "lan,corp")]), false),
        ("no longer private", |world| world.settings = settings(&[]), true),
        ("damaged", |world| world.record.validity = None, true),
    ];
    for (name, change, is_replaced) in cases {
        let mut world = World::new("a.lan", &[("private-domains", "lan")]);
        change(&mut world);
        if is_replaced {
            world.issue();
        }
        assert!(matches!(world.step(), Step::Wait(time) if time > world.now), "{name}");
    }
}

#[test]
fn no_hour_has_five_failures_even_if_each_attempt_crashes() {
    for crashes in [false, true] {
        let mut world = World::new(PUBLIC, &[DIRECTORY]);
        let first = world.record.pair.clone();
        let mut times = Vec::new();
        for _ in 0..12 {
            times.push(world.now);
            if crashes {
                world.begin()
            } else {
                world.fail(Failure::lasting("no such host"))
            }
            let Step::Wait(time) = world.step() else { panic!("no pause after {times:?}") };
            world.now = time;
        }
        assert!(times.windows(5).all(|five| five[4] - five[0] > 3_600), "{times:?}");
        assert_eq!((times[1] - times[0], times[11] - times[10]), (30, 8 * 3_600));
        assert_eq!((&world.record.pair, &world.record.challenge, world.record.order()), (&first, &None, None));
    }
}

#[test]
fn another_server_goes_on_with_an_order() {
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    world.order();
    world.begin();
    assert!(world.record.order().is_some() && world.record.challenge.is_some());
    assert_eq!(world.record.attempts(), 1);

    world.fail(Failure::passing("the CA is away"));
    assert_eq!(world.problem(), "the CA is away; minipod tries again at 2027-09-28T00:00:30Z");
    world.now += 30;
    world.begin();
    assert!(world.record.order().is_some() && world.record.challenge.is_none());

    world.settings = settings(&[("acme-directory", "https://other.example")]);
    world.begin();
    assert_eq!((world.record.order(), world.problem()), (None, ""));
}

#[test]
fn new_settings_end_our_pause_but_not_that_of_the_ca() {
    let email = [DIRECTORY, ("acme-email", "ops@example.org")];
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    world.fail(Failure::lasting("no such host"));
    world.settings = settings(&email);
    world.fail(Failure { demanded_pause: DAY, ..Failure::passing("too many orders") });
    assert_eq!(world.step(), Step::Wait(NOW + DAY));
    world.settings = settings(&[DIRECTORY]);
    assert_eq!(world.step(), Step::Wait(NOW + DAY));
    world.settings = settings(&[("acme-directory", "https://other.example")]);
    assert_eq!(world.step(), Step::Order);
}

#[test]
fn nothing_is_ordered_without_the_port_or_with_a_bad_setting() {
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    world.order();
    world.has_http = false;
    assert!(matches!(world.step(), Step::Wait(_)) && world.record.challenge.is_none());
    assert!(world.problem().contains("http-01 needs port 80"), "{}", world.problem());
    world.settings = settings(&[DIRECTORY, ("acme-challenge", "tls-alpn-01"), ("private-domains", "example org")]);
    assert!(matches!(world.step(), Step::Wait(_)));
    assert!(world.problem().contains("invalid value"), "{}", world.problem());
    world.settings = settings(&[DIRECTORY, ("acme-challenge", "tls-alpn-01")]);
    assert_eq!((world.step(), world.problem()), (Step::Order, ""));
}

#[test]
fn a_certificate_of_a_ca_serves_until_there_is_a_better_one() {
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    world.succeed(NOW);
    assert_eq!(world.step(), Step::Wait(NOW + 59 * DAY));
    world.settings = settings(&[DIRECTORY, ("acme-email", "ops@example.org")]);
    assert_eq!(world.step(), Step::Wait(NOW + 59 * DAY));
    world.settings = settings(&[("acme-directory", "https://other.example")]);
    assert_eq!(world.step(), Step::Order);
    world.settings = settings(&[("private-domains", "example.org")]);
    assert_eq!(world.step(), Step::Issue);
    world.settings = settings(&[]);
    assert_eq!(world.step(), Step::Wait(NOW + 89 * DAY));
    world.now += 89 * DAY;
    assert_eq!(world.step(), Step::Issue);
    world.settings = settings(&[DIRECTORY]);
    assert_eq!(world.step(), Step::Order);
}

#[test]
fn a_wrong_clock_causes_no_chain_of_orders_and_no_missed_renewal() {
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    world.now += 200 * DAY;
    world.succeed(NOW);
    assert!(matches!(world.step(), Step::Wait(time) if time > world.now + 7 * DAY));
    for now in [NOW, NOW - 30 * DAY] {
        world.now = now;
        assert_eq!(world.step(), Step::Wait(NOW + 59 * DAY));
    }
}

#[test]
fn a_certificate_without_a_route_stays_for_a_week() {
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    world.succeed(NOW);
    let used = world.record.clone();
    let Step::Store(unused) = retire(&used, NOW) else { panic!("the start of the week is not stored") };
    assert_eq!(retire(&unused, NOW + KEPT - 1), Step::Wait(NOW + KEPT));
    assert_eq!(retire(&unused, NOW + KEPT), Step::Delete);
    assert!(matches!(retire(&unused, NOW - DAY), Step::Store(_)));
    world.store(*unused);
    assert_eq!((world.step(), world.record), (Step::Wait(NOW + 59 * DAY), used));
}
