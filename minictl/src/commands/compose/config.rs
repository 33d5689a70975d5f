//! `compose config`: prints the objects of a project.

use clap::Args;
use minipod_compose_file::ComposeOptions;
use minipod_proto::{Kind, manifest};

use super::changes::ServiceSelection;
use super::project;
use crate::console::{print, print_note};
use crate::error::CliError;
use crate::objects;

/// This is no base64, so nobody can overwrite a real value with it.
const HIDDEN: &str = "(hidden)";

#[derive(Debug, Args)]
pub struct ComposeConfigArgs {
    /// Only these services, and those that they depend on.
    #[arg(value_name = "SERVICE")]
    services: Vec<String>,
    /// Print the values of Secrets too. kubectl needs them.
    #[arg(long)]
    show_secrets: bool,
    /// Print only the names of the services.
    #[arg(long = "services")]
    lists_services: bool,
    /// Only check the project.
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
