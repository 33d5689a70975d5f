//! Randomized tests of the node agent's planner, which decides the next steps for a pod, against a simple model of a
//! node. Init containers must keep their order, no container may run twice at the same time, and a deletion must leave
//! nothing behind. Injected sidecars (`helpers`) are not covered.

mod in_place;

use super::backoff::{record_exit, record_start};
use super::model::*;
use super::{Plan, plan};

/// SplitMix64, a simple random number generator. A failed test prints its seed, so it can be reproduced.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.0;
        mixed = (mixed ^ (mixed >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ (mixed >> 31)
    }

    fn below(&mut self, bound: usize) -> usize {
        usize::try_from(self.next() % bound as u64).expect("fits")
    }

    fn one_in(&mut self, bound: usize) -> bool {
        self.below(bound) == 0
    }
}

/// A process of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
struct Process {
    name: String,
    attempt: u32,
    sandbox: u32,
    kill_at_ms: Option<u64>,
}

/// The real state of the node, and what the agent has seen of it.
struct World {
    random: Random,
    now_ms: u64,
    spec: PodSpecView,
    observed: ObservedPod,
    processes: Vec<Process>,
    /// Whether the process that holds the sandbox's namespaces is alive.
    pause: bool,
    /// Whether the pod's supervisor (shim), the parent process of its containers, is alive.
    shim: bool,
    /// Init containers that exited with 0, with the number of their sandbox.
    init_done: Vec<(u32, String)>,
    trace: Vec<String>,
}

/// Returns no restart rules, or one: after exit code 1, either the container or the whole pod restarts.
fn random_rules(random: &mut Random) -> Vec<RestartRule> {
    let rule = |all| RestartRule { all, within: true, codes: vec![1] };
    match random.below(8) {
        0 => vec![rule(true)],
        1 => vec![rule(false)],
        _ => Vec::new(),
    }
}

fn random_gates(random: &mut Random) -> Gates {
    Gates { post_start: random.one_in(4), pre_stop: random.one_in(4), ..Gates::default() }
}

fn random_pod(random: &mut Random) -> PodSpecView {
    let restart = [RestartPolicy::Always, RestartPolicy::OnFailure, RestartPolicy::Never][random.below(3)];
    let mut containers = Vec::new();
    for index in 0..random.below(4) {
        let sidecar = random.one_in(2);
        let init_restart = if restart == RestartPolicy::Never { restart } else { RestartPolicy::OnFailure };
        containers.push(ContainerSpecView {
            name: format!("i{index}"),
            kind: if sidecar { Kind::Sidecar } else { Kind::Init },
            image: String::new(),
            restart: if sidecar { RestartPolicy::Always } else { init_restart },
            rules: random_rules(random),
            exit_policy: None,
            version: 0,
            gates: if sidecar { random_gates(random) } else { Gates::default() },
            resources: Resources::default(),
            resize: ResizePolicy::default(),
            injected: None,
        });
    }

    for index in 0..=random.below(3) {
        containers.push(ContainerSpecView {
            name: format!("a{index}"),
            kind: Kind::App,
            image: String::new(),
            restart,
            rules: random_rules(random),
            exit_policy: None,
            version: 0,
            gates: random_gates(random),
            resources: Resources::default(),
            resize: ResizePolicy::default(),
            injected: None,
        });
    }

    PodSpecView {
        display_name: "default/p".into(),
        containers,
        restart,
        grace_ms: 30_000,
        deletion: None,
        deadline_ms: random.one_in(10).then_some(200_000),
        evicted: None,
        shutdown_ms: None,
        refusal: None,
        host_network: random.one_in(8),
        resources: Resources::default(),
    }
}

impl World {
    fn new(seed: u64) -> Self {
        let mut random = Random(seed);
        let spec = random_pod(&mut random);
        Self {
            random,
            now_ms: 1_000,
            spec,
            observed: ObservedPod::default(),
            processes: Vec::new(),
            pause: false,
            shim: false,
            init_done: Vec::new(),
            trace: Vec::new(),
        }
    }

