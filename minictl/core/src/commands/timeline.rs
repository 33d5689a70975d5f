//! `timeline`: shows how long each stage of a pod's startup took.

use clap::Args;
use minipod_proto::Resource;
use minipod_proto::v1::{Pod, Timeline, TimelineRequest};

use crate::args::JsonFormat;
use crate::connection::Connection;
use crate::console::{print, print_note};
use crate::error::CliError;
use crate::targets;
use crate::view::timeline;

/// The arguments of `minictl timeline`.
#[derive(Debug, Args)]
pub struct TimelineArgs {
    /// Pod name.
    pub pod: String,
    /// Output format: json prints the stages with full timestamps.
    #[arg(short, long, value_enum)]
    pub output: Option<JsonFormat>,
}

/// Prints the stages. If the pod's node is unreachable, prints only the stages that the pod's status shows.
pub async fn run(connection: &Connection, options: &TimelineArgs) -> Result<(), CliError> {
    let name = targets::pod_name(&options.pod)?;
    let pod: Pod = connection.client.get(&connection.namespace, name).await?;
    let recorded = recorded(connection, &pod).await?;
    if let Some(note) = timeline::note(&pod, &recorded) {
        print_note!("{note}");
    }

    let rows = timeline::rows(&pod, &recorded);
    match options.output {
        Some(JsonFormat::Json) => print(&timeline::json(&pod, &rows)),
        None => print(&timeline::table(&pod, &rows, minipod_clock::now().into())),
    }
}

/// The times that the API server and the pod's node have recorded.
pub async fn recorded(connection: &Connection, pod: &Pod) -> Result<Timeline, CliError> {
    let request = TimelineRequest { namespace: pod.namespace().into(), pod: pod.name().into(), uid: pod.uid().into() };
    Ok(connection.client.timeline(request).await?)
}
