//! Runs the blocking parts of the node agent's pod operations (steps) on a bounded number of threads.
//!
//! Without a bound, pods that start together would each get a thread. These threads would mostly wait for the same
//! kernel locks, but each gets its own memory from the allocator, which the pods' data then keeps in use.

use std::time::Duration;

use tokio::sync::Semaphore;

use super::StepError;

/// The maximum number of concurrent jobs, not counting slow ones.
const SLOTS: usize = 8;
/// After this long, a job releases its slot and keeps running, so that a hung disk does not block the steps of other
/// pods.
const MAX_SLOT_TIME: Duration = Duration::from_millis(500);

/// Runs blocking work on a separate thread. Every disk write counts as blocking. The agent has only two threads for its
/// tasks: if both waited for a slow disk, no probe would run and no heartbeat would be sent.
pub(super) async fn run<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StepError> + Send + 'static,
) -> Result<T, StepError> {
    static ALL_SLOTS: Semaphore = Semaphore::const_new(SLOTS);
    run_in_slot(&ALL_SLOTS, MAX_SLOT_TIME, work).await
}

async fn run_in_slot<T: Send + 'static>(
    slots: &Semaphore,
    slot_time: Duration,
    work: impl FnOnce() -> Result<T, StepError> + Send + 'static,
) -> Result<T, StepError> {
    let slot = slots.acquire().await.map_err(|_| StepError::Interrupted)?;
    let mut job = tokio::task::spawn_blocking(work);
    let in_time = tokio::time::timeout(slot_time, &mut job).await;
    drop(slot);

    let joined = match in_time {
        Ok(joined) => joined,
        Err(_) => job.await,
    };

    joined.map_err(|_| StepError::Interrupted)?
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicUsize, Ordering};
    use std::sync::mpsc;

    use tokio::task::JoinSet;

    use super::*;

    #[tokio::test]
    async fn no_more_jobs_run_than_there_are_slots() {
        static TWO: Semaphore = Semaphore::const_new(2);
        static RUNNING: AtomicUsize = AtomicUsize::new(0);
        let work = || {
            let running = RUNNING.fetch_add(1, Ordering::SeqCst) + 1;
            std::thread::sleep(Duration::from_millis(5));
            RUNNING.fetch_sub(1, Ordering::SeqCst);
            Ok(running)
        };
        let jobs: JoinSet<_> = (0..20).map(|_| run_in_slot(&TWO, Duration::from_secs(600), work)).collect();
        let most = jobs.join_all().await.into_iter().map(|running| running.expect("done")).max();
        assert!(matches!(most, Some(1 | 2)), "{most:?}");
    }

    #[tokio::test]
    async fn a_job_that_hangs_lets_the_next_one_run() {
        let one = Semaphore::new(1);
        let slot_time = Duration::from_millis(10);
        let (sender, receiver) = mpsc::channel();
        let (first, second) = tokio::join!(
            biased;
            run_in_slot(&one, slot_time, move || Ok(receiver.recv_timeout(Duration::from_secs(30)))),
            run_in_slot(&one, slot_time, move || Ok(sender.send(()))),
        );
        assert!(first.expect("done").is_ok() && second.expect("done").is_ok());
    }
}
