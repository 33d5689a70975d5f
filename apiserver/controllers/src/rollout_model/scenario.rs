//! Generates a cluster's setup and a sequence of edits from a seed, and shrinks a failing sequence. Any subsequence is
//! valid too: an edit that does not apply is left out.

use std::{fmt, iter::repeat_with, mem::discriminant};

use fastrand::Rng;

use super::content::{MISTYPED_TAG, TAGS, Value};

pub const NODES: [&str; 2] = ["one", "two"];
const EDITS_PER_SCENARIO: usize = 12;

/// Where the app's images come from.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Origin {
    /// One archive for all architectures.
    #[default]
    Loaded,
    /// One archive for each architecture.
    LoadedSeparately,
    PulledAlways,
    PulledIfNotPresent,
}

impl Origin {
    pub fn is_loaded(self) -> bool {
        matches!(self, Origin::Loaded | Origin::LoadedSeparately)
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Setup {
    pub origin: Origin,
    /// Whether the strategy is `Recreate`.
    pub recreate: bool,
    /// Whether the app has a PVC.
    pub volume: bool,
    /// Whether a database shares the app's password.
    pub database: bool,
    /// Whether the app starts without the guard.
    pub unguarded: bool,
    /// Whether the nodes have different architectures.
    pub mixed: bool,
    /// Whether the Deployments ask for in-place updates.
    pub in_place: bool,
}

impl Setup {
    /// Nothing says which separate archives belong together. A new guard can learn that only from a pod on each
    /// architecture.
    pub fn first_replicas(self) -> usize {
        if self.unguarded && self.mixed && self.origin == Origin::LoadedSeparately { NODES.len() } else { 1 }
    }
}

/// A failure that ends by itself.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outage {
    /// The node is still ready, but its agent sends nothing.
    Stalled(&'static str),
    Unreachable(&'static str),
    /// The registry and the replica holders are down.
    Images,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Step {
    SetTag(&'static str),
    SetSetting(Value),
    RolloutRestart,
    /// Applies the previous template again, as helm and GitOps tools do.
    Revert,
    SetConfig(Value),
    SetPassword(Value),
    RecreateConfigMap(Value),
    RecreateSecret(Value),
    RecreateDeployment,
    /// Loads a tag again, or moves it in the registry.
    Publish(&'static str, Value),
    AddGuard,
    Pause,
    Resume,
    Undo,
    Scale(usize),
    DeletePod,
    Prune,
    Backup,
    /// Deletes the namespace's objects, and restores the last backup.
    Restore,
    /// Begins an outage of this many seconds.
    Begin(Outage, i64),
    RestartServer,
    /// Restarts a node's agent, which forgets what it has prepared and reported.
    CrashAgent(&'static str),
    /// Lets this many seconds pass, so that the next edit interrupts a rollout.
    Wait(i64),
    /// Waits until nothing changes anymore.
    Settle,
}

#[derive(Clone, PartialEq, Eq)]
pub struct Scenario {
    pub setup: Setup,
    pub steps: Vec<Step>,
}

impl Scenario {
    pub fn random(seed: u64) -> Scenario {
        let random = &mut Rng::with_seed(seed);
        let origins = [Origin::Loaded, Origin::LoadedSeparately, Origin::PulledAlways, Origin::PulledIfNotPresent];
        let setup = Setup {
            origin: pick(random, &origins),
            recreate: random.bool(),
            volume: random.u8(..3) == 0,
            database: random.u8(..3) == 0,
            unguarded: random.u8(..3) == 0,
            mixed: random.bool(),
            in_place: seed % 2 == 1,
        };

        let kinds: Vec<_> = (0..random.usize(5..25)).map(|_| discriminant(&random_edit(random))).collect();
        let mut edits: Vec<Step> = repeat_with(|| random_edit(random))
            // Some faults need the same few kinds of edits several times.
            .filter(|edit| kinds.contains(&discriminant(edit)))
            .take(EDITS_PER_SCENARIO)
            .collect();

        for (first, second) in [(Step::Pause, Step::Resume), (Step::Backup, Step::Restore)] {
            if let Some(index) = edits.iter().position(|edit| *edit == first) {
                edits.insert(edits.len().min(index + random.usize(1..4)), second);
            }
        }
        if setup.unguarded {
            edits.splice(..0, [Step::Publish(TAGS[0], random_value(random)), random_edit(random), Step::AddGuard]);
        }

        let mut steps = Vec::new();
        for edit in edits {
            steps.push(edit);
            if setup.in_place && random.bool() {
                steps.extend([Step::Wait(random.i64(0..7)), Step::CrashAgent(pick(random, &NODES))]);
            }

            match random.u8(..10) {
                0..2 => {}
                2..5 => steps.push(Step::Wait(random.i64(1..12))),
                _ if matches!(edit, Step::Begin(..)) => {}
                _ => steps.push(Step::Settle),
            }
        }

        Scenario { setup, steps }
    }

    /// Removes steps and features of the setup for as long as the scenario still fails.
    pub fn shrunk(mut self, mut fails: impl FnMut(&Scenario) -> bool) -> Scenario {
        let simplifications: [fn(&mut Setup); 7] = [
            |setup| setup.in_place = false,
            |setup| setup.database = false,
            |setup| setup.unguarded = false,
            |setup| setup.volume = false,
            |setup| setup.recreate = false,
            |setup| setup.mixed = false,
            |setup| setup.origin = Origin::default(),
        ];

        for length in [8, 4, 2, 1, 1] {
            for start in (0..self.steps.len()).step_by(length).rev() {
                let mut candidate = self.clone();
                candidate.steps.drain(start..self.steps.len().min(start + length));
                if fails(&candidate) {
                    self = candidate;
                }
            }

            for simplify in simplifications {
                let mut candidate = self.clone();
                simplify(&mut candidate.setup);
                if candidate != self && fails(&candidate) {
                    self = candidate;
                }
            }
        }

        self
    }
}

/// Prints a line for `regressions.rs`.
impl fmt::Display for Scenario {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(formatter, "check({:?}, &{:?});", self.setup, self.steps)
    }
}

fn random_edit(random: &mut Rng) -> Step {
    let value = random_value(random);
    let node = pick(random, &NODES);
    let outage = pick(random, &[Outage::Stalled(node), Outage::Unreachable(node), Outage::Images]);

    let weighted = [
        (3, Step::SetTag(pick(random, &TAGS))),
        (1, Step::SetTag(MISTYPED_TAG)),
        (5, Step::SetSetting(value)),
        (4, Step::Revert),
        (2, Step::RolloutRestart),
        (4, Step::SetConfig(value)),
        (4, Step::SetPassword(value)),
        (1, Step::RecreateConfigMap(value)),
        (1, Step::RecreateSecret(value)),
        (1, Step::RecreateDeployment),
        (5, Step::Publish(TAGS[0], value)),
        (2, Step::Publish(TAGS[1], value)),
        (1, Step::Pause),
        (4, Step::Undo),
        (2, Step::Scale(pick(random, &[0, 1, 2, 2, 3]))),
        (2, Step::DeletePod),
        (2, Step::Prune),
        (2, Step::Backup),
        (4, Step::Begin(outage, random.i64(5..45))),
        (2, Step::RestartServer),
    ];
    let choices: Vec<Step> = weighted.into_iter().flat_map(|(weight, step)| vec![step; weight]).collect();
    pick(random, &choices)
}

fn random_value(random: &mut Rng) -> Value {
    if random.u8(..5) == 0 { pick(random, &Value::BAD) } else { pick(random, &Value::GOOD) }
}

fn pick<T: Copy>(random: &mut Rng, choices: &[T]) -> T {
    choices[random.usize(..choices.len())]
}
