//! The flags of `minictl get`.

use clap::Args;
use minipod_columns::jsonpath::Path;

use crate::args::{Format, SimpleFormat};
use crate::error::CliError;
use crate::targets::TargetArgs;
use crate::view::columns::Columns;

/// The arguments of `minictl get`.
#[derive(Debug, Default, Args)]
pub struct GetArgs {
    #[command(flatten)]
    pub(crate) target: TargetArgs,
    /// Output format: wide, json, yaml, name, jsonpath=TEMPLATE or custom-columns=TITLE:PATH,… [default: a table].
    #[arg(short, long, value_name = "FORMAT")]
    pub output: Option<Format>,
    /// After listing, watch for changes.
    #[arg(short, long)]
    pub watch: bool,
    /// Watch for changes without listing first.
    #[arg(long)]
    pub(crate) watch_only: bool,
    /// With -w, include the event type (ADDED, MODIFIED or DELETED), as a column or as {"type": …, "object": …}.
    #[arg(long)]
    pub(crate) output_watch_events: bool,
    /// Sort by this JSONPath expression, such as .metadata.creationTimestamp.
    #[arg(long, value_name = "PATH", value_parser = Path::parse)]
    pub sort_by: Option<Path>,
    /// Treat a missing resource as success.
    #[arg(long)]
    pub(crate) ignore_not_found: bool,
    /// Don't print headers.
    #[arg(long)]
    pub(crate) no_headers: bool,
    /// Labels to show as columns, such as app,tier.
    #[arg(short = 'L', long, value_name = "LABEL", value_delimiter = ',')]
    pub(crate) label_columns: Vec<String>,
    /// Show all labels as the last column.
    #[arg(long)]
    pub(crate) show_labels: bool,
}

impl GetArgs {
    /// Fails if the command line has `-A`, `-l` or `--field-selector`. Call it when objects are specified by name.
    pub(crate) fn check_names_only(&self) -> Result<(), CliError> {
        let select = &self.target.select;
        if select.all_namespaces || !select.selector.is_empty() || !select.field_selector.is_empty() {
            return Err(CliError::usage(
                "names and a selection do not go together",
                "leave out the names, or -A, -l and --field-selector",
            ));
        }
        Ok(())
    }

    /// Whether the word `all` has kubectl's meaning: pods, Services and workloads. It has that meaning only for the
    /// built-in tables. Elsewhere it means pods, because scripts written for earlier versions rely on that.
    pub(crate) fn shows_all_kinds(&self) -> bool {
        let is_table = matches!(self.output, None | Some(Format::Simple(SimpleFormat::Wide)));
        let has_all = |kinds: &str| kinds.split(',').any(|kind| kind.eq_ignore_ascii_case("all"));
        is_table
            && !self.watch
            && !self.watch_only
            && matches!(self.target.targets.as_slice(), [kinds] if has_all(kinds))
    }

    /// The column options for the built-in tables (not for `-o custom-columns`).
    pub fn columns(&self) -> Columns<'_> {
        Columns {
            namespace: self.target.select.all_namespaces,
            wide: self.output == Some(Format::Simple(SimpleFormat::Wide)),
            keys: &self.label_columns,
            labels: self.show_labels,
            kind: self.shows_all_kinds(),
            api_servers: None,
        }
    }
}
