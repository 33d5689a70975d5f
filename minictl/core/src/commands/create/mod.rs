//! `minictl create`: creates objects from manifests, or a single object from flags. It also prints ServiceAccount
//! credentials (the `Login` subcommands).

mod credentials;
mod deployment;
mod object;
mod roles;

use clap::{Args, Subcommand};
use minipod_client::HttpRequest;
use minipod_proto::manifest;
use minipod_proto::v1::Object;

use crate::args::{DryRun, SimpleFormat};
use crate::connection::Connection;
use crate::console::{self, print};
use crate::error::CliError;
use crate::resources::{self, ResourceCatalog};
use crate::{manifests, objects};
use credentials::CredentialsCommand;
use deployment::DeploymentArgs;
use object::NewObject;
use roles::RbacCommand;

/// The arguments of `minictl create`.
#[derive(Debug, Args)]
#[command(subcommand_negates_reqs = true)]
pub struct CreateArgs {
    /// Manifest file, directory of manifests (*.yaml, *.yml, *.json), or - for stdin. Can be repeated.
    #[arg(short, long = "filename", required = true, value_name = "FILE")]
    pub files: Vec<String>,
    /// Process the directories given with -f recursively.
    #[arg(short = 'R', long)]
    pub recursive: bool,
    /// Validate the request on the server without persisting it. With client, an object generated from flags is only
    /// printed, not sent.
    #[arg(
        long,
        global = true,
        value_enum,
        value_name = "MODE",
        num_args = 0..=1,
        require_equals = true,
        default_value = "none",
        default_missing_value = "server",
        hide_default_value = true
    )]
    pub dry_run: DryRun,
    /// Output format [default: one line per object].
    #[arg(short, long, global = true, value_enum)]
    pub output: Option<SimpleFormat>,
    #[command(subcommand)]
    pub(crate) new: Option<CreateCommand>,
}

impl CreateArgs {
    /// Whether nothing is sent. `--dry-run=client` skips the server only for an object generated from flags. Objects
    /// from manifests always go to the server, which validates them.
    pub fn is_offline(&self) -> bool {
        self.new.is_some() && self.dry_run == DryRun::Client
    }
}

/// The `create` subcommands, which need no manifest.
#[derive(Debug, Subcommand)]
pub(crate) enum CreateCommand {
    /// Create a Deployment.
    #[command(visible_alias = "deploy")]
    Deployment(DeploymentArgs),
    #[command(flatten)]
    Object(NewObject),
    #[command(flatten)]
    Access(RbacCommand),
    #[command(flatten)]
    Login(CredentialsCommand),
}

/// Creates every object. Continues after an error, and fails at the end.
pub async fn run(connection: &Connection, options: &CreateArgs) -> Result<(), CliError> {
    let objects = match &options.new {
        Some(_) if !options.files.is_empty() => {
            return Err(CliError::usage("an object is made of a manifest or without one", "leave out -f"));
        }
        Some(CreateCommand::Login(_)) if options.dry_run.is_on() => {
            return Err(CliError::usage(
                "credentials have no dry run, because nothing is stored",
                "leave out --dry-run",
            ));
        }
        Some(CreateCommand::Login(new)) => return credentials::run(connection, new, options.output).await,
        Some(CreateCommand::Access(new)) => vec![roles::make(new, &connection.namespace)?],
        Some(CreateCommand::Deployment(new)) => vec![deployment::make(new, &connection.namespace)?],
        Some(CreateCommand::Object(new)) => vec![object::make(new, &connection.namespace)?],
        None => manifests::read_with_custom(connection, &options.files, options.recursive)?,
    };
    let objects: Vec<Object> = objects.into_iter().map(manifests::for_creation).collect();
    objects.iter().for_each(manifests::warn);

    let all = objects.len();
    let mut printer = Printer { format: options.output, dry_run: options.dry_run.is_on(), has_printed: false };
    let mut errors = Vec::new();
    let mut catalog = ResourceCatalog::default();
    for group in manifests::creation_groups(objects) {
        // A group of several objects consists of pods, which one call can create. That call returns only names, so it
        // is used only if the output format shows nothing but names.
        if group.len() > 1 && printer.prints_names() && options.dry_run != DryRun::Client {
            for created in connection.client.create_many(group, printer.dry_run).await {
                match created {
                    Ok(created) => printer.print_name(&format!("pod/{}", created.name))?,
                    Err(error) => errors.push(error.into()),
                }
            }
            continue;
        }

        for object in group {
            // `create --dry-run=client -o yaml | apply` must work for an object that exists.
            let if_name_is_taken = (options.dry_run == DryRun::Client).then(|| object.clone());
            let created = match object.kind_of() {
                _ if options.is_offline() => Ok(object),
                Some(_) => connection.client.create_object(object, printer.dry_run).await.map_err(CliError::from),
                None => create_custom(connection, &mut catalog, &object, printer.dry_run).await,
            };
            match (created, if_name_is_taken) {
                (Ok(created), _) => printer.print(&created)?,
                (Err(CliError::Client(error)), Some(sent)) if error.is_already_exists() => printer.print(&sent)?,
                (Err(error), _) => errors.push(error),
            }
        }
    }

    console::report_all(errors, all)
}

async fn create_custom(
    connection: &Connection,
    catalog: &mut ResourceCatalog,
    object: &Object,
    dry_run: bool,
) -> Result<Object, CliError> {
    let (resource, namespace) = catalog.resource_and_namespace(connection, object).await?;
    let parameters =
        [("fieldManager", "minictl"), ("fieldValidation", "Strict"), ("dryRun", if dry_run { "All" } else { "" })];
    let request = HttpRequest {
        method: "POST",
        body: objects::json(object).to_string(),
        ..HttpRequest::get(resource.path(&namespace, "", &parameters))
    };
    resources::object(&resource.send(connection, "create", &object.meta().name, &request).await?)
}

/// Prints the created objects.
struct Printer {
    format: Option<SimpleFormat>,
    dry_run: bool,
    has_printed: bool,
}

impl Printer {
    /// Whether the names of the objects are enough for the output.
    fn prints_names(&self) -> bool {
        matches!(self.format, None | Some(SimpleFormat::Name | SimpleFormat::Wide))
    }

    fn print_name(&self, name: &str) -> Result<(), CliError> {
        let result = match self.format {
            Some(SimpleFormat::Name) => "",
            _ if self.dry_run => " created (dry run)",
            _ => " created",
        };
        print(&format!("{name}{result}\n"))
    }

    fn print(&mut self, object: &Object) -> Result<(), CliError> {
        match self.format {
            Some(SimpleFormat::Json) => print(&manifest::to_json(object)),
            Some(SimpleFormat::Yaml) => {
                let separator = if std::mem::replace(&mut self.has_printed, true) { "---\n" } else { "" };
                print(&format!("{separator}{}", manifest::to_yaml(object)))
            }
            _ => self.print_name(&objects::name(object)),
        }
    }
}
