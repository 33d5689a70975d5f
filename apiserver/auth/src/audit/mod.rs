//! The API server's audit log: who requested what, and with which outcome. Each line is an Event of `audit.k8s.io/v1`.
//!
//! | file | what it does |
//! |---|---|
//! | `targets.rs` | finds the objects of a request, and keeps the content of Secrets out |
//! | `policy.rs` | decides how much is logged about each object |
//! | `record.rs` | tracks a request until it completes, and builds the events |
//! | `file.rs` | appends to the file, and rotates it |

mod file;
mod policy;
mod record;
mod targets;

use std::{
    io::Write,
    path::PathBuf,
    sync::{
        Mutex,
        atomic::{AtomicBool, Ordering},
    },
};

use file::RotatingFile;
use minipod_component_base::lock;
use policy::Policy;

use crate::FlagError;

/// The flags of the audit log.
#[derive(Debug, Clone, Default, clap::Args)]
pub struct AuditArgs {
    /// Write an audit log into this file; - is standard output.
    #[arg(long, env = "MINIPOD_AUDIT_LOG_PATH", value_name = "FILE")]
    pub audit_log_path: Option<PathBuf>,
    /// The size in MiB at which the audit log is rotated. 0: never.
    #[arg(long, env = "MINIPOD_AUDIT_LOG_MAXSIZE", value_name = "MIB", default_value_t = 100)]
    pub audit_log_maxsize: u32,
    /// How many rotated audit log files to keep. 0: all.
    #[arg(long, env = "MINIPOD_AUDIT_LOG_MAXBACKUP", value_name = "COUNT", default_value_t = 10)]
    pub audit_log_maxbackup: usize,
    /// An audit.k8s.io/v1 Policy that selects what is logged [default: every request, without objects].
    #[arg(long, env = "MINIPOD_AUDIT_POLICY_FILE", value_name = "FILE", requires = "audit_log_path")]
    pub audit_policy_file: Option<PathBuf>,
}

/// An open audit log.
pub struct AuditLog {
    policy: Policy,
    out: Mutex<Box<dyn Write + Send>>,
    /// Whether the last write failed. The server reports only the first failure of a series.
    is_failing: AtomicBool,
}

impl AuditLog {
    /// Opens the log; `None` if `--audit-log-path` is not set.
    ///
    /// # Errors
    /// When the policy is invalid, or a file cannot be opened.
    pub fn open(args: &AuditArgs) -> Result<Option<AuditLog>, FlagError> {
        let Some(path) = &args.audit_log_path else { return Ok(None) };
        let policy = match &args.audit_policy_file {
            Some(file) => {
                let text = std::fs::read_to_string(file).map_err(|error| error.to_string());
                let policy = text.and_then(|text| Policy::parse(&text));
                policy.map_err(|why| FlagError::new("audit-policy-file", file.display(), why))?
            }
            None => Policy::everything(),
        };

        let out: Box<dyn Write + Send> = if path.as_os_str() == "-" {
            Box::new(std::io::stdout())
        } else {
            let file = RotatingFile::open(path, u64::from(args.audit_log_maxsize) << 20, args.audit_log_maxbackup);
            Box::new(file.map_err(|error| FlagError::new("audit-log-path", path.display(), error))?)
        };
        Ok(Some(AuditLog { policy, out: Mutex::new(out), is_failing: AtomicBool::new(false) }))
    }

    /// Writes one event synchronously. There is no queue, so no event is lost when the process exits.
    fn write(&self, event: &serde_json::Value) {
        let line = format!("{event}\n");
        let written = lock(&self.out).write_all(line.as_bytes());
        match (self.is_failing.swap(written.is_err(), Ordering::Relaxed), written) {
            (false, Err(error)) => tracing::error!(%error, "the audit log cannot be written, and loses events"),
            (true, Ok(())) => tracing::warn!("the audit log is written again"),
            _ => {}
        }
    }
}
