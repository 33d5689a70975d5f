//! `resize`: changes CPU and memory of a running container, or of a pod as a whole.

use std::str::FromStr;

use clap::{ArgAction, ArgGroup, Args};
use minipod_proto::quantity::Quantity;
use minipod_proto::resize;
use minipod_proto::v1::{Pod, ResizeRequest, ResourceRequirements, resize_request};

use crate::args::dry_run;
use crate::connection::Connection;
use crate::console::print;
use crate::error::CliError;
use crate::targets;
use crate::view::text;

/// The arguments of `minictl resize`.
#[derive(Debug, Args)]
#[command(group(ArgGroup::new("amounts").required(true).multiple(true)))]
pub struct ResizeArgs {
    /// Pod name.
    pub pod: String,
    /// Container name [default: the pod's default container, or else the first].
    #[arg(short, long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub container: String,
    /// Resize the pod-level resources (spec.resources) instead of a container's.
    #[arg(long, conflicts_with = "container")]
    pub(crate) whole_pod: bool,
    /// CPU as REQUEST, REQUEST:LIMIT or :LIMIT, such as 500m or 500m:2. A limit that equaled the request follows it.
    #[arg(long, value_name = "CPU", group = "amounts")]
    pub(crate) cpu: Option<Amounts>,
    /// Memory as REQUEST, REQUEST:LIMIT or :LIMIT, such as 256Mi or 256Mi:1Gi.
    #[arg(long, value_name = "MEMORY", group = "amounts")]
    pub memory: Option<Amounts>,
    /// Validate the request on the server without persisting it. Node capacity is not checked.
    #[arg(long, value_parser = dry_run, value_name = "MODE", num_args = 0..=1, require_equals = true,
        default_value = "none", default_missing_value = "server", hide_default_value = true, action = ArgAction::Set)]
    pub dry_run: bool,
}

/// An amount on the command line: a request, a limit, or both.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Amounts {
    request: Option<String>,
    limit: Option<String>,
}

impl FromStr for Amounts {
    type Err = String;

    fn from_str(text: &str) -> Result<Amounts, String> {
        let quantity = |text: &str| -> Result<Option<String>, String> {
            if text.is_empty() {
                return Ok(None);
            }
            let parsed = text.parse::<Quantity>().map_err(|error| error.to_string())?;
            Ok(Some(parsed.to_string()))
        };

        let (request, limit) = text.split_once(':').unwrap_or((text, ""));
        let amounts = Amounts { request: quantity(request)?, limit: quantity(limit)? };
        if amounts.request.is_none() && amounts.limit.is_none() {
            return Err("want REQUEST, REQUEST:LIMIT or :LIMIT".to_owned());
        }
        Ok(amounts)
    }
}

/// Resizes the container or the pod.
pub async fn run(connection: &Connection, options: &ResizeArgs) -> Result<(), CliError> {
    let name = targets::pod_name(&options.pod)?;
    let pod: Pod = connection.client.get(&connection.namespace, name).await?;
    let change = |present: Option<&ResourceRequirements>| {
        Some(new_resources(&present.cloned().unwrap_or_default(), options.cpu.as_ref(), options.memory.as_ref()))
    };
    let (resources, containers) = if options.whole_pod {
        (change(pod.spec().resources.as_deref()), Vec::new())
    } else {
        let name =
            if options.container.is_empty() { pod.default_container().to_owned() } else { options.container.clone() };
        let resources = change(pod.spec().container(&name).and_then(|container| container.resources.as_ref()));
        (None, vec![resize_request::Container { name, resources }])
    };
    let request = ResizeRequest {
        namespace: connection.namespace.clone(),
        name: name.to_owned(),
        // The new resources were computed for this pod. The UID precondition stops the server from changing a newer pod
        // with the same name.
        uid: pod.metadata.as_ref().map(|meta| meta.uid.clone()).unwrap_or_default(),
        containers,
        resources,
        dry_run: options.dry_run,
        ..ResizeRequest::default()
    };
    let resized = connection.client.resize(request).await?;
    print(&format!("pod/{} {}\n", text::line(name), outcome(&resized, options.dry_run)))
}

