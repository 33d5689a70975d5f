//! `minictl logs ingress/NAME` and `logs httproute/NAME`: prints a site's access log from the gateways, the built-in
//! ingress proxies on the nodes.

use std::collections::BTreeMap;
use std::time::Duration;

use minipod_proto::v1::{AccessLogRequest, Time};
use minipod_routing::control::AccessLogEntry;

use super::LogsArgs;
use crate::connection::Connection;
use crate::console::{print, print_json_items, print_json_line, print_warning};
use crate::error::CliError;
use crate::gateway::{self, sites};
use crate::objects;
use crate::view::json;

/// The polling interval with `--follow`.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub async fn run(connection: &Connection, options: &LogsArgs, served: sites::RouteObject<'_>) -> Result<(), CliError> {
    if let Some(option) = option_of_pods(options) {
        let hint = "the log of requests has --follow, --tail, --since and --since-time";
        return Err(CliError::usage(format!("{option} works only for the logs of pods"), hint));
    }

    let since =
        options.since.and_then(|age| minipod_clock::now().checked_sub(age)).map(Time::from).or(options.since_time);
    let first_ms = since.and_then(|time| u64::try_from(time.unix_ms()).ok()).unwrap_or(0);
    let mut tail = options.tail.and_then(|lines| usize::try_from(lines).ok());
    let namespace = connection.namespace.clone();
    let mut request = AccessLogRequest {
        namespace,
        name: served.name.to_owned(),
        kind: served.kind.to_owned(),
        cursors: BTreeMap::new(),
    };

    let mut reported = BTreeMap::new();
    loop {
        let response = connection.client.access_log(request.clone()).await?;
        for (node, problem) in response.problems.iter().filter(|(node, problem)| reported.get(*node) != Some(*problem))
        {
            print_warning!("the log lacks requests of node {node}: {problem}");
        }

        let read = response.entries.iter().map(|json| serde_json::from_slice::<AccessLogEntry>(json));
        let mut entries = read.collect::<Result<Vec<_>, _>>().map_err(objects::unreadable)?;
        entries.retain(|entry| entry.time_ms >= first_ms);
        let skipped = tail.take().map_or(0, |lines| entries.len().saturating_sub(lines));
        let shown = entries[skipped..].iter();
        match options.output {
            None => print(&shown.map(gateway::view::access).collect::<String>())?,
            Some(_) if options.follow => {
                shown.map(json::logs::request).try_for_each(|entry| print_json_line(&entry))?
            }
            Some(_) => print_json_items(shown.map(json::logs::request))?,
        }
        if !options.follow {
            return Ok(());
        }

        reported = response.problems;
        request.cursors = response.cursors;
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// The first specified flag that does not apply to an Ingress.
fn option_of_pods(options: &LogsArgs) -> Option<&'static str> {
    let given = [
        ("a container", options.named.is_some() || !options.container.is_empty()),
        ("--selector", !options.selector.is_empty()),
        ("--all-pods", options.all_pods),
        ("--all-containers", options.all_containers),
        ("--prefix", options.prefix),
        ("--previous", options.previous),
        ("--limit-bytes", options.limit_bytes.is_some()),
        ("--pod-running-timeout", options.pod_running_timeout.is_some()),
        ("--raw", options.raw),
        ("--gone", options.wants_deleted_pods()),
    ];
    given.into_iter().find(|(_, is_given)| *is_given).map(|(option, _)| option)
}
