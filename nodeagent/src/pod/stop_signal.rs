//! Finds out whether a container would notice its stop signal.

use std::fs;

/// The grace period of a container that never learns of its stop while its pod goes on. It only has to finish its last
/// requests, and the clients wait meanwhile.
pub const GRACE_WITHOUT_SHUTDOWN_MS: u64 = 5_000;

/// Whether one of a container's processes is a PID 1 that does not receive this signal. Blocks.
#[must_use]
pub fn is_discarded(signal: i32, pids: &[u32]) -> bool {
    pids.iter().any(|pid| {
        let [status, wchan] = ["status", "wchan"].map(|file| fs::read_to_string(format!("/proc/{pid}/{file}")));
        is_init_without_handler(signal, &status.unwrap_or_default(), &wchan.unwrap_or_default())
    })
}

/// The first process of a PID namespace gets only the signals that it catches or blocks (pid_namespaces(7)). An init
/// such as tini blocks them, but its mask does not show that while it waits in sigtimedwait(2). So it must be
/// known to wait for something else.
fn is_init_without_handler(signal: i32, status: &str, wchan: &str) -> bool {
    let field = |name: &str| status.lines().find_map(|line| line.strip_prefix(name)?.split_whitespace().next_back());
    let lacks_signal = |name: &str| {
        let mask = field(name).and_then(|mask| u128::from_str_radix(mask, 16).ok());
        mask.is_some_and(|mask| mask & (1 << (signal - 1)) == 0)
    };

    field("NSpid:") == Some("1")
        && lacks_signal("SigCgt:")
        && lacks_signal("SigBlk:")
        && !wchan.contains("sigtimedwait")
        && !matches!(wchan, "" | "0")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_first_process_without_a_handler_discards_its_stop_signal() {
        for (case, pids, blocked, caught, wchan, expected) in [
            ("a shell", "812\t1", 0, 0x1_0002, "do_wait", true),
            ("its child", "813\t7", 0, 0, "do_epoll_wait", false),
            ("a handler", "812\t1", 0, 0x4002, "do_epoll_wait", false),
            ("a thread for signals", "812\t1", 0x4000, 0, "futex_wait", false),
            ("an unknown wait", "812\t1", 0, 0, "0", false),
            ("tini", "812\t1", 0, 0, "do_sigtimedwait.isra.0", false),
        ] {
            let status = format!("Name:\tapp\nNSpid:\t{pids}\nSigBlk:\t{blocked:016x}\nSigCgt:\t{caught:016x}\n");
            assert_eq!(is_init_without_handler(libc::SIGTERM, &status, wchan), expected, "{case}");
        }

        assert!(!is_init_without_handler(libc::SIGTERM, "", ""), "the process has exited");
    }
}
