//! Ends the process after a panic. A daemon must then start anew, and not go on without the task that has panicked.
//!
//! Release builds abort at a panic anyway. Debug builds unwind, so that tests and programs can share compiled crates.
//! They need the hook in this file.

/// Makes every panic, in any thread or task, end the process after its message.
pub fn end_process() {
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |info| {
        report(info);
        std::process::abort();
    }));
}
