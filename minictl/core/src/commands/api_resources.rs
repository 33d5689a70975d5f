//! `minictl api-resources`: lists the resource types that the cluster serves.

use clap::Args;
use serde::Serialize;

use crate::connection::Connection;
use crate::console::{print, print_json_items};
use crate::error::CliError;
use crate::resources::{self, HttpResource};
use crate::view::table::Table;

/// The arguments of `minictl api-resources`.
#[derive(Debug, Args)]
pub struct ApiResourcesArgs {
    /// Limit to resources in this API group; '' is the core group.
    #[arg(long, value_name = "GROUP")]
    pub(crate) api_group: Option<String>,
    /// Limit to namespaced resources (true) or cluster-scoped resources (false).
    #[arg(long, value_name = "BOOL")]
    pub namespaced: Option<bool>,
    /// Output format: wide adds the verbs, name prints only names, json prints everything.
    #[arg(short, long, value_name = "FORMAT", value_parser = ["wide", "name", "json"])]
    pub output: Option<String>,
    /// Don't print headers.
    #[arg(long)]
    pub(crate) no_headers: bool,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ResourceJson {
    name: String,
    short_names: Vec<String>,
    api_version: String,
    namespaced: bool,
    kind: String,
    verbs: Vec<String>,
}

impl From<HttpResource> for ResourceJson {
    fn from(resource: HttpResource) -> Self {
        let HttpResource { api_version, plural, kind, short_names, is_namespaced, verbs, .. } = resource;
        Self { name: plural, short_names, api_version, namespaced: is_namespaced, kind, verbs }
    }
}

/// Prints a row for each kind, in its preferred version.
pub async fn run(connection: &Connection, options: &ApiResourcesArgs) -> Result<(), CliError> {
    let group =
        |resource: &HttpResource| resource.api_version.split_once('/').map_or("", |(group, _)| group).to_owned();
    let mut all = resources::discover(connection).await?;
    all.retain(|one| one.is_preferred && options.namespaced.is_none_or(|wanted| wanted == one.is_namespaced));
    all.retain(|one| options.api_group.as_ref().is_none_or(|wanted| *wanted == group(one)));
    all.sort_by_cached_key(|one| (group(one), one.plural.clone()));
    if options.output.as_deref() == Some("json") {
        return print_json_items(all.into_iter().map(ResourceJson::from));
    }
    if options.output.as_deref() == Some("name") {
        let name =
            |one: &HttpResource| format!("{}.{}", one.plural, group(one)).trim_end_matches('.').to_owned() + "\n";
        return print(&all.iter().map(name).collect::<String>());
    }

    let width = if options.output.is_some() { 6 } else { 5 };
    let mut table = Table::new(&["NAME", "SHORTNAMES", "APIVERSION", "NAMESPACED", "KIND", "VERBS"][..width]);
    for HttpResource { api_version, plural, kind, short_names, is_namespaced, verbs, .. } in all {
        table.row(
            [plural, short_names.join(","), api_version, is_namespaced.to_string(), kind, verbs.join(",")]
                .into_iter()
                .take(width),
        );
    }

    print(&table.render(!options.no_headers))
}
