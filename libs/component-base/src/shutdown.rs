//! Graceful shutdown. The first SIGTERM or SIGINT starts it, and a second signal exits the process immediately.

use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// Notifies every task of the shutdown. Cheap to clone.
#[derive(Debug, Clone)]
pub struct Shutdown(watch::Receiver<bool>);

/// Starts the shutdown when `end` is called or when the trigger is dropped.
#[derive(Debug)]
pub struct Trigger(watch::Sender<bool>);

impl Trigger {
    /// Starts the shutdown. A second call changes nothing.
    pub fn end(&self) {
        self.0.send_replace(true);
    }
}

impl Shutdown {
    /// A shutdown that only the trigger starts.
    #[must_use]
    pub fn manual() -> (Trigger, Self) {
        let (sender, receiver) = watch::channel(false);
        (Trigger(sender), Self(receiver))
    }

    /// A shutdown that SIGTERM and SIGINT start.
    ///
    /// # Errors
    /// When the signal handlers cannot be set.
    pub fn on_signals() -> std::io::Result<Self> {
        let mut term = signal(SignalKind::terminate())?;
        let mut int = signal(SignalKind::interrupt())?;
        let (trigger, shutdown) = Self::manual();
        tokio::spawn(async move {
            tokio::select! { _ = term.recv() => {}, _ = int.recv() => {} }
            tracing::info!("asked to end");
            trigger.end();
            tokio::select! { _ = term.recv() => {}, _ = int.recv() => {} }
            tracing::warn!("asked to end again: ending at once");
            std::process::exit(1);
        });
        Ok(shutdown)
    }

    /// Waits for the start of the shutdown. Returns immediately if it has started.
    pub async fn requested(&self) {
        let mut receiver = self.0.clone();
        // An error means that the trigger was dropped, which also starts the shutdown.
        let _ = receiver.wait_for(|requested| *requested).await;
    }

    /// Whether the shutdown has started.
    #[must_use]
    pub fn is_requested(&self) -> bool {
        *self.0.borrow() || self.0.has_changed().is_err()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn every_clone_sees_the_shutdown_even_a_late_one() {
        let (trigger, shutdown) = Shutdown::manual();
        let early = tokio::spawn({
            let shutdown = shutdown.clone();
            async move { shutdown.requested().await }
        });

        assert!(!shutdown.is_requested());
        trigger.end();
        early.await.expect("the task ends");
        assert!(shutdown.is_requested());
        shutdown.clone().requested().await;
    }

    #[tokio::test]
    async fn dropping_the_trigger_starts_the_shutdown() {
        let (trigger, shutdown) = Shutdown::manual();
        drop(trigger);
        shutdown.requested().await;
        assert!(shutdown.is_requested());
    }
}
