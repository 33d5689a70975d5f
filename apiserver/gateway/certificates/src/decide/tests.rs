//! Tests the lifecycle of a host's certificate, with a clock that the tests advance. The host's *record* is the
//! contents of its Secret, and `SiteCa` is the cluster's CA for private hostnames.

use minipod_routing::table::Challenge;

use super::*;
use crate::{
    record::Order,
    schedule::HOUR,
    settings::tests::settings,
    site_ca::tests::{NOW, authority},
};

const PUBLIC: &str = "shop.example.org";
const DIRECTORY_URL: &str = "https://ca.example/directory";
const DIRECTORY: (&str, &str) = ("acme-directory", DIRECTORY_URL);

/// A cluster with one host.
struct World {
    settings: Settings,
    authority: SiteCa,
    has_http: bool,
    now: i64,
    record: CertificateRecord,
}

impl World {
    fn new(host: &str, data: &[(&str, &str)]) -> World {
        let mut world = World {
            settings: settings(data),
            authority: authority(),
            has_http: true,
            now: NOW,
            record: CertificateRecord::default(),
        };
        assert_eq!(world.situation().decide(None), CertificateStep::Issue);

        world.store(world.situation().issue(host, None).expect("issued"));
        world
    }

    fn situation(&self) -> CertificatePlanner<'_> {
        let World { settings, authority, has_http, now, .. } = self;
        CertificatePlanner { settings, authority, has_http: *has_http, has_https: true, now: *now }
    }

    /// Stores only the parts that a Secret persists.
    fn store(&mut self, record: CertificateRecord) {
        let data = record.data();
        let annotations = record.annotations();
        let annotation = |key: &str| annotations.iter().find(|(name, _)| *name == key)?.1;
        self.record = CertificateRecord::read(&record.host, annotation, |key| data.get(key).map(Vec::as_slice));
        assert_eq!(self.record, record);
    }

    /// The next step that does more than change messages.
    fn step(&mut self) -> CertificateStep {
        if let CertificateStep::Store(record) = self.situation().decide(Some(&self.record)) {
            self.store(*record);
        }
        self.situation().decide(Some(&self.record))
    }

    fn issue(&mut self) {
        assert_eq!(self.step(), CertificateStep::Issue);
        self.store(self.situation().issue(&self.record.host, Some(&self.record)).expect("issued"));
    }

    fn begin(&mut self) {
        assert_eq!(self.step(), CertificateStep::Order);
        self.store(self.situation().begin(self.record.clone(), self.settings.acme.as_ref().expect("a CA")));
    }

    fn order(&mut self) {
        self.begin();
        let order = Order { url: "https://ca.example/order".into(), key: String::new(), proof: None };
        self.store(self.record.clone().with_order(order, Some(Challenge::default())));
    }

    fn fail(&mut self, failure: AcmeError) {
        self.order();
        self.store(self.situation().end(self.record.clone(), Err(failure)));
    }

    /// The CA issues a certificate for 90 days from a day before `time_of_ca`.
    fn succeed(&mut self, time_of_ca: i64) {
        self.receive(Validity { start: time_of_ca - DAY, end: time_of_ca + 89 * DAY });
        self.store(self.situation().with_renewal_info(self.record.clone(), Ok(None)));
    }

    fn receive(&mut self, validity: Validity) {
        self.order();
        let params = leaf::params(PUBLIC, validity.start + DAY, validity.lifetime()).expect("a name");
        self.store(self.situation().end(self.record.clone(), Ok(leaf::issue_self_signed(&params).expect("signed"))));
    }

    /// A cluster that has just obtained a certificate with this lifetime.
    fn with_lifetime(lifetime: i64) -> World {
        let mut world = World::new(PUBLIC, &[DIRECTORY]);
        world.receive(Validity { start: NOW, end: NOW + lifetime });
        world
    }

    /// Lets time pass until an order is due. The CA gives this response to each ARI request.
    fn until_order(&mut self, response: &Result<Option<RenewalWindow>, AcmeError>) -> i64 {
        loop {
            match self.step() {
                CertificateStep::Order => return self.now,
                CertificateStep::Wait(time) => self.now = time,
                CertificateStep::FetchRenewalInfo => {
                    self.store(self.situation().with_renewal_info(self.record.clone(), response.clone()))
                }
                step => panic!("{step:?}"),
            }
        }
    }

    /// The times of 100 attempts that all fail.
    fn failures(&mut self, failure: &AcmeError) -> Vec<i64> {
        let attempt = |_| {
            self.until_order(&Ok(None));
            self.fail(failure.clone());
            self.now
        };
        (0..100).map(attempt).collect()
    }

    fn request(&mut self) {
        self.store(CertificateRecord { is_requested: true, ..self.record.clone() });
    }

    fn problem(&self) -> &str {
        self.record.problem.as_deref().unwrap_or_default()
    }
}

