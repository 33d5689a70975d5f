//! `minictl events`: lists events. A shorthand for `get events`.

use clap::Args;

use super::get::{self, GetArgs};
use crate::args::Format;
use crate::connection::Connection;
use crate::error::CliError;
use crate::targets::{self, SelectArgs, Target, TargetArgs};

/// The arguments of `minictl events`.
#[derive(Debug, Args)]
pub struct EventsArgs {
    /// Show only the events of this resource.
    #[arg(long = "for", value_name = "KIND/NAME")]
    pub about: Option<String>,
    /// Show only events of this type: Normal or Warning.
    #[arg(long, value_name = "TYPE", value_delimiter = ',', value_parser = event_type)]
    pub(crate) types: Vec<String>,
    /// List events across all namespaces.
    #[arg(short = 'A', long)]
    pub all_namespaces: bool,
    /// Output format, as for get [default: a table].
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<Format>,
    /// After listing, watch for new events.
    #[arg(short, long)]
    pub watch: bool,
    /// Don't print headers.
    #[arg(long)]
    pub(crate) no_headers: bool,
}

/// Parses an event type in upper or lower case.
fn event_type(text: &str) -> Result<String, String> {
    let known = ["Normal", "Warning"].into_iter().find(|known| known.eq_ignore_ascii_case(text));
    known.map(str::to_owned).ok_or_else(|| "want Normal or Warning".to_owned())
}

/// Prints the events, with `--for` only those about one object.
pub async fn run(connection: &Connection, options: &EventsArgs) -> Result<(), CliError> {
    let mut fields = Vec::new();
    if let Some(about) = &options.about {
        let targets = targets::parse(std::slice::from_ref(about))?;
        let [Target { kind, names }] = targets.as_slice() else { return Ok(()) };
        let [name] = names.as_slice() else {
            return Err(CliError::usage(format!("{about:?} is not KIND/NAME"), "minictl events --for pod/NAME"));
        };
        fields.push(format!("involvedObject.kind={},involvedObject.name={name}", kind.name()));
    }

    // There are only two event types. If the user specifies both, no filter is needed.
    if let [only] = options.types.as_slice() {
        fields.push(format!("type={only}"));
    }

    let select = SelectArgs {
        all_namespaces: options.all_namespaces,
        field_selector: fields.join(","),
        ..SelectArgs::default()
    };
    let options = GetArgs {
        target: TargetArgs { targets: vec!["events".to_owned()], select },
        output: options.output.clone(),
        watch: options.watch,
        no_headers: options.no_headers,
        ..GetArgs::default()
    };
    get::run(connection, &options).await
}
