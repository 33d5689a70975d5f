//! `minictl compose config`: prints the Kubernetes objects generated for a Compose project.

use clap::Args;
use minictl_core::args::JsonArgs;
use minictl_core::console::{print, print_json, print_json_items, print_note};
use minictl_core::error::CliError;
use minictl_core::objects;
use minipod_compose_file::ComposeOptions;
use minipod_proto::{Kind, manifest};
use serde::Serialize;

use super::changes::ServiceSelection;
use super::notes::{self, NoteDetail};
use super::project;

/// Placeholder for Secret values. It is invalid base64, so applying it cannot overwrite a real value.
const HIDDEN: &str = "(hidden)";

#[derive(Debug, Args)]
pub struct ComposeConfigArgs {
    /// Limit to these services and their dependencies.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Include Secret values, which are required to apply the output with kubectl.
    #[arg(long)]
    show_secrets: bool,
    /// Print only the service names.
    #[arg(long = "services")]
    lists_services: bool,
    /// Only validate the project.
    #[arg(short, long, conflicts_with = "output")]
    quiet: bool,
    #[command(flatten)]
    output: JsonArgs,
}

/// A Kubernetes `List`, which `apply` accepts.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ObjectList {
    api_version: &'static str,
    kind: &'static str,
    items: Vec<serde_json::Value>,
}

pub fn run(project: ComposeOptions, options: &ComposeConfigArgs) -> Result<(), CliError> {
    let (_, plan) = project::read(&ComposeOptions { services: options.services.clone(), ..project })?;
    let choice = ServiceSelection::new(&plan, &options.services, true);
    notes::print(&plan, NoteDetail::All);
    if options.quiet {
        return Ok(());
    }
    if options.lists_services && options.output.is_json() {
        return print_json_items(choice.services(&plan).map(|service| &service.name));
    }
    if options.lists_services {
        return choice.services(&plan).try_for_each(|service| print(&format!("{}\n", service.name)));
    }

    let mut items = Vec::new();
    let mut has_hidden = false;
    for object in choice.objects(&plan) {
        let mut json = objects::json(object);
        if object.kind_of() == Some(Kind::Secret) && !options.show_secrets {
            let data = json.get_mut("data").and_then(|data| data.as_object_mut());
            data.into_iter().flat_map(|data| data.values_mut()).for_each(|value| *value = HIDDEN.into());
            has_hidden = true;
        }
        items.push(json);
    }

    if options.output.is_json() {
        print_json(&ObjectList { api_version: "v1", kind: "List", items })?;
    } else {
        items.into_iter().try_for_each(|json| print(&format!("---\n{}", manifest::value_to_yaml(json))))?;
    }

    if choice.services(&plan).any(|service| !service.uploads.is_empty()) {
        print_note!("here each mounted directory is a PVC that waits for an upload; `up` may choose other places");
    }
    if has_hidden {
        print_note!("the values of Secrets are hidden; to apply these objects, add --show-secrets");
    }
    Ok(())
}