#[test]
fn each_kind_of_host_gets_its_certificate_at_once() {
    let self_signed = CertificateStep::Wait(NOW - DAY + 365 * DAY * 2 / 3);
    let cases = [
        ("a.internal", DIRECTORY, "the cluster's CA has signed", CertificateStep::Wait(NOW + 59 * DAY)),
        (
            PUBLIC,
            ("private-domains", "example.org"),
            "the cluster's CA has signed",
            CertificateStep::Wait(NOW + 59 * DAY),
        ),
        (PUBLIC, ("", ""), "acme-directory names no CA", self_signed.clone()),
        ("*.example.org", DIRECTORY, "only with acme-challenge=dns-01", self_signed.clone()),
        ("shop.test", DIRECTORY, "ACME cannot check such a name", self_signed.clone()),
        ("", DIRECTORY, "it stands for no host", self_signed),
        (PUBLIC, DIRECTORY, "has not issued one yet", CertificateStep::Order),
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
    let cases: [(&str, Change, bool); 9] = [
        ("asked for", World::request, true),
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
        assert!(matches!(world.step(), CertificateStep::Wait(time) if time > world.now), "{name}");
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
                world.fail(AcmeError::permanent("no such host"))
            }
            let CertificateStep::Wait(time) = world.step() else { panic!("no pause after {times:?}") };
            world.now = time;
        }

        assert!(times.windows(5).all(|five| five[4] - five[0] > 3_600), "{times:?}");
        assert_eq!((times[1] - times[0], times[11] - times[10]), (30, 8 * 3_600));
        assert_eq!((&world.record.pair, &world.record.challenge, world.record.order()), (&first, &None, None));
    }
}

#[test]
fn another_server_resumes_an_order() {
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    world.order();
    world.begin();
    assert!(world.record.order().is_some() && world.record.challenge.is_some());
    assert_eq!(world.record.attempts(), 1);

    world.fail(AcmeError::transient("the CA is away"));
    assert_eq!(world.problem(), "the CA is away; minipod tries again at 2027-09-28T00:00:30Z");
    world.now += 30;
    world.begin();
    assert!(world.record.order().is_some() && world.record.challenge.is_none());

    world.settings = settings(&[("acme-directory", "https://other.example")]);
    world.begin();
    assert_eq!((world.record.order(), world.problem()), (None, ""));
}

#[test]
fn new_settings_end_our_backoff_but_not_that_of_the_ca() {
    let email = [DIRECTORY, ("acme-email", "ops@example.org")];
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    world.fail(AcmeError::permanent("no such host"));
    world.settings = settings(&email);
    world.fail(AcmeError { retry_after: DAY, ..AcmeError::transient("too many orders") });
    assert_eq!(world.step(), CertificateStep::Wait(NOW + DAY));

    world.settings = settings(&[DIRECTORY]);
    assert_eq!(world.step(), CertificateStep::Wait(NOW + DAY));
    world.settings = settings(&[("acme-directory", "https://other.example")]);
    assert_eq!(world.step(), CertificateStep::Order);
}

