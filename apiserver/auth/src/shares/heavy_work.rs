//! Runs heavy requests on threads of their own, so that the request threads stay free for small requests and heartbeats.
//! Each user has a few turns, and all share the memory in the order of their arrival. So nobody waits for more than a few
//! requests of each other user.

use std::{
    collections::HashMap,
    sync::{Arc, Mutex, Weak},
};

use minipod_component_base::{lock, memory};
use tokio::{
    runtime::Handle,
    sync::{Semaphore, oneshot},
};

/// How many heavy requests of one user are handled at a time.
const TURNS_PER_USER: usize = 4;
/// A thread returns its free memory after a request of this weight, because it may be idle for long.
const RELEASE_KIB: u32 = 4 << 10;

pub(super) struct HeavyWork {
    /// Has a permit for each KiB.
    memory: Arc<Semaphore>,
    all_kib: u32,
    turns: Mutex<HashMap<String, Weak<Semaphore>>>,
}

impl HeavyWork {
    pub fn new(work_bytes: usize) -> HeavyWork {
        let all_kib = kib(work_bytes);
        HeavyWork { memory: Arc::new(Semaphore::new(all_kib as usize)), all_kib, turns: Mutex::default() }
    }

    fn turns_of(&self, user: &str) -> Arc<Semaphore> {
        let mut all = lock(&self.turns);
        if let Some(turns) = all.get(user).and_then(Weak::upgrade) {
            return turns;
        }

        all.retain(|_, turns| turns.strong_count() > 0);
        let turns = Arc::new(Semaphore::new(TURNS_PER_USER));
        all.insert(user.to_owned(), Arc::downgrade(&turns));
        turns
    }

    /// Dropping this future drops the handler too.
    pub async fn run<T: Send + 'static>(
        &self,
        user: &str,
        work_bytes: usize,
        handler: impl Future<Output = T> + Send + 'static,
    ) -> T {
        let weight_kib = kib(work_bytes).min(self.all_kib);
        // The semaphores are never closed.
        let turn = self.turns_of(user).acquire_owned().await;
        let reserved = Arc::clone(&self.memory).acquire_many_owned(weight_kib).await;

        let (mut sender, outcome) = oneshot::channel();
        let runtime = Handle::current();
        let handler = Box::pin(handler);
        tokio::task::spawn_blocking(move || {
            let handled = runtime.block_on(async {
                tokio::select! {
                    biased;
                    () = sender.closed() => None,
                    outcome = handler => Some(outcome),
                }
            });
            // The client may have left.
            let _ = handled.map(|outcome| sender.send(outcome));

            if weight_kib >= RELEASE_KIB {
                memory::release_unused();
            }
            drop((turn, reserved));
        });

        match outcome.await {
            Ok(outcome) => outcome,
            // The runtime is shutting down.
            Err(_) => std::future::pending().await,
        }
    }
}

fn kib(bytes: usize) -> u32 {
    u32::try_from(bytes >> 10).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use futures_util::future::join_all;

    use super::*;

    /// The handlers block their threads, and this runtime has only one of its own.
    #[tokio::test]
    async fn a_user_waits_for_few_requests_of_another_and_for_no_thread() {
        let work = HeavyWork::new(1 << 20);
        let order = Arc::new(Mutex::new(Vec::new()));
        let (open, gate) = std::sync::mpsc::channel::<()>();
        let gate = Arc::new(Mutex::new(gate));

        let request = |user: &'static str| {
            let order = Arc::clone(&order);
            let gate = Arc::clone(&gate);
            work.run(user, 2 << 20, async move {
                lock(&gate).recv().expect_err("it opens by closing");
                lock(&order).push(user);
            })
        };
        let users = std::iter::repeat_n("flood", 20).chain(["other"]);
        tokio::join!(join_all(users.map(request)), async {
            tokio::task::yield_now().await;
            drop(open);
        });

        assert_eq!(lock(&order).iter().position(|user| *user == "other"), Some(TURNS_PER_USER));
    }
}