/// The resources to change. If the user gives only a request, an existing limit is set to the new request in two cases:
/// the limit was equal to the old request, or there was no old request.
fn new_resources(
    present: &ResourceRequirements,
    cpu: Option<&Amounts>,
    memory: Option<&Amounts>,
) -> ResourceRequirements {
    let mut new = ResourceRequirements::default();
    for (name, amounts) in [("cpu", cpu), ("memory", memory)] {
        let Some(amounts) = amounts else { continue };
        let parsed = |text: Option<&String>| text.and_then(|text| text.parse::<Quantity>().ok());
        let request = parsed(present.requests.get(name));
        let limit = parsed(present.limits.get(name));
        let follows = limit.is_some() && request.is_none_or(|request| Some(request) == limit);
        let new_limit = amounts.limit.clone().or_else(|| amounts.request.clone().filter(|_| follows));
        if let Some(request) = &amounts.request {
            new.requests.insert(name.to_owned(), request.clone());
        }
        if let Some(limit) = new_limit {
            new.limits.insert(name.to_owned(), limit);
        }
    }

    new
}

/// Describes the result of the resize for the user.
fn outcome(pod: &Pod, dry_run: bool) -> String {
    match resize::pending(pod) {
        _ if dry_run => "resized (dry run)".to_owned(),
        Some(condition) => {
            format!("not resized yet ({}): {}", text::line(&condition.reason), text::line(&condition.message))
        }
        None => "resized".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn of(requests: &[(&str, &str)], limits: &[(&str, &str)]) -> ResourceRequirements {
        let map = |pairs: &[(&str, &str)]| pairs.iter().map(|(k, v)| ((*k).to_owned(), (*v).to_owned())).collect();
        ResourceRequirements { requests: map(requests), limits: map(limits) }
    }

    #[test]
    fn a_limit_equal_to_its_request_is_resized_with_it() {
        let amounts = |text: &str| text.parse::<Amounts>().expect("good");
        for (present, cpu, want) in [
            (of(&[], &[]), "500m", of(&[("cpu", "500m")], &[])),
            (of(&[("cpu", "1")], &[]), "500m", of(&[("cpu", "500m")], &[])),
            (of(&[("cpu", "1")], &[("cpu", "1000m")]), "2", of(&[("cpu", "2")], &[("cpu", "2")])),
            (of(&[("cpu", "1")], &[("cpu", "2")]), "1500m", of(&[("cpu", "1500m")], &[])),
            (of(&[("cpu", "1")], &[("cpu", "2")]), "1:4", of(&[("cpu", "1")], &[("cpu", "4")])),
            (of(&[("cpu", "1")], &[("cpu", "2")]), ":4", of(&[], &[("cpu", "4")])),
        ] {
            assert_eq!(new_resources(&present, Some(&amounts(cpu)), None), want, "{cpu}");
        }

        assert_eq!(new_resources(&of(&[], &[]), None, Some(&amounts("1Gi"))), of(&[("memory", "1Gi")], &[]));
        for bad in ["", ":", "x", "1:y", "1Gb"] {
            assert!(bad.parse::<Amounts>().is_err(), "{bad}");
        }
    }

    #[test]
    fn one_of_the_two_amounts_is_enough() {
        let parse = |line: &str| {
            let command = ResizeArgs::augment_args(clap::Command::new("resize"));
            command.try_get_matches_from(line.split(' ')).map(drop).map_err(|error| error.to_string())
        };
        for line in ["resize a --cpu=1", "resize a --memory=1Gi", "resize a --cpu=1 --memory=1Gi"] {
            assert_eq!(parse(line), Ok(()));
        }
        assert!(parse("resize a").is_err_and(|error| error.contains("--cpu") && error.contains("--memory")));
    }
}