#[test]
fn nothing_is_ordered_without_the_port_or_with_a_bad_setting() {
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    world.order();
    world.has_http = false;
    assert!(matches!(world.step(), CertificateStep::Wait(_)) && world.record.challenge.is_none());
    assert!(world.problem().contains("http-01 needs port 80"), "{}", world.problem());

    world.settings = settings(&[DIRECTORY, ("acme-challenge", "tls-alpn-01"), ("private-domains", "example org")]);
    assert!(matches!(world.step(), CertificateStep::Wait(_)));
    assert!(world.problem().contains("invalid value"), "{}", world.problem());

    world.settings = settings(&[DIRECTORY, ("acme-challenge", "tls-alpn-01")]);
    assert_eq!((world.step(), world.problem()), (CertificateStep::Order, ""));
}

#[test]
fn a_certificate_of_a_ca_serves_until_there_is_a_better_one() {
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    world.succeed(NOW);
    assert_eq!(world.step(), CertificateStep::Wait(NOW + 59 * DAY));

    world.settings = settings(&[DIRECTORY, ("acme-email", "ops@example.org")]);
    assert_eq!(world.step(), CertificateStep::Wait(NOW + 59 * DAY));
    world.settings = settings(&[("acme-directory", "https://other.example")]);
    assert_eq!(world.step(), CertificateStep::Order);

    world.settings = settings(&[("private-domains", "example.org")]);
    assert_eq!(world.step(), CertificateStep::Issue);
    world.settings = settings(&[]);
    world.now += 89 * DAY;
    assert_eq!(world.step(), CertificateStep::Wait(i64::MAX), "the clock may be ahead");

    world.request();
    assert_eq!(world.step(), CertificateStep::Issue);
    world.settings = settings(&[DIRECTORY]);
    assert_eq!(world.step(), CertificateStep::Order);
}

#[test]
fn a_wrong_clock_causes_no_chain_of_orders_and_no_missed_renewal() {
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    world.now += 200 * DAY;
    world.succeed(NOW);
    assert!(matches!(world.step(), CertificateStep::Wait(time) if time > world.now + 7 * DAY));
    for now in [NOW, NOW - 30 * DAY] {
        world.now = now;
        assert_eq!(world.step(), CertificateStep::Wait(NOW + 59 * DAY));
    }
}

#[test]
fn a_certificate_without_a_route_stays_for_a_week() {
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    world.succeed(NOW);
    let used = world.record.clone();
    let at = |now: i64| Timers::steady(now * 1_000);
    let CertificateStep::Store(unused) = retire(&used, at(NOW)) else { panic!("the start of the week is not stored") };
    assert_eq!(retire(&unused, at(NOW + UNUSED_RETENTION - 1)), CertificateStep::Wait(NOW + UNUSED_RETENTION));
    assert_eq!(retire(&unused, at(NOW + UNUSED_RETENTION)), CertificateStep::Delete);
    assert!(matches!(retire(&unused, at(NOW).after(0, (NOW + 900 * DAY) * 1_000)), CertificateStep::Wait(_)));
    assert!(matches!(retire(&unused, at(NOW - DAY)), CertificateStep::Store(_)));

    world.store(*unused);
    assert_eq!((world.step(), world.record), (CertificateStep::Wait(NOW + 59 * DAY), used));
}

#[test]
fn a_ca_that_recovers_before_expiry_is_retried_before_expiry() {
    for lifetime in [240, DAY, 160 * HOUR, 90 * DAY] {
        for pair in World::with_lifetime(lifetime).failures(&AcmeError::transient("away")).windows(2) {
            let delay = pair[1] - pair[0];
            let rest = NOW + lifetime - pair[0];
            assert!((10..=900).contains(&delay) && (delay < rest || rest <= 10), "{lifetime}: {delay} s of {rest} s");
        }
    }
}

#[test]
fn retries_speed_up_near_expiry_within_the_rate_limit_of_a_public_ca() {
    for (lifetime, last_rest) in [(240, 10), (DAY, 600), (160 * HOUR, 2_700), (45 * DAY, 2_700)] {
        let times = World::with_lifetime(lifetime).failures(&AcmeError::permanent("no such host"));
        assert!(times.iter().any(|time| (1..=last_rest).contains(&(NOW + lifetime - time))), "{lifetime}: {times:?}");
        assert!(lifetime <= DAY || times.windows(5).all(|five| five[4] - five[0] > HOUR), "{lifetime}: {times:?}");
    }
}

