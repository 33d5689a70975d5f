//! One round of an alerting chaos test: adds an alert target (an `AlarmTarget` object) and checks the notifications
//! that it receives. Alerts report "problems", the persistent failures that the cluster has diagnosed.

use std::time::Duration;

use minipod_proto::Kind;
use minipod_proto::alerts::{AlarmTarget, AlarmTargetStatus};
use minipod_tests::alert_receiver::{AlertReceiver, transitions_in};
use minipod_tests::wait;
use tokio::net::TcpListener;

use super::table::{self, ExpectedAlert};
use crate::run::Run;

/// Each round has a new target, because a target delays resolving an alert that has fired again.
pub struct Round {
    name: &'static str,
    receiver: AlertReceiver,
    wanted: Vec<ExpectedAlert>,
}

/// The state of one alert as the receiver has seen it: not fired, firing or resolved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum AlertState {
    Nothing,
    Beginning,
    End,
}

impl Round {
    /// Waits until the cluster is healthy, and adds the target.
    pub async fn begin(run: &Run, name: &'static str) -> Round {
        wait::until("a cluster without problems", || has_no_problem(run)).await;
        let receiver = AlertReceiver::on(TcpListener::bind((run.slot().gateway(), 0)).await.expect("a free port"));
        let url = receiver.url();
        run.minictl(&["alarms", "add", name, &url, "--format=alertmanager", "--group-wait=1s", "--no-test"]).await;
        run.journal.note(format_args!("the round {name} begins"));
        Round { name, receiver, wanted: table::alarms_of(name) }
    }

    /// The API server that sends the target's notifications.
    pub async fn sender(&self, run: &mut Run) -> String {
        let id = wait::until("a sender", || async {
            Some(self.status(run).await?.sender).filter(|id| !id.is_empty()).ok_or("it has none".to_owned())
        })
        .await;
        let has_id = |server: &String| {
            let log = std::fs::read_to_string(run.cluster.local.daemon(server).expect("a server").log());
            log.expect("its log").lines().any(|line| line.contains("starting") && line.contains(&id))
        };
        run.servers.clone().into_iter().find(has_id).unwrap_or_else(|| panic!("no API server has the id {id}"))
    }

    /// Sets the API server that the round's expected alerts refer to.
    pub fn name_server(&mut self, run: &mut Run, server: &str) {
        let mut flags = run.daemon(server).launch().arguments.iter();
        let address = flags.find_map(|flag| flag.strip_prefix("--secure-listen=")).expect("an address");
        for alarm in &mut self.wanted {
            alarm.object = alarm.object.replace("ADDRESS", address);
            alarm.cause = alarm.cause.replace("SERVER", server);
        }
    }

    /// Checks that no notification has arrived yet, and that none arrives during `span`.
    pub async fn assert_no_notifications(&self, span: Duration) {
        tokio::time::sleep(span).await;
        self.check_notifications(AlertState::Nothing);
    }

    /// Waits until all expected alerts fire. The faults then last for `span`, during which no other notification may
    /// arrive.
    pub async fn until_firing(&self, run: &Run, span: Duration) {
        self.until_all(run, AlertState::Beginning).await;
        tokio::time::sleep(span).await;
        self.check_notifications(AlertState::Beginning);
    }

    /// Waits until all alerts have resolved and no notification can be in flight. Removes the target.
    pub async fn until_ended(self, run: &Run) {
        self.until_all(run, AlertState::End).await;
        wait::until("the cluster and the target to rest", || async {
            self.check_notifications(AlertState::End);
            has_no_problem(run).await?;
            let open = self.status(run).await?.alarms;
            if open.is_empty() { Ok(()) } else { Err(format!("{open:?}")) }
        })
        .await;
        run.minictl(&["alarms", "remove", self.name]).await;
        self.check_notifications(AlertState::End);
    }

    async fn until_all(&self, run: &Run, stage: AlertState) {
        let mut noted = 0;
        wait::until(&format!("the {stage:?} of each alarm of the round {}", self.name), || {
            let all = transitions_in(&self.receiver.requests());
            for news in all.iter().filter(|news| news.is_end == (stage == AlertState::End)).skip(noted) {
                run.journal.note(format_args!("{news:?}"));
                noted += 1;
            }
            let heard = self.check_notifications(stage);
            let missing = Vec::from_iter(self.wanted.iter().zip(heard).filter(|(_, heard)| *heard < stage));
            std::future::ready(if missing.is_empty() { Ok(()) } else { Err(format!("missing: {missing:#?}")) })
        })
        .await;
    }

    /// Fails on a transition that is unrelated, repeated, or beyond `furthest`. Returns the state of each expected
    /// alert.
    fn check_notifications(&self, furthest: AlertState) -> Vec<AlertState> {
        let requests = self.receiver.requests();
        let all = transitions_in(&requests);
        let mut heard = vec![AlertState::Nothing; self.wanted.len()];
        for news in &all {
            let index = self.wanted.iter().position(|alarm| alarm.kind == news.kind && alarm.object == news.object);
            let index = index.unwrap_or_else(|| panic!("an unrelated alarm: {news:?}"));
            let (before, now) = if news.is_end {
                (AlertState::Beginning, AlertState::End)
            } else {
                (AlertState::Nothing, AlertState::Beginning)
            };
            assert!(heard[index] == before && now <= furthest, "{news:?} is repeated or early: {all:#?}");
            assert!(
                self.wanted[index].has_cause(&news.cause),
                "want the cause {:?}: {news:?}",
                self.wanted[index].cause
            );
            heard[index] = now;
        }

        for (index, request) in requests.iter().enumerate() {
            let has_news = transitions_in(&requests[..=index]).len() > transitions_in(&requests[..index]).len();
            // A rise in severity resolves the warning, but is no transition.
            let is_rise = request.body.contains(r#""status":"resolved""#)
                && requests[..index].iter().all(|earlier| earlier.body != request.body);
            assert!(has_news || is_rise, "a message has no news: {}", request.body);
        }
        heard
    }

    async fn status(&self, run: &Run) -> Result<AlarmTargetStatus, String> {
        let stored = run.client().get_object(Kind::AlarmTarget, "", self.name).await;
        Ok(AlarmTarget::read(&stored.map_err(|error| error.to_string())?).expect("a target").status)
    }
}

async fn has_no_problem(run: &Run) -> Result<(), String> {
    for server in &run.load.servers {
        let list = server.problems("").await.map_err(|error| error.to_string())?;
        if !list.problems.is_empty() || !list.doubts.is_empty() {
            // Each query takes several milliseconds in a debug build.
            tokio::time::sleep(Duration::from_millis(500)).await;
            return Err(format!("{list:?}"));
        }
    }
    Ok(())
}
