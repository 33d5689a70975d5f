//! Puts the user's terminal into raw mode while a remote program uses it, and always restores the terminal afterwards.
//! Also catches termination signals.

use std::io;
use std::sync::{Mutex, Once, PoisonError};
use std::task::Poll;

use minipod_proto::v1::TerminalSize;
use rustix::stdio::stdin;
use rustix::termios::{OptionalActions, Termios, tcgetattr, tcgetwinsize, tcsetattr};
use tokio::signal::unix::{Signal, SignalKind, signal};

use crate::error::CliError;

/// The terminal's settings before raw mode. They are in a static because the panic hook needs them: minictl aborts
/// after a panic, so the `Drop` of `RawMode` does not run.
static SAVED_SETTINGS: Mutex<Option<Termios>> = Mutex::new(None);
static HOOK: Once = Once::new();

/// Raw mode: the terminal passes every key on unchanged. Dropping this value restores the terminal.
#[derive(Debug)]
pub(crate) struct RawMode(());

impl RawMode {
    /// Starts raw mode on standard input.
    ///
    /// # Errors
    /// When standard input is not a terminal, or its settings cannot be changed.
    pub fn begin() -> Result<Self, CliError> {
        let failed = |errno: rustix::io::Errno| {
            let text = format!("make the terminal raw: {}", io::Error::from(errno));
            CliError::usage(text, "leave out -t; with -i standard input is passed on")
        };
        let before = tcgetattr(stdin()).map_err(failed)?;
        let mut raw = before.clone();
        raw.make_raw();
        *SAVED_SETTINGS.lock().unwrap_or_else(PoisonError::into_inner) = Some(before);
        HOOK.call_once(|| {
            let previous_hook = std::panic::take_hook();
            std::panic::set_hook(Box::new(move |info| {
                restore();
                previous_hook(info);
            }));
        });

        let guard = Self(());
        tcsetattr(stdin(), OptionalActions::Drain, &raw).map_err(failed)?;
        Ok(guard)
    }
}

impl Drop for RawMode {
    fn drop(&mut self) {
        restore();
    }
}

fn restore() {
    // The panic hook must not wait for a lock that its own thread may hold. `begin` holds the lock only before raw mode
    // starts, and another call of `restore` only while it restores the terminal. In both cases nothing is left to do
    // here.
    let Ok(mut before) = SAVED_SETTINGS.try_lock() else { return };
    if let Some(before) = before.take() {
        // An error means that the terminal is gone.
        let _ = tcsetattr(stdin(), OptionalActions::Now, &before);
    }
}

/// The size of the terminal. 0 by 0 if it is unknown.
pub fn size() -> TerminalSize {
    let Ok(size) = tcgetwinsize(stdin()) else { return TerminalSize::default() };
    TerminalSize { rows: size.ws_row.into(), columns: size.ws_col.into() }
}

/// Catches termination signals, so that minictl can clean up first. The default catches none.
#[derive(Debug, Default)]
pub struct TerminationSignals(Vec<(Signal, i32)>);

impl TerminationSignals {
    /// Catches the signals from now on: they no longer terminate minictl by themselves.
    ///
    /// # Errors
    /// When the system does not let minictl catch a signal.
    pub fn listen() -> Result<Self, CliError> {
        let listen = |kind: SignalKind| {
            let failed = |error: io::Error| CliError::usage(format!("listen to signals: {error}"), "leave out -t");
            Ok::<_, CliError>((signal(kind).map_err(failed)?, 128 + kind.as_raw_value()))
        };
        let kinds = [SignalKind::terminate(), SignalKind::hangup(), SignalKind::interrupt(), SignalKind::quit()];
        kinds.into_iter().map(listen).collect::<Result<_, _>>().map(Self)
    }

    /// Waits for the next signal. Returns the exit code for it: 128 + the signal's number. Cancel safe.
    pub async fn next(&mut self) -> i32 {
        std::future::poll_fn(|context| {
            for (signal, code) in &mut self.0 {
                if signal.poll_recv(context) == Poll::Ready(Some(())) {
                    return Poll::Ready(*code);
                }
            }
            Poll::Pending
        })
        .await
    }
}

/// Moves a terminal's cursor to the top left corner, and erases the screen from there.
const CLEAR_SCREEN: &str = "\x1b[H\x1b[J";

/// Output that replaces the content of the terminal. It is truncated to the terminal's height, because more lines would
/// push the first ones, which matter most, off the screen.
pub(crate) fn fit_to_screen(text: &str) -> String {
    let height = usize::try_from(size().rows).ok().filter(|rows| *rows > 2).unwrap_or(usize::MAX);
    std::iter::once(CLEAR_SCREEN).chain(text.split_inclusive('\n').take(height - 2)).collect()
}