#[test]
fn an_outage_does_not_lengthen_the_backoff_after_a_refusal() {
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    world.failures(&AcmeError::transient("away"));
    let times = world.failures(&AcmeError::permanent("no such host"));
    assert_eq!(times[1] - times[0], 30);
}

#[test]
fn a_request_ends_our_backoff_but_not_that_of_the_ca_and_the_certificate_stays() {
    let mut world = World::with_lifetime(90 * DAY);
    let serving = world.record.pair.clone();
    world.request();
    world.fail(AcmeError::permanent("no such host"));
    assert_eq!(world.step(), CertificateStep::Wait(NOW + 30));
    world.request();
    world.fail(AcmeError { retry_after: DAY, ..AcmeError::transient("too many orders") });
    world.request();
    assert_eq!((world.step(), &world.record.pair), (CertificateStep::Wait(NOW + DAY), &serving));
}

#[test]
fn the_renewal_follows_the_renewal_info_of_the_ca() {
    let window =
        |start, end| Ok(Some(RenewalWindow { start: NOW + start * DAY, end: NOW + end * DAY, retry_after: DAY }));
    for (name, response, due) in [
        ("no advice", Ok(None), 6 * DAY..=6 * DAY),
        ("no response", Err(AcmeError::transient("away")), 6 * DAY..=6 * DAY),
        ("early", window(1, 2), DAY..=2 * DAY),
        ("late", window(7, 8), 7 * DAY..=8 * DAY),
        ("after the end", window(20, 21), 81 * DAY / 10..=81 * DAY / 10),
        ("revoked at once", window(-2, -1), HOUR..=HOUR),
    ] {
        let waited = World::with_lifetime(9 * DAY).until_order(&response) - NOW;
        assert!(due.contains(&waited), "{name}: {waited}");
    }

    // A renewal window stays valid while the CA is unavailable, and a new one replaces it.
    for (later, due) in [(Err(AcmeError::transient("away")), 3 * DAY..=4 * DAY), (window(-2, -1), DAY..=DAY)] {
        let mut world = World::with_lifetime(9 * DAY);
        world.store(world.situation().with_renewal_info(world.record.clone(), window(3, 4)));
        assert!(due.contains(&(world.until_order(&later) - NOW)), "{later:?}");
    }
}

#[test]
fn certificates_and_backoffs_heal_when_the_clock_is_right_again() {
    for shift in [DAY, -DAY, 730 * DAY, -730 * DAY, 30 * 365 * DAY, -NOW] {
        for host in ["a.internal", "a.test"] {
            let mut world = World::new(host, &[]);
            world.now += shift;
            world.request();
            world.issue();
            world.now = NOW;
            if world.step() == CertificateStep::Issue {
                world.issue();
            }
            assert!(world.record.validity.is_some_and(|it| (it.start..it.end).contains(&NOW)), "{host} {shift}");
        }

        let mut world = World::with_lifetime(90 * DAY);
        let serving = world.record.pair.clone();
        world.now += shift;
        world.store(world.situation().with_renewal_info(world.record.clone(), Err(AcmeError::transient("no TLS"))));
        world.now = NOW;
        assert_eq!(world.step(), CertificateStep::FetchRenewalInfo, "{shift}");

        world.now += shift;
        world.request();
        world.fail(AcmeError::transient("no TLS"));
        world.now = NOW;
        assert!(world.until_order(&Ok(None)) <= NOW + 30 && world.record.pair == serving, "{shift}");
    }
}

#[test]
fn a_stored_backoff_and_order_hold() {
    let mut world = World::new(PUBLIC, &[DIRECTORY]);
    let notes = serde_json::json!({"signer": "itself", "unusedSince": null, "attempt": {
        "directory": DIRECTORY_URL, "settings": "6de47005c8caf333", "count": 3, "since": NOW, "pause": 900,
        "demandedPause": 0, "isRunning": false, "order": {"url": "u", "key": "k"}, "failure": "away",
    }});
    world.record.notes = serde_json::from_value(notes).expect("the notes");
    assert_eq!((world.step(), world.record.order().is_some()), (CertificateStep::Wait(NOW + 900), true));
}
