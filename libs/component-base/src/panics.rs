//! Ends the process after a panic. A daemon must be restarted then, and must not continue without the task that has
//! panicked.
//!
//! Release builds abort at a panic anyway. Debug builds unwind, so that tests and programs can share compiled crates.
//! So debug builds need the hook in this file.

/// Makes every panic, in any thread or task, print its message and abort the process.
pub fn end_process() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        report(info);
        std::process::abort();
    }));
}