    /// Plans, stores the parts of the plan that must be recorded, and marks the steps as running.
    fn plan(&mut self) -> Plan {
        let mut plan = super::plan(&self.spec, &self.observed, self.now_ms);
        if plan.begins_round {
            self.trace.push(format!("{} all begins anew", self.now_ms));
            assert!(self.processes.is_empty() && self.pause, "a round begins while {:?} run", self.processes);
            assert!(plan.steps.iter().all(|planned| !matches!(planned.step, Step::StartContainer { .. })));
            super::sandbox_restart::begin(&self.spec, &mut self.observed);
            self.init_done.clear();
            plan = super::plan(&self.spec, &self.observed, self.now_ms);
            assert!(!plan.begins_round, "one end is one beginning");
        }

        if plan.terminal.is_some() {
            self.observed.terminal.clone_from(&plan.terminal);
        }
        for step in &plan.cancelled {
            assert!(step.fetches() && self.observed.in_flight.remove(step), "{step:?} is not to be given up");
        }
        for planned in &plan.steps {
            self.trace.push(format!("{} plan {:?} ({})", self.now_ms, planned.step, planned.why));
            assert!(self.observed.in_flight.insert(planned.step.clone()), "{:?} asked for twice", planned.step);
        }

        plan
    }

    fn end_process(&mut self, index: usize, code: i32) {
        let process = self.processes.remove(index);
        self.trace.push(format!("{} exit {process:?} {code}", self.now_ms));
        if code == 0 {
            self.init_done.push((process.sandbox, process.name.clone()));
        }

        let container = self.observed.containers.entry(process.name.clone()).or_default();
        let began = container.run.as_ref().map_or(0, |run| run.started_wall_ms);
        let ended =
            Ended { exit_code: code, started_wall_ms: began, finished_wall_ms: self.now_ms, ..Ended::default() };
        record_exit(container, (process.attempt, process.sandbox), ended, (self.now_ms, 300_000));
    }

    fn kill_all(&mut self) {
        while !self.processes.is_empty() {
            self.end_process(0, 137);
        }
    }

    /// Checks the main invariant: whether this container may start now.
    fn check_start(&self, name: &str) {
        let sandbox = self.observed.sandbox_attempt;
        assert!(self.processes.iter().all(|process| process.name != name), "two instances of {name}");
        for before in &self.spec.containers {
            let is_app = self.spec.container(name).expect("wanted").kind == Kind::App;
            if before.name == name || (before.kind == Kind::App && is_app) {
                break;
            }
            if before.kind == Kind::Init {
                let done = self.init_done.contains(&(sandbox, before.name.clone()));
                assert!(done, "{name} starts before {} is done", before.name);
            }
        }

        assert!(self.observed.network_attempt == sandbox || self.spec.host_network, "start without network");
    }

    /// Completes a running step. Some steps fail.
    fn complete(&mut self, step: &Step) {
        self.observed.in_flight.remove(step);
        let fails = self.random.one_in(12);
        if fails {
            self.trace.push(format!("{} fail {step:?}", self.now_ms));
            if let Step::StartContainer { name, attempt } = step {
                let container = self.observed.containers.entry(name.clone()).or_default();
                let ended = Ended { exit_code: 128, finished_wall_ms: self.now_ms, ..Ended::default() };
                let run = (*attempt, self.observed.sandbox_attempt);
                record_exit(container, run, ended, (self.now_ms, 300_000));
            } else if let Step::PrepareImage { name, .. } = step {
                self.observed.containers.entry(name.clone()).or_default().image = Image::Failed {
                    reason: "ErrImageNeverPull".into(),
                    message: String::new(),
                    retry_ms: self.now_ms + 10_000,
                };
            } else {
                self.observed.blocked.insert(step.without_grace(), self.now_ms + 1_000);
            }
            return;
        }

        self.observed.blocked.remove(&step.without_grace());
        self.perform(step);
    }

