//! `minictl compose config`: prints the Kubernetes objects generated for a Compose project.

use clap::Args;
use minipod_compose_file::ComposeOptions;
use minipod_proto::{Kind, manifest};

use super::changes::ServiceSelection;
use super::project;
use crate::console::{print, print_note};
use crate::error::CliError;
use crate::objects;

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
    #[arg(short, long)]
    quiet: bool,
}

pub fn run(project: ComposeOptions, options: &ComposeConfigArgs) -> Result<(), CliError> {
    let (_, plan) = project::read(&ComposeOptions { services: options.services.clone(), ..project })?;
    let choice = ServiceSelection::new(&plan, &options.services, true);
    if options.quiet {
        return Ok(());
    }
    if options.lists_services {
        return choice.services(&plan).try_for_each(|service| print(&format!("{}\n", service.name)));
    }

    let mut has_hidden = false;
    for object in choice.objects(&plan) {
        let mut json = objects::json(object);
        if object.kind_of() == Some(Kind::Secret) && !options.show_secrets {
            let data = json.get_mut("data").and_then(|data| data.as_object_mut());
            data.into_iter().flat_map(|data| data.values_mut()).for_each(|value| *value = HIDDEN.into());
            has_hidden = true;
        }
        print(&format!("---\n{}", manifest::value_to_yaml(json)))?;
    }

    if has_hidden {
        print_note!("the values of Secrets are hidden; to apply these objects, add --show-secrets");
    }
    Ok(())
}
