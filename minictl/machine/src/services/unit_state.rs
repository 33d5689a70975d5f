//! What systemd reports about a service.

/// The properties that [`UnitState::parse`] reads.
pub const PROPERTIES: &str = "--property=ActiveState,SubState,MainPID,NRestarts,NotifyAccess,StatusText";

/// The state of a unit.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct UnitState {
    /// Whether the service runs, or systemd is about to start it.
    pub is_started: bool,
    /// The main process, if there is one.
    pub pid: Option<i32>,
    /// How often systemd has restarted the service after an exit.
    pub restarts: u32,
    awaits_restart: bool,
    /// What the daemon says about its health. `None` if its unit does not let it report, as those before 0.1.3.
    pub status: Option<String>,
}

impl UnitState {
    /// Parses the output of `systemctl show`.
    pub fn parse(shown: &str) -> UnitState {
        let property =
            |name: &str| shown.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix('=')).unwrap_or_default();

        UnitState {
            is_started: matches!(property("ActiveState"), "active" | "activating" | "reloading"),
            pid: property("MainPID").parse().ok().filter(|pid| *pid > 0),
            restarts: property("NRestarts").parse().unwrap_or_default(),
            awaits_restart: property("SubState") == "auto-restart",
            status: (!matches!(property("NotifyAccess"), "" | "none")).then(|| property("StatusText").to_owned()),
        }
    }

    /// How often the service has exited since `restarts` had this value. systemd counts an exit only at the next start.
    pub fn exits_since(&self, restarts_before: u32) -> u32 {
        self.restarts.saturating_sub(restarts_before) + u32::from(self.awaits_restart)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_exit_counts_before_the_restart() {
        let crashed = UnitState::parse(
            "MainPID=0\nNRestarts=2\nNotifyAccess=none\nActiveState=activating\nSubState=auto-restart\n",
        );
        assert_eq!((crashed.is_started, crashed.pid, crashed.exits_since(2)), (true, None, 1));
        assert_eq!(crashed.status, None);

        let running =
            UnitState::parse("MainPID=7\nNotifyAccess=main\nStatusText=a=b\nActiveState=active\nSubState=running\n");
        assert_eq!((running.pid, running.exits_since(2), running.status.as_deref()), (Some(7), 0, Some("a=b")));
        assert_eq!(UnitState::parse(""), UnitState::default());
    }
}
