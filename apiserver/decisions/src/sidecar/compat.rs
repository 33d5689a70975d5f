//! Reads the failure messages of agents and API servers up to release 05f262cb, which have no summary beside them.

/// After its first colon, a Sidecar's failure message may quote a termination message or probe output. Only an exit
/// code is kept from that part.
#[must_use]
pub fn without_output(failure: &str) -> String {
    let (event, details) = failure.split_once(": ").unwrap_or((failure, ""));
    let code = details.strip_prefix("exit code ").and_then(|rest| rest.split(' ').next()?.parse::<i32>().ok());
    code.map_or_else(|| event.to_owned(), |code| format!("{event} with exit code {code}"))
}
