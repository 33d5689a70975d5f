//! `get` for custom resources. The server renders their table, because the CustomResourceDefinition defines the
//! columns.

use minipod_columns::jsonpath::join;
use minipod_kube_schema::{elements, text};
use serde_json::Value;

use super::{GetArgs, show, sort};
use crate::args::{Format, SimpleFormat};
use crate::connection::Connection;
use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::resources::HttpResource;
use crate::view::table::Table;

const TABLE: &str = "application/json;as=Table;v=v1;g=meta.k8s.io";

/// Prints the named or the selected objects.
pub async fn run(
    connection: &Connection,
    options: &GetArgs,
    resource: &HttpResource,
    names: &[String],
) -> Result<(), CliError> {
    let is_table = matches!(options.output, None | Some(Format::Simple(SimpleFormat::Wide)));
    let changes_table = options.sort_by.is_some() || options.show_labels || !options.label_columns.is_empty();
    if options.watch || options.watch_only || (is_table && changes_table) {
        let message = "minictl does not watch custom resources, and does not sort or extend their table";
        return Err(CliError::usage(message, "use kubectl; `minictl kubeconfig` gives it your credentials"));
    }
    if !names.is_empty() {
        options.check_names_only()?;
    }

    let printed = async {
        if is_table {
            return print_table(
                options,
                resource,
                &resource.read(connection, names, &options.target.select, TABLE).await?,
            );
        }

        let mut found = resource.objects(connection, names, &options.target.select).await?;
        options.sort_by.iter().for_each(|path| sort::sort(&mut found, path));
        show(connection, options, &[], &found, names.len() == 1)
    };
    match printed.await {
        Err(CliError::Client(error)) if error.is_not_found() && options.ignore_not_found => Ok(()),
        printed => printed,
    }
}

/// Prints the rows of the server's tables as one table.
fn print_table(options: &GetArgs, resource: &HttpResource, tables: &[Value]) -> Result<(), CliError> {
    let has_namespace = resource.is_namespaced && options.target.select.all_namespaces;
    let columns = tables.iter().take(1).flat_map(|table| elements(&table["columnDefinitions"])).enumerate();
    let shown: Vec<_> = columns.filter(|(_, column)| column["priority"] == 0 || options.columns().wide).collect();
    let mut titles = Vec::from_iter(has_namespace.then(|| "NAMESPACE".to_owned()));
    titles.extend(shown.iter().map(|(_, column)| text(&column["name"]).to_uppercase()));

    let mut table = Table::new(&titles);
    for row in tables.iter().flat_map(|table| elements(&table["rows"])) {
        let namespace = has_namespace.then(|| &row["object"]["metadata"]["namespace"]);
        let cells = namespace.into_iter().chain(shown.iter().map(|(position, _)| &row["cells"][*position]));
        table.row(cells.map(|cell| if cell.is_null() { "<none>".to_owned() } else { join(&[cell], "") }));
    }

    if table.is_empty() {
        print_stderr!("nothing found");
        return Ok(());
    }
    print(&table.render(!options.no_headers))
}
