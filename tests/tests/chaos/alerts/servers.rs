//! Tests that API server, datastore and scheduler faults raise the expected alerts. The *sender* is the API server that
//! delivers notifications to the alert receiver.

use super::UNTIL_END;
use super::round::Round;
use crate::disruptions::Disruption;
use crate::faults::disks;
use crate::run::Run;

/// Runs one round of disruptions whose expected alerts refer to `server`.
async fn play(run: &mut Run, mut round: Round, server: &str, disruptions: &[Disruption]) {
    round.name_server(run, server);
    disruptions.iter().for_each(|disruption| run.inject(disruption));
    round.until_firing(run, UNTIL_END).await;
    run.heal();
    round.until_ended(run).await;
}

/// Another server must take over sending. When the suspended server resumes, it still believes that it is the sender.
pub async fn lose_sender(run: &mut Run) {
    let round = Round::begin(run, "dead-sender").await;
    let sender = round.sender(run).await;
    play(run, round, &sender, &[Disruption::Kill(sender.clone())]).await;

    let round = Round::begin(run, "stopped-sender").await;
    let sender = round.sender(run).await;
    play(run, round, &sender, &[Disruption::Stop(sender.clone())]).await;
}

pub async fn fail_servers(run: &mut Run) {
    let round = Round::begin(run, "dead-leader").await;
    let leader = run.leader().await;
    play(run, round, &leader, &[Disruption::Kill(leader.clone())]).await;

    let round = Round::begin(run, "failing-syncs").await;
    let server = run.any_server();
    play(run, round, &server, &[Disruption::FailSyncs(server.clone())]).await;
}

/// The server that loses quorum is the sender in the first round, and a different server in the second.
pub async fn lose_quorum(run: &mut Run) {
    let round = Round::begin(run, "minority").await;
    let sender = round.sender(run).await;
    play(run, round, &sender, &[Disruption::CutFromStore(sender.clone())]).await;

    let round = Round::begin(run, "no-majority").await;
    let sender = round.sender(run).await;
    let survivor = run.servers.iter().find(|server| **server != sender).expect("another server").clone();
    let kills = Vec::from_iter(run.servers.iter().filter(|server| **server != survivor).cloned().map(Disruption::Kill));
    play(run, round, &survivor, &kills).await;
}

/// No pod is pending, so only the missing connections reveal that the schedulers are gone.
pub async fn kill_schedulers_and_fill_store(run: &mut Run) {
    let round = Round::begin(run, "scheduler-and-quota").await;
    run.schedulers.clone().into_iter().for_each(|scheduler| run.inject(&Disruption::Kill(scheduler)));
    let (ballast, _) = disks::fill_store(run).await;
    round.until_firing(run, UNTIL_END).await;
    run.heal();
    let delete = ["delete", "configmap", "--ignore-not-found"].into_iter().chain(ballast.iter().map(String::as_str));
    run.minictl(&Vec::from_iter(delete)).await;
    round.until_ended(run).await;
}
