//! The health of a machine before a switch. A new release must keep what works, but is not blamed for what does not, so
//! that an upgrade can repair a machine.

use std::time::Duration;

use minipod_client::Client;

use crate::services::Service;
use crate::services::checks::{self, HealthCheck};
use crate::services::health::{HealthLimits, Unhealthy};

/// How long a check may keep failing before the switch, until it counts as an earlier problem.
const MEASURE_TIMEOUT: Duration = Duration::from_secs(5);

/// What works on the machine, and what does not.
#[derive(Default)]
pub(super) struct Baseline {
    /// The services that do not crash.
    running: Vec<Service>,
    passing: Vec<HealthCheck>,
    failing: Vec<HealthCheck>,
}

impl Baseline {
    pub async fn measure(services: &[Service]) -> Baseline {
        let pids_before: Vec<Option<i32>> = services.iter().map(|service| service.state().pid).collect();

        let mut baseline = Baseline::default();
        for check in HealthCheck::thorough(services).await {
            match checks::wait_for(&[], std::slice::from_ref(&check), within(MEASURE_TIMEOUT)).await {
                Ok(()) => baseline.passing.push(check),
                Err(_) => baseline.failing.push(check),
            }
        }

        for (service, before) in services.iter().zip(pids_before) {
            if before.is_some() && service.state().pid == before {
                baseline.running.push(*service);
            }
        }
        baseline
    }

    /// A client for the machine's API server, if that has served a read.
    pub fn working_server(&self) -> Option<&Client> {
        self.passing.iter().find_map(|check| if let HealthCheck::Reads(client) = check { Some(client) } else { None })
    }

    /// Waits until the machine is as healthy as it was.
    pub async fn wait(&self, limits: HealthLimits) -> Result<(), Unhealthy> {
        checks::wait_for(&self.running, &self.passing, limits).await
    }

    /// An earlier problem that does not end within the timeout.
    pub async fn remaining_problem(&self, timeout: Duration) -> Option<Unhealthy> {
        checks::wait_for(&[], &self.failing, within(timeout)).await.err()
    }
}

fn within(timeout: Duration) -> HealthLimits {
    HealthLimits { timeout, observe: Duration::ZERO, tolerated_exits: 0 }
}
