//! Aborts the process after a panic. A daemon must restart rather than carry on without the panicked task.
//!
//! Release builds abort on panic anyway. Debug builds unwind, so that tests and binaries can share compiled crates. So
//! debug builds need the hook in this file.

use std::backtrace::{Backtrace, BacktraceStatus};

/// Makes every panic, in any thread or task, print its message and abort the process.
pub fn abort_on_panic() {
    std::panic::set_hook(Box::new(|info| {
        // The message may quote user input.
        let message = crate::log_line::escape(&info.to_string());
        eprintln!("thread '{}' {message}", std::thread::current().name().unwrap_or_default());
        let backtrace = Backtrace::capture();
        if backtrace.status() == BacktraceStatus::Captured {
            eprintln!("{backtrace}");
        }
        std::process::abort();
    }));
}
