//! Reads the messages of earlier releases that have no typed data beside them.

use minipod_proto::error_reason::ErrorReason;
use tonic::Status;

/// The reason of an error from an agent up to release 05f262cb, which sends no details.
pub fn agent_reason(status: &Status) -> Option<ErrorReason> {
    let message = status.message();
    if message.starts_with("the node serves ") {
        return Some(ErrorReason::TooManyStreams);
    }

    message.contains("the pods would be frozen for more than").then_some(ErrorReason::PauseExceeded)
}

/// The name of a plan's unfinished backup, which release bd4dcf0b records only in the status message.
pub fn unfinished_backup(message: &str) -> Option<&str> {
    message.strip_prefix("backup ")?.strip_suffix(" is being made")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_running_backup_is_unfinished() {
        assert_eq!(unfinished_backup("backup daily-1 is being made"), Some("daily-1"));
        assert_eq!(unfinished_backup("backup daily-1 has failed"), None);
    }
}
