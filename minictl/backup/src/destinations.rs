//! `minictl backup destinations`: lists the node directories and S3 buckets that store backups. Administrators see the
//! total usage, and namespace-scoped users see their own.

use clap::Args;
use futures_util::future::join_all;
use minictl_core::args::WideFormat;
use minictl_core::connection::Connection;
use minictl_core::console::{print, print_json_items, print_stderr, report_all};
use minictl_core::error::CliError;
use minictl_core::volumes::operations::named;
use minipod_client::{ClientError, Query};
use minipod_proto::Kind;
use minipod_proto::data_kinds::BackupDestination;
use minipod_proto::v1::BackupName;

use super::repository::DEFINE;
use crate::view::{self, DestinationRow};

#[derive(Debug, Args)]
pub struct DestinationsArgs {
    /// Output format: for administrators, wide adds the allowed namespaces, the bandwidth and per-namespace usage.
    #[arg(short, long, value_enum)]
    output: Option<WideFormat>,
}

/// Prints all destinations, and then fails if one of them cannot be read.
pub async fn run(connection: &Connection, options: &DestinationsArgs) -> Result<(), CliError> {
    let client = &connection.client;
    let only_name = |name: &String| BackupDestination { metadata: named("", name), ..Default::default() };
    let (all, is_whole): (Vec<_>, _) = match client.list_objects(Kind::BackupDestination, &Query::all()).await {
        Err(ClientError::Denied { .. }) => {
            (client.backup_destinations(&connection.namespace).await?.iter().map(only_name).collect(), false)
        }
        listed => (listed?.items.iter().filter_map(BackupDestination::read).collect(), true),
    };

    let is_json = options.output == Some(WideFormat::Json);
    if all.is_empty() && !is_json {
        print_stderr!("no destinations; an administrator defines one: {DEFINE}");
        return Ok(());
    }

    let namespace = connection.scope(is_whole);
    let responses = join_all(all.iter().map(|stored| async move {
        let destination = stored.metadata.name.clone();
        client.backup_usage(&BackupName { destination, namespace: namespace.to_owned(), name: String::new() }).await
    }));

    let mut rows = Vec::new();
    let mut errors = Vec::new();
    for (destination, answer) in all.iter().zip(responses.await) {
        rows.push(DestinationRow { destination, usage: answer.map_err(|error| errors.push(error.into())).ok() });
    }

    if is_json {
        let printed = print_json_items(rows.iter().map(view::json::destination));
        return report_all(errors, all.len()).and(printed);
    }

    let table = match is_whole {
        true => view::destinations(&rows, options.output.is_some(), minipod_clock::now().into()),
        false => view::shares(&rows, namespace),
    };
    print(&table.render(true))?;
    report_all(errors, all.len())
}
