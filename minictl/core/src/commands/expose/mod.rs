//! `expose`: creates a Service that selects the pods of a workload, or the pods with the labels of one pod. With
//! `--host`, it also writes an Ingress that routes to the Service, and prints the resulting site's URLs.

pub mod ingress;
mod service;

use clap::Args;
use minipod_proto::Kind;
use minipod_proto::v1::Object;

use super::scale::SCALABLE;
use crate::args::{DryRun, Format, SimpleFormat, dry_run_note};
use crate::connection::Connection;
use crate::console::{print, print_objects, print_stderr};
use crate::error::{CliError, if_found};
use crate::gateway::sites;
use crate::local_clusters::SitePorts;
use crate::objects;
use crate::targets::OneObjectArgs;
use ingress::Routes;

/// The arguments of `minictl expose`.
#[derive(Debug, Args)]
pub struct ExposeArgs {
    #[command(flatten)]
    pub(crate) workload: OneObjectArgs,
    /// Also create an Ingress that routes this hostname to the Service, with HTTPS. Can be repeated.
    #[arg(long = "host", value_name = "HOST", value_parser = sites::host)]
    pub hosts: Vec<String>,
    /// Route only this path prefix to the Service [default: /].
    #[arg(long, requires = "hosts", value_parser = ingress::path)]
    pub path: Option<String>,
    /// Port of the Service [default: all declared container ports].
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..))]
    pub port: Option<u16>,
    /// Container port to send traffic to, by number or name [default: --port].
    #[arg(long, value_name = "PORT", requires = "port")]
    pub target_port: Option<String>,
    /// Protocol of --port.
    #[arg(long, default_value = "TCP", value_parser = ["TCP", "UDP", "SCTP"])]
    pub protocol: String,
    /// Service type. NodePort opens a high port on every node; LoadBalancer also opens the Service port there.
    #[arg(long = "type", value_name = "TYPE", default_value = "ClusterIP", value_parser = ["ClusterIP", "NodePort", "LoadBalancer"])]
    pub kind: String,
    /// Name of the Service and the Ingress [default: the name of the exposed resource].
    #[arg(long)]
    pub name: Option<String>,
    /// Cluster IP of the Service, or None for a headless Service [default: allocated automatically].
    #[arg(long, value_name = "IP")]
    pub cluster_ip: Option<String>,
    /// Validate the request on the server without persisting it. With client, only read from the server.
    #[arg(
        long,
        value_enum,
        value_name = "MODE",
        num_args = 0..=1,
        require_equals = true,
        default_value = "none",
        default_missing_value = "server",
        hide_default_value = true
    )]
    pub dry_run: DryRun,
    /// Output format [default: one line per object, and the URLs].
    #[arg(short, long, value_enum)]
    pub output: Option<SimpleFormat>,
}

/// The step that `expose` takes for one object.
enum Write {
    Create(Object),
    Update(Object),
    Keep(Object),
}

/// Writes the Service and, with `--host`, the Ingress.
pub async fn run(connection: &Connection, options: &ExposeArgs) -> Result<(), CliError> {
    let kinds = [&SCALABLE[..], &[Kind::DaemonSet, Kind::Pod, Kind::Service]].concat();
    let (kind, object) = options.workload.get(connection, &kinds).await?;
    let name = options.name.clone().unwrap_or_else(|| object.meta().name.clone());
    let path = options.path.as_deref().unwrap_or("/");
    let mut writes = vec![plan_service(connection, options, kind, object, &name).await?];
    if !options.hosts.is_empty() {
        let (Write::Create(target) | Write::Update(target) | Write::Keep(target)) = &writes[0];
        let port = service::http_port(target, options.port)?;
        let routes = Routes { hosts: &options.hosts, path, service: &target.meta().name, port };
        let ingress = match if_found(connection.get(Kind::Ingress, &name).await)? {
            None => Write::Create(routes.new_ingress(&connection.namespace, &name)?),
            Some(stored) => routes.add_to(&stored)?.map_or(Write::Keep(stored), Write::Update),
        };
        writes.push(ingress);
    }

    let format = options.output.filter(|format| *format != SimpleFormat::Wide);
    let suffix = dry_run_note(options.dry_run.is_on());
    let mut written = Vec::new();
    for write in writes {
        let (object, result) = perform(connection, write, options.dry_run).await?;
        if format.is_none() {
            print(&format!("{} {result}{suffix}\n", objects::name(&object)))?;
        }
        written.push(object);
    }
    if let Some(format) = format {
        return print_objects(&Format::Simple(format), &written, written.len() == 1);
    }
    if options.hosts.is_empty() || options.dry_run.is_on() {
        return Ok(());
    }
    let ports = SitePorts::of_cluster(&connection.client.servers());
    print(&options.hosts.iter().map(|host| sites::url(host, path, ports) + "\n").collect::<String>())?;
    print_stderr!("if a URL does not work, ask for the reason: minictl why URL -n {}", connection.namespace);
    Ok(())
}

/// Decides whether to create the Service. An existing one is reused only with `--host`.
async fn plan_service(
    connection: &Connection,
    options: &ExposeArgs,
    kind: Kind,
    object: Object,
    name: &str,
) -> Result<Write, CliError> {
    if !options.hosts.is_empty() && options.protocol != "TCP" {
        return Err(CliError::usage("a host name leads only to a port of TCP", "leave out --protocol"));
    }

    if kind == Kind::Service {
        if options.hosts.is_empty() {
            let message = format!("{} is a Service already", objects::name(&object));
            return Err(CliError::usage(message, "to give it a host name, add --host shop.example.org"));
        }
        options.check_service(&object)?;
        return Ok(Write::Keep(object));
    }

    let pods = service::ExposedPods::of(kind, &object);
    if !options.hosts.is_empty()
        && let Some(stored) = if_found(connection.get(Kind::Service, name).await)?
    {
        pods.check_selected_by(&stored)?;
        options.check_service(&stored)?;
        return Ok(Write::Keep(stored));
    }

    Ok(Write::Create(pods.new_service(name, options)?))
}

/// Returns the object after the write, and the verb to print, such as `created`.
async fn perform(connection: &Connection, write: Write, dry_run: DryRun) -> Result<(Object, &'static str), CliError> {
    let result = match &write {
        Write::Create(object) if object.kind_of() == Some(Kind::Service) => "exposed",
        Write::Create(_) => "created",
        Write::Update(_) => "configured",
        Write::Keep(_) => "unchanged",
    };

    let client = &connection.client;
    let is_sent = dry_run != DryRun::Client;
    let object = match write {
        Write::Create(new) if is_sent => client.create_object(new, dry_run.is_on()).await?,
        Write::Update(new) if is_sent => client.update_object(new, dry_run.is_on()).await?,
        Write::Create(object) | Write::Update(object) | Write::Keep(object) => object,
    };
    Ok((object, result))
}
