//! Breakpoints in volume moves, promotions (failovers to a volume's replica) and backups. With the failpoint
//! `data-steps`, the API server waits at a step while the file `STEP.NAME` exists, and writes its process id into
//! `STEP.NAME.reached` before that.

use minipod_tests::wait;

use super::operations;
use crate::run::Run;

/// The steps of a move, in their order. A promotion has all but the first.
pub const OF_MOVE: [&str; 6] = ["copying", "copied", "held", "stopped", "sealed", "committed"];
pub const OF_BACKUP: [&str; 3] = ["saving", "saved", "finished"];

/// The points at which operations wait.
#[derive(Default)]
pub struct Breakpoints(Vec<String>);

impl Breakpoints {
    /// `name` is the PVC for a move or promotion, and the BackupPlan for a backup.
    pub fn add(&mut self, run: &Run, step: &str, name: &str) {
        let point = format!("{step}.{name}");
        // The file is missing in the first round.
        let _ = std::fs::remove_file(run.steps_dir.path().join(format!("{point}.reached")));
        std::fs::write(run.steps_dir.path().join(&point), "").expect("written");
        self.0.push(point);
    }

    pub async fn until_reached(&self, run: &Run) {
        for point in &self.0 {
            let reached = wait::until_true("a step", || pid_at(run, point).is_some());
            if tokio::time::timeout(operations::OPERATION_TIMEOUT, reached).await.is_err() {
                panic!("C: no operation reaches {point}\n{}", operations::state(run));
            }
        }
        run.journal.note(format_args!("{} operations wait", self.0.len()));
    }

    /// The API server on which the operations are paused.
    pub fn leader(&self, run: &mut Run) -> String {
        let pid = self.0.last().and_then(|point| pid_at(run, point));
        run.servers.clone().into_iter().find(|server| Some(run.daemon(server).pid()) == pid).expect("a leader")
    }

    /// Splits off all breakpoints but the first, so that they can be released later.
    pub fn split_off_others(&mut self) -> Breakpoints {
        Breakpoints(self.0.split_off(1))
    }

    pub fn release(self, run: &Run) {
        self.0.iter().for_each(|point| std::fs::remove_file(run.steps_dir.path().join(point)).expect("removed"));
    }
}

fn pid_at(run: &Run, point: &str) -> Option<u32> {
    std::fs::read_to_string(run.steps_dir.path().join(format!("{point}.reached"))).ok()?.parse().ok()
}
