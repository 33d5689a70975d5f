//! Keeps a loopback port for a host program that is restarting. Otherwise a Service that waits for the port would get
//! it at once, and the program's clients would connect to a pod: to another database, for example.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use super::grants::Frontend;
use super::machine::{Machine, PortHolder};

/// How long a port stays with a program that has stopped listening.
const RESTART_TIME: Duration = Duration::from_secs(60);

/// When a program last listened on each loopback port that a Service requests.
#[derive(Debug, Default)]
pub(super) struct RecentListeners(BTreeMap<Frontend, Instant>);

impl RecentListeners {
    /// Adds the recent listeners on the `requested` loopback ports to a new scan of the machine.
    pub fn complete(&mut self, machine: &mut Machine, requested: impl Iterator<Item = Frontend>, now: Instant) {
        let before = std::mem::take(&mut self.0);
        for frontend in requested {
            let mut holders = machine.holders(frontend.protocol, frontend.port).iter();
            let is_listening = holders
                .any(|held| held.holder == PortHolder::Program && held.address.is_none_or(|ip| ip.is_loopback()));

            if is_listening {
                self.0.insert(frontend, now);
            } else if let Some(&last_seen) = before.get(&frontend).filter(|at| now - **at < RESTART_TIME) {
                self.0.insert(frontend, last_seen);
            }
        }

        for (frontend, _) in self.0.iter().filter(|(_, last_seen)| **last_seen != now) {
            machine.hold(frontend.protocol, frontend.port, frontend.address, PortHolder::Program);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::frontends::Routing;
    use super::super::testing::{changes, machine, restricted, service};
    use super::*;

    #[test]
    fn a_service_gets_a_loopback_port_only_a_minute_after_its_program() {
        let mut routing = Routing::new("a");
        routing.change(changes([restricted(service("db 5432 balancer", 1), "", "127.0.0.1")]), Some(machine("")));

        let start = Instant::now();
        let mut recent = RecentListeners::default();
        for (seconds, programs, is_refused) in [
            (0, "", false),
            (5, "tcp/127.0.0.1:5432", true),
            (10, "", true),
            (15, "tcp/*:5432", true),
            (70, "", true),
            (75, "", false),
        ] {
            let mut machine = machine(programs);
            recent.complete(&mut machine, routing.loopback_requests(), start + Duration::from_secs(seconds));
            routing.change(changes([]), Some(machine));
            assert_eq!(!routing.refused().is_empty(), is_refused, "after {seconds} s");
        }
    }
}
