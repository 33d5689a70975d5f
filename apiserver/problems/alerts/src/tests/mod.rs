//! Alerting tests in virtual time. A [`World`] has API servers with their notifiers, the stored alert target, and a
//! receiver. The *sender* is the one server that delivers a target's alerts, and a
//! *summary* is the record that each server writes periodically to show that it is alive.

mod escalation;
mod failures;
mod formats;
mod messages;
mod notices;
mod random;
mod silences;

use std::time::Duration;

use minipod_proto::{
    alerts::{AlarmTarget, AlertFormat},
    v1::{Problem, Time},
};

use crate::*;

const GRACE: Duration = Duration::from_secs(15);
const DAY: u64 = 86_400;
const START: i64 = 1_800_000_000;

fn problem(kind: &str, name: &str) -> Problem {
    let (namespace, object_kind) = if kind.starts_with("Pod") { ("shop", "Deployment") } else { ("", "Node") };
    Problem {
        id: format!("{kind}/{object_kind}/{namespace}/{name}"),
        kind: kind.to_owned(),
        severity: if namespace.is_empty() { "critical" } else { "warning" }.to_owned(),
        object_kind: object_kind.to_owned(),
        namespace: namespace.to_owned(),
        name: name.to_owned(),
        since: Some(Time::from_unix(START, 5)),
        cause: format!("the cause of {name}"),
        command: format!("minictl why {name}"),
        ..Problem::default()
    }
}

fn critical(name: &str) -> Problem {
    Problem { severity: "critical".to_owned(), ..problem("PodCrashing", name) }
}

fn target(format: AlertFormat) -> AlarmTarget {
    let mut target = AlarmTarget::default();
    (target.metadata.name, target.spec.format, target.spec.cluster_name) = ("ops".into(), format, "home".into());
    target
}

fn in_namespace(problem: &Problem, namespace: &str) -> Option<Problem> {
    let seen = Problem { namespace: namespace.to_owned(), cause: "for the team".to_owned(), ..problem.clone() };
    problem.affected_pods.contains_key(namespace).then_some(seen)
}

/// The changes in a message: `+OBJECT` for firing, `-OBJECT` for resolved, `±OBJECT` for both, and `*OBJECT` for a
/// reminder.
fn changes(message: &AlertMessage) -> String {
    let changes = message.alarms.iter().filter(|alert| alert.is_news()).map(|alert| {
        let sign = match (alert.announced, alert.ended_at) {
            (false, None) => '+',
            (true, None) => '*',
            (true, Some(_)) => '-',
            (false, Some(_)) => '±',
        };
        format!("{sign}{}", alert.object.rsplit('/').next().unwrap_or_default())
    });
    changes.collect::<Vec<_>>().join(" ")
}

/// The points at which a server's process can crash.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Crash {
    BeforeSave,
    AfterSave,
    AfterSend,
}

struct Server {
    id: String,
    notifier: Notifier,
    /// The target in its cache.
    cached: AlarmTarget,
    summary_at: u64,
    wakes_at: Duration,
    /// The inputs whose change wakes the server.
    woken_by: (AlarmTarget, u64),
    is_cut_off: bool,
    disk_failure: Option<&'static str>,
    is_frozen: bool,
}

struct World {
    seconds: u64,
    /// The offset of the wall clock.
    clock_shift: i64,
    target: AlarmTarget,
    servers: Vec<Server>,
    started: usize,
    problems: Vec<Problem>,
    notices: Vec<Problem>,
    unconfirmed: Vec<String>,
    is_certain: bool,
    findings: TargetProblems,
    lists: u64,
    secret: Result<i64, &'static str>,
    has_summaries: bool,
    is_full: bool,
    /// Writes take effect, but the writer gets an error.
    loses_responses: bool,
    refusal: Option<DeliveryFailure>,
    crash: Option<Crash>,
    /// How many servers crashed between sending a message and recording it.
    lost_after_send: usize,
    writes: usize,
    attempts: Vec<u64>,
    received: Vec<(u64, AlertMessage)>,
}

impl World {
    fn new(servers: usize) -> World {
        World::with(servers, target(AlertFormat::Ntfy))
    }

    fn with(servers: usize, target: AlarmTarget) -> World {
        let mut world = World {
            seconds: 0,
            clock_shift: 0,
            target,
            servers: Vec::new(),
            started: 0,
            problems: Vec::new(),
            notices: Vec::new(),
            unconfirmed: Vec::new(),
            is_certain: true,
            findings: TargetProblems::default(),
            lists: 0,
            secret: Ok(1),
            has_summaries: true,
            is_full: false,
            loses_responses: false,
            refusal: None,
            crash: None,
            lost_after_send: 0,
            writes: 0,
            attempts: Vec::new(),
            received: Vec::new(),
        };
        world.servers = (0..servers).map(|_| world.new_server()).collect();
        world
    }

    fn now(&self) -> Moment {
        let wall = Time::from_unix(START + self.clock_shift + self.seconds.cast_signed(), 0);
        Moment { running: Duration::from_secs(self.seconds), wall }
    }