    fn perform(&mut self, step: &Step) {
        match step {
            Step::EnsurePodDir => (self.observed.dir, self.observed.data) = (true, true),
            Step::SpawnShim => {
                assert!(!self.shim);
                (self.shim, self.observed.shim, self.observed.sandbox) = (true, Shim::Up, SandboxState::None);
            }
            Step::CleanUpShim => {
                assert!(self.processes.is_empty() && !self.pause);
                (self.observed.shim, self.observed.sandbox) = (Shim::Absent, SandboxState::None);
            }
            Step::PrepareVolumes => self.observed.volumes = true,
            Step::CreateSandbox { attempt } => {
                if self.shim {
                    assert!(!self.pause && self.processes.is_empty());
                    (self.pause, self.observed.sandbox, self.observed.sandbox_attempt) =
                        (true, SandboxState::Up, *attempt);
                }
            }
            Step::AttachNetwork { attempt } => {
                if self.pause && self.observed.sandbox_attempt == *attempt {
                    (self.observed.network_attempt, self.observed.network_held) = (*attempt, true);
                }
            }
            Step::WriteEtcFiles { attempt } => self.observed.etc_attempt = *attempt,
            Step::PrepareImage { name, .. } => {
                self.observed.containers.entry(name.clone()).or_default().image = Image::Ready;
            }
            Step::StartContainer { name, attempt } => {
                if !self.pause {
                    return;
                }
                self.check_start(name);
                let sandbox = self.observed.sandbox_attempt;
                let container = self.observed.containers.entry(name.clone()).or_default();
                assert!(record_start(container, *attempt, sandbox, self.now_ms), "attempt {attempt} of {name} is old");
                let process = Process { name: name.clone(), attempt: *attempt, sandbox, kill_at_ms: None };
                self.processes.push(process);
            }
            Step::PostStart { name, attempt } | Step::PreStop { name, attempt } => {
                let container = self.observed.containers.entry(name.clone()).or_default();
                if container.run.as_ref().is_some_and(|run| run.attempt == *attempt) {
                    match step {
                        Step::PostStart { .. } => container.health.post_started = true,
                        _ => container.pre_stopped = true,
                    }
                }
            }
            Step::KillContainer { name, grace_ms } => {
                let at_ms = self.now_ms + grace_ms;
                if let Some(process) = self.processes.iter_mut().find(|process| process.name == *name) {
                    process.kill_at_ms = Some(process.kill_at_ms.map_or(at_ms, |old| old.min(at_ms)));
                    self.observed.containers.entry(name.clone()).or_default().kill_at_ms = process.kill_at_ms;
                }
            }
            Step::Resize { runs } => {
                self.observed.pod_applied = Some(self.spec.resources);
                for (name, _) in runs {
                    let wanted = self.spec.container(name).map(|container| container.resources);
                    self.observed.containers.entry(name.clone()).or_default().applied = wanted;
                }
            }
            Step::AwaitListener { .. } | Step::RemoveSidecar { .. } => panic!("these pods have no injected sidecars"),
            Step::StopSandbox => {
                assert!(self.processes.is_empty());
                (self.pause, self.shim) = (false, false);
                (self.observed.shim, self.observed.sandbox) = (Shim::Absent, SandboxState::None);
            }
            Step::DetachNetwork => (self.observed.network_attempt, self.observed.network_held) = (0, false),
            Step::RemovePodData => (self.observed.data, self.observed.volumes) = (false, false),
            Step::RemovePodDir => {
                assert!(!self.shim && self.processes.is_empty());
                (self.observed.dir, self.observed.data) = (false, false);
            }
        }
    }

