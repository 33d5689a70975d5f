//! Finds the pod that `minictl port-forward` forwards to.

use minipod_proto::v1::{Object, Pod};
use minipod_proto::{Kind, Phase, Resource};

use super::ports::Ports;
use super::service;
use crate::connection::Connection;
use crate::error::CliError;
use crate::pod_choice::{self, PodPurpose};
use crate::view::pod_status::summary;
use crate::view::text;
use crate::waking::WakeOptions;
use crate::{objects, targets, waiting};

/// A running pod with its ports.
pub struct ForwardTarget {
    pub pod: Pod,
    /// The (local port, pod port) pairs, in command-line order.
    pub ports: Vec<(u16, u16)>,
    /// The workload or Service, if it can sleep (scale to zero) and wake with a different pod.
    pub sleep_workload: Option<Object>,
}

impl ForwardTarget {
    /// Finds the pod for `NAME` or `KIND/NAME`, and wakes its workload if it is scaled to zero.
    pub async fn find(
        connection: &Connection,
        word: &str,
        ports: &[Ports],
        wake_options: WakeOptions,
    ) -> Result<ForwardTarget, CliError> {
        let sleep_workload = wake_options.wake(connection, word).await?;
        let selection;
        let (name, service) = match targets::pod_name(word) {
            Ok(name) => (name, None),
            Err(_) => {
                selection = pod_choice::select(connection, word, PodPurpose::Connect, wake_options.timeout).await?;
                let service = Some(&selection.object).filter(|object| object.kind_of() == Some(Kind::Service));
                (selection.first.name(), service)
            }
        };

        let pod = waiting::for_start(connection, (&connection.namespace, name), "", wake_options.timeout).await?;
        if pod.phase() != Phase::Running {
            let message = format!("pod {name:?} is not running: {}", summary(&pod).status);
            return Err(CliError::usage(message, "wait for it: --pod-running-timeout=1m"));
        }

        let of_endpoint = match service {
            Some(service) => service::endpoint_ports(connection, service, &pod).await,
            None => Vec::new(),
        };
        let numbers = ports.iter().map(|ports| {
            let of_service = service.map(|service| service::port(service, &ports.remote, &of_endpoint)).transpose()?;
            let remote = of_service.as_ref().map_or(&ports.remote, |port| &port.target).number(&pod)?;
            Ok((ports.local.or(of_service.map(|port| port.number)).unwrap_or(remote), remote))
        });
        let ports = numbers.collect::<Result<_, CliError>>()?;
        Ok(ForwardTarget { pod, ports, sleep_workload })
    }

    /// Waits until no later connection can be served, and returns the reason.
    pub async fn until_lost(&self, connection: &Connection) -> CliError {
        let (what, why) = match self.sleep_workload.as_ref().and_then(|object| Some((object.kind_of()?, object))) {
            Some((kind, object)) => {
                let meta = object.meta();
                let deleted = waiting::until(connection, kind, (&meta.namespace, &meta.name), |now| {
                    now.is_none_or(|now| now.meta().uid != meta.uid).then(|| "it was deleted".to_owned())
                });
                (objects::name(object), deleted.await)
            }
            None => {
                (format!("pod {}", text::line(self.pod.name())), waiting::for_termination(connection, &self.pod).await)
            }
        };
        match why {
            Ok(why) => CliError::Lost { what: format!("connection to {what}"), why },
            Err(error) => error,
        }
    }
}
