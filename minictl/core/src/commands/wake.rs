//! `minictl wake`: wakes sleeping workloads (paused or scaled to zero while idle), and keeps them awake for a while.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::{ArgAction, Args};
use futures_util::StreamExt;
use minipod_proto::sleep::MAX_HOLD_S;
use minipod_proto::{Kind, templates};

use crate::args::duration;
use crate::connection::Connection;
use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::objects;
use crate::sleep_workloads::{self, SleepWorkload};
use crate::targets::{self, TargetArgs};
use crate::view::text;
use crate::waking::{self, AwaitedPods};

/// The number of workloads that are woken concurrently. Each polls the API server several times a second.
const MAX_CONCURRENT_WAKES: usize = 8;

/// The arguments of `minictl wake`.
#[derive(Debug, Args)]
pub struct WakeArgs {
    #[command(flatten)]
    pub(crate) objects: TargetArgs,
    /// Select all resources of the given kind.
    #[arg(long)]
    pub all: bool,
    /// How long to keep the workload awake even if idle, counted from its first ready pod. At most 24h.
    #[arg(long = "for", value_name = "DURATION", default_value = "1m", value_parser = hold)]
    pub hold: Duration,
    /// Wait until all pods are ready.
    #[arg(long, action = ArgAction::Set, default_value_t = true, num_args = 0..=1, require_equals = true,
        default_missing_value = "true", value_name = "BOOL")]
    pub wait: bool,
    /// Maximum time to wait [default: the workload's minipod.dev/wake-timeout, per pod for a StatefulSet].
    #[arg(long, value_parser = duration, value_name = "DURATION")]
    pub timeout: Option<Duration>,
}

fn hold(text: &str) -> Result<Duration, String> {
    let allowed = Duration::from_secs(1)..=Duration::from_secs(MAX_HOLD_S.into());
    let time = duration(text).ok().filter(|time| allowed.contains(time));
    time.ok_or_else(|| "want a duration from 1s to 24h, such as 10m".to_owned())
}

/// Wakes each workload, even if another one fails.
pub async fn run(connection: &Connection, options: &WakeArgs) -> Result<(), CliError> {
    let chosen = choose(connection, options).await?;
    if let [only] = &chosen[..] {
        return wake(connection, options, only).await;
    }

    let wakes: Vec<_> = chosen.iter().map(|sleep_workload| wake(connection, options, sleep_workload)).collect();
    let mut results = futures_util::stream::iter(wakes).buffer_unordered(MAX_CONCURRENT_WAKES);
    let mut failed = 0;
    while let Some(result) = results.next().await {
        if let Err(error) = result {
            print_stderr!("error: {}", text::line(&error.message_with_causes()));
            failed += 1;
        }
    }

    if failed == 0 { Ok(()) } else { Err(CliError::PartlyFailed { failed, all: chosen.len() }) }
}

/// The workloads to wake, each once even if several Services select it.
async fn choose(connection: &Connection, options: &WakeArgs) -> Result<Vec<SleepWorkload>, CliError> {
    let TargetArgs { targets: words, select } = &options.objects;
    let can_sleep = |kind: &Kind| *kind == Kind::Service || templates::SLEEPING_KINDS.contains(kind);
    if let Some(kind) = targets::parse(words)?.iter().map(|target| target.kind).find(|kind| !can_sleep(kind)) {
        let hint = "want deployment/NAME, statefulset/NAME or service/NAME";
        return Err(CliError::usage(format!("this command does not work with {}", kind.plural()), hint));
    }

    let chosen = targets::choose(connection, words, select, options.all).await?;
    if chosen.is_empty() {
        print_stderr!("nothing found");
    }

    let mut by_uid = BTreeMap::new();
    for target in chosen {
        let kind = target.kind;
        let is_named = target.object.is_none();
        let object = target.read(connection).await?;
        let mut found = sleep_workloads::behind(connection, &object).await;

        // A workload that is scaled to 0 is an error only if the user specified it by name.
        found.retain(|it| it.replicas > 0 || (is_named && kind != Kind::Service));
        if found.is_empty() {
            let fact = if kind == Kind::Service { "has no workload that you can wake" } else { "does not sleep" };
            print(&format!("{} {fact}\n", objects::name(&object)))?;
        }
        by_uid.extend(found.into_iter().map(|it| (it.object.meta().uid.clone(), it)));
    }

    Ok(by_uid.into_values().collect())
}

async fn wake(connection: &Connection, options: &WakeArgs, sleep_workload: &SleepWorkload) -> Result<(), CliError> {
    if sleep_workload.replicas == 0 {
        let hint = format!("give it one: minictl scale {} --replicas=1", sleep_workload.argument());
        return Err(CliError::failed(format!("{} has 0 replicas", sleep_workload.name()), hint));
    }

    waking::request(connection, sleep_workload, options.hold, "").await?;
    if options.wait {
        let timeout = options.timeout.unwrap_or_else(|| sleep_workload.time_to_wake());
        waking::until_awake(connection, sleep_workload, AwaitedPods::All, timeout).await?;
    }
    print(&format!("{} {}\n", sleep_workload.name(), if options.wait { "is awake" } else { "wakes" }))
}
