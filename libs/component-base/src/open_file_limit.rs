//! Raises the process's limit on open files (`RLIMIT_NOFILE`).

use nix::errno::Errno;
use nix::sys::resource::{Resource, getrlimit, setrlimit};

/// Raises the soft limit of open files to the hard limit. Returns both old limits, the soft one first; `None` if the
/// kernel refuses.
///
/// systemd starts services with a soft limit of 1024, because `select(2)` breaks with more. minipod does not call
/// `select`, and a daemon with a connection for each of a thousand pods needs more files. Processes that the daemon
/// starts for users should get the old limits back.
///
/// A failure is only logged, because the current limit may be enough.
pub fn raise_open_files() -> Option<(u64, u64)> {
    let warn = |errno: Errno| tracing::warn!(error = errno.desc(), "raise the number of open files");
    let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).inspect_err(|errno| warn(*errno)).ok()?;
    if soft < hard {
        setrlimit(Resource::RLIMIT_NOFILE, hard, hard).inspect_err(|errno| warn(*errno)).ok()?;
    }
    Some((soft, hard))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_soft_limit_becomes_the_hard_one() {
        let (_, hard) = getrlimit(Resource::RLIMIT_NOFILE).expect("limits");
        setrlimit(Resource::RLIMIT_NOFILE, hard.min(256), hard).expect("lowered");
        assert_eq!(raise_open_files(), Some((hard.min(256), hard)));
        assert_eq!(getrlimit(Resource::RLIMIT_NOFILE), Ok((hard, hard)));
    }
}