    fn new_server(&mut self) -> Server {
        self.started += 1;
        let id = format!("server{}", self.started);
        Server {
            notifier: Notifier::new(&id, &id, GRACE, &self.target, self.now()),
            id,
            cached: self.target.clone(),
            summary_at: self.seconds,
            wakes_at: Duration::ZERO,
            woken_by: Default::default(),
            is_cut_off: false,
            disk_failure: None,
            is_frozen: false,
        }
    }

    fn sender(&self) -> usize {
        self.servers.iter().position(|server| server.id == self.target.status.sender).expect("a sender")
    }

    fn restart(&mut self, index: usize) {
        let outage = self.servers[index].notifier.outage().to_vec();
        let new = self.new_server();
        self.servers[index] = Server { notifier: new.notifier.with_outage(outage), ..new };
    }

    /// Sets the problems, and advances time. Returns the changes in each message sent meanwhile.
    fn have(&mut self, problems: &[Problem], seconds: u64) -> Vec<String> {
        self.problems = problems.to_vec();
        self.run(seconds)
    }

    fn run(&mut self, seconds: u64) -> Vec<String> {
        let problems = &self.problems;
        let unconfirmed = &self.unconfirmed;
        let is_certain = self.is_certain;
        self.findings =
            TargetProblems::new(&self.target, ProblemSnapshot { problems, unconfirmed, is_certain, in_namespace })
                .with_notices(&self.target, &self.notices);
        self.lists += 1;

        let before = self.received.len();
        for _ in 0..seconds {
            self.seconds += 1;
            for index in 0..self.servers.len() {
                self.tick(index);
            }
        }

        self.received[before..].iter().map(|(_, message)| changes(message)).collect()
    }

    /// Like [`World::run`], but jumps over all except the last minute.
    fn skip(&mut self, seconds: u64) -> Vec<String> {
        self.seconds += seconds - 60;
        self.servers.iter_mut().for_each(|server| server.summary_at = self.seconds);
        self.run(60)
    }

    fn last_body(&self) -> String {
        self.received.last().expect("a message").1.request().body.expect("a body")
    }

    fn tick(&mut self, index: usize) {
        let now = self.now();
        let mut has_sent = false;
        for _ in 0..20 {
            let server = &mut self.servers[index];
            if server.is_frozen {
                return;
            } else if !server.is_cut_off {
                server.cached.clone_from(&self.target);
                server.summary_at = if self.is_full { server.summary_at } else { self.seconds };
            }

            if now.running < server.wakes_at && server.woken_by.0 == server.cached && server.woken_by.1 == self.lists {
                return;
            }

            let age = |id: &str| {
                let server = self.servers.iter().find(|server| server.id == id && self.has_summaries)?;
                Some(Duration::from_secs(self.seconds - server.summary_at))
            };

            let Server { id, cached, .. } = &self.servers[index];
            let sender_heartbeat_age = age(&cached.status.sender);
            let own_heartbeat_age = age(id);
            let server = &mut self.servers[index];
            let step = server.notifier.next(&NotifierInputs {
                now,
                target: &server.cached,
                findings: &self.findings,
                secret: self.secret,
                lacks_store: server.is_cut_off,
                disk_failure: server.disk_failure,
                is_store_full: self.is_full,
                sender_heartbeat_age,
                own_heartbeat_age,
            });

            server.wakes_at = Duration::ZERO;
            let has_crashed = match step {
                NotifierStep::Wait(time) => {
                    assert!(!time.is_zero(), "the server would spin");
                    (server.wakes_at, server.woken_by) = (now.running + time, (server.cached.clone(), self.lists));
                    return;
                }
                NotifierStep::Save(_) if self.crash == Some(Crash::BeforeSave) => true,
                NotifierStep::Save(status) => {
                    let outcome = if !server.notifier.may_replace(&self.target.status) {
                        SaveOutcome::Overtaken
                    } else if status == self.target.status {
                        SaveOutcome::Stored
                    } else if self.is_full {
                        SaveOutcome::Unwritten
                    } else {
                        (self.target.status, self.writes) = (status, self.writes + 1);
                        if self.loses_responses { SaveOutcome::Unwritten } else { SaveOutcome::Stored }
                    };
                    server.notifier.saved(outcome, now);
                    self.crash == Some(Crash::AfterSave)
                }
                NotifierStep::Send(message) => {
                    has_sent = true;
                    self.attempts.push(self.seconds);
                    self.received.extend(self.refusal.is_none().then_some((self.seconds, message)));
                    server.notifier.delivered(self.refusal.as_ref(), now);
                    self.crash == Some(Crash::AfterSend)
                }
            };
            if has_crashed {
                self.crash = None;
                self.lost_after_send += usize::from(has_sent);
                return self.restart(index);
            }
        }

        panic!("the courier does not come to rest");
    }
}

fn refusal(demanded_seconds: u64) -> Option<DeliveryFailure> {
    let retry_after = Duration::from_secs(demanded_seconds);
    Some(DeliveryFailure { reason: "it is away".to_owned(), advice: "", retry_after })
}

const SILENCE: [&str; 0] = [];