    fn apply_random_event(&mut self, deleting: bool) {
        if !self.observed.in_flight.is_empty() && !self.random.one_in(4) {
            let index = self.random.below(self.observed.in_flight.len());
            let step = self.observed.in_flight.iter().nth(index).expect("in range").clone();
            self.complete(&step);
            return;
        }

        match self.random.below(if deleting { 3 } else { 12 }) {
            0..=1 => {
                let step_ms = [1, 500, 5_000, 11_000, 400_000][self.random.below(5)];
                self.now_ms += step_ms;
                let due = |process: &Process, now_ms| process.kill_at_ms.is_some_and(|at_ms| at_ms <= now_ms);
                while let Some(index) = self.processes.iter().position(|process| due(process, self.now_ms)) {
                    self.end_process(index, 137);
                }
            }
            2 if !self.processes.is_empty() => {
                let index = self.random.below(self.processes.len());
                let ignores_signal = deleting && self.random.one_in(2);
                if !ignores_signal {
                    let code = if self.random.one_in(3) { 1 } else { 0 };
                    self.end_process(index, code);
                }
            }
            3 if self.pause && self.random.one_in(6) => {
                self.trace.push(format!("{} pause dies", self.now_ms));
                (self.pause, self.observed.sandbox) = (false, SandboxState::Ended);
                self.kill_all();
            }
            4 if self.shim && self.random.one_in(6) => {
                self.trace.push(format!("{} shim dies", self.now_ms));
                (self.pause, self.shim) = (false, false);
                (self.observed.shim, self.observed.sandbox) = (Shim::Dead, SandboxState::Ended);
                self.kill_all();
            }
            5 if self.random.one_in(6) => {
                // The agent dies. Running steps are interrupted or have just finished, and the new agent knows nothing
                // about images.
                self.trace.push(format!("{} agent restarts", self.now_ms));
                self.observed.in_flight.clear();
                self.observed.blocked.clear();
                for container in self.observed.containers.values_mut() {
                    container.image = Image::Unknown;
                }
            }
            _ => {}
        }
    }

    fn fail(&self, seed: u64, what: &str) -> ! {
        panic!("seed {seed}: {what}\n{:#?}\n{}\nseen {:#?}", self.spec, self.trace.join("\n"), self.observed)
    }
}

#[test]
fn start_order_holds_and_deletion_leaves_nothing_under_random_events() {
    for seed in 0..4_000 {
        let mut world = World::new(seed);
        let length = 20 + world.random.below(150);
        for _ in 0..length {
            world.plan();
            world.apply_random_event(false);
        }

        let grace_ms = [0, 2_000, 30_000][world.random.below(3)];
        world.spec.deletion = Some(Deletion { since_ms: world.now_ms, grace_ms, drain_ms: 0 });
        let mut finished = false;
        for _ in 0..600 {
            let plan = world.plan();
            if plan.steps.iter().any(|planned| matches!(planned.step, Step::StartContainer { .. })) {
                world.fail(seed, "a container starts in a pod that ends");
            }
            finished = plan.finished;
            if finished {
                break;
            }
            world.apply_random_event(true);
        }

        let is_nothing_left = world.processes.is_empty() && !world.pause && !world.shim && !world.observed.dir;
        if !finished || !is_nothing_left {
            world.fail(seed, "the deletion did not end with nothing");
        }
    }
}

#[test]
fn every_pod_starts_if_nothing_fails() {
    for seed in 0..500 {
        let mut world = World::new(seed);
        world.spec.deadline_ms = None;
        for _ in 0..200 {
            world.plan();
            let Some(step) = world.observed.in_flight.iter().next().cloned() else {
                // No step is running. Let an init container finish its work. If there is none, nothing more can happen.
                let init = |process: &Process| world.spec.container(&process.name).expect("wanted").kind == Kind::Init;
                let Some(index) = world.processes.iter().position(init) else { break };
                world.end_process(index, 0);
                continue;
            };
            world.observed.in_flight.remove(&step);
            world.perform(&step);
        }

        let expected = world.spec.containers.iter().filter(|container| container.kind != Kind::Init).count();
        if world.processes.len() != expected {
            world.fail(seed, "not everything runs");
        }

        let view = plan(&world.spec, &world.observed, world.now_ms).view;
        assert_eq!(view.phase.as_str(), "Running", "seed {seed}");
        assert!(view.conditions.iter().all(|condition| condition.status), "seed {seed}: {:?}", view.conditions);
    }
}
