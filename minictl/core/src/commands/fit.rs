//! `fit`: shows on which nodes pods would run, without creating them.

use clap::Args;
use minipod_proto::Kind;
use minipod_proto::v1::{FitRequest, Pod, object};

use crate::args::ExplanationFormat;
use crate::connection::Connection;
use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::manifests;
use crate::view::explanation;

/// The arguments of `minictl fit`.
#[derive(Debug, Args)]
pub struct FitArgs {
    /// Manifest file with pods, directory of manifests, or - for stdin. Can be repeated.
    #[arg(short, long = "filename", required = true, value_name = "FILE")]
    pub files: Vec<String>,
    /// Process the directories given with -f recursively.
    #[arg(short = 'R', long)]
    pub recursive: bool,
    /// Number of copies of each pod to simulate.
    #[arg(short = 'n', long, default_value_t = 1, value_name = "NUMBER",
        value_parser = clap::value_parser!(i32).range(1..=10_000))]
    pub copies: i32,
    /// Namespace [default: the context's namespace, or default]. In this command, -n sets the number of copies.
    #[arg(long, value_name = "NAME", help_heading = "Connection")]
    pub namespace: Option<String>,
    /// Output format: wide shows every node's reason for the first pod that does not fit; json shows everything.
    #[arg(short, long, value_enum)]
    pub output: Option<ExplanationFormat>,
}

/// Asks the scheduler where the pods in the manifests would run. Prints a table with a row for each node, or JSON.
pub async fn run(connection: &Connection, options: &FitArgs) -> Result<(), CliError> {
    let mut pods: Vec<Pod> = Vec::new();
    for object in manifests::read(connection, &options.files, options.recursive)? {
        let kind = object.kind_of().map_or("object", Kind::name);
        let key = object.key();
        match manifests::for_creation(object).kind {
            Some(object::Kind::Pod(pod)) => pods.push(pod),
            // This is not an error, because manifests often have other objects that the pods need.
            _ => print_stderr!("{kind} {key} is passed over: only pods are placed"),
        }
    }

    if pods.is_empty() {
        return Err(CliError::usage(
            format!("no pods in {}", options.files.join(", ")),
            "fit places objects of kind Pod",
        ));
    }

    let fit = connection.client.fit(FitRequest { pods, count: options.copies }).await?;
    match options.output {
        Some(ExplanationFormat::Json) => print(&explanation::fit_json(&fit)),
        other => print(&explanation::fit_text(&fit, other.is_some())),
    }
}
