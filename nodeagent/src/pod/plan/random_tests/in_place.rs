//! Plays random in-place updates and rollbacks, with failing steps and with agent crashes between any two steps.

use std::collections::BTreeMap;

use super::{Process, World};
use crate::pod::plan::in_place::{begin_revision, due_to_stop};
use crate::pod::plan::model::{Image, Kind, PendingKill, REPLACED, RestartPolicy, Step};

/// A running pod, and the part of its worker that handles versions.
struct UpdatedPod {
    world: World,
    seed: u64,
    /// The version with which each container was last started.
    versions: BTreeMap<String, i64>,
}

impl UpdatedPod {
    fn new(seed: u64) -> UpdatedPod {
        let mut world = World::new(seed);
        world.spec.deadline_ms = None;
        for container in &mut world.spec.containers {
            container.rules.clear();
            if container.kind == Kind::App {
                container.restart = RestartPolicy::Always;
            }
        }

        let mut pod = UpdatedPod { world, seed, versions: BTreeMap::new() };
        pod.settle();
        pod
    }

    /// Gives some containers this version.
    fn update(&mut self, version: i64) {
        let World { spec, observed, random, .. } = &mut self.world;
        for container in &mut spec.containers {
            if container.kind != Kind::Init && random.one_in(2) {
                container.version = version;
            }
            begin_revision(container, observed.containers.entry(container.name.clone()).or_default());
        }
        observed.in_flight.retain(|step| !step.fetches());
    }

    fn plan(&mut self) {
        let due: Vec<String> =
            due_to_stop(&self.world.spec, &self.world.observed).into_iter().map(str::to_owned).collect();
        for name in due {
            self.require(self.is_outdated(&name), "an unchanged container is stopped");
            let kill = PendingKill { why: REPLACED.to_owned(), deadline_ms: self.world.now_ms + 30_000 };
            self.world.observed.containers.entry(name).or_default().pending_kill = Some(kill);
        }

        for planned in self.world.plan().steps {
            let Step::StartContainer { name, .. } = planned.step else { continue };
            if self.is_outdated(&name) {
                self.check_successor(&name);
            }

            let version = self.world.spec.container(&name).expect("wanted").version;
            self.world.observed.containers.entry(name.clone()).or_default().started_version = version;
            self.versions.insert(name, version);
        }
    }

    fn is_outdated(&self, name: &str) -> bool {
        let wanted = self.world.spec.container(name).expect("wanted").version;
        self.versions.get(name).is_some_and(|version| *version != wanted)
    }

    fn check_successor(&self, name: &str) {
        let processes = &self.world.processes;
        self.require(processes.iter().all(|process| !self.is_outdated(&process.name)), "two versions overlap");

        let earlier = self.world.spec.containers.iter().take_while(|container| container.name != name);
        let mut sidecars = earlier.filter(|container| container.kind == Kind::Sidecar);
        let are_up = sidecars.all(|sidecar| processes.iter().any(|process| process.name == sidecar.name));
        self.require(are_up, "a new version starts before an earlier sidecar");
    }

    /// Completes one step, or lets a process exit that is due to. Returns whether there was one.
    fn advance(&mut self) -> bool {
        self.plan();

        let world = &mut self.world;
        if !world.observed.in_flight.is_empty() {
            let index = world.random.below(world.observed.in_flight.len());
            let step = world.observed.in_flight.iter().nth(index).expect("in range").clone();
            world.observed.in_flight.remove(&step);
            world.perform(&step);
            return true;
        }

        let is_init = |process: &Process| world.spec.container(&process.name).expect("wanted").kind == Kind::Init;
        let due = world.processes.iter().position(|process| process.kill_at_ms.is_some() || is_init(process));
        due.map(|index| world.end_process(index, 0)).is_some()
    }

    fn settle(&mut self) {
        for _ in 0..500 {
            if !self.advance() {
                let Some(wake_at_ms) =
                    crate::pod::plan::plan(&self.world.spec, &self.world.observed, self.world.now_ms).wake_at_ms
                else {
                    return;
                };
                self.world.now_ms = wake_at_ms;
            }
        }
        self.world.fail(self.seed, "the pod does not come to rest");
    }

    fn crash_agent(&mut self) {
        self.world.observed.in_flight.clear();
        for container in self.world.observed.containers.values_mut() {
            container.image = Image::Unknown;
        }
    }

    fn require(&self, holds: bool, violation: &str) {
        if !holds {
            self.world.fail(self.seed, violation);
        }
    }
}

#[test]
fn updates_keep_the_order_and_never_run_two_versions() {
    for seed in 0..1_000 {
        let mut pod = UpdatedPod::new(seed);
        let init_runs = pod.world.init_done.len();
        let running = pod.world.processes.len();

        for _ in 0..60 {
            match pod.world.random.below(12) {
                0 => {
                    let version = i64::try_from(pod.world.random.below(3)).expect("small");
                    pod.update(version);
                }
                1 => pod.crash_agent(),
                2 => {
                    pod.plan();
                    let preparation = pod.world.observed.in_flight.iter().find(|step| step.fetches()).cloned();
                    preparation.iter().for_each(|step| pod.world.complete(step));
                }
                _ => {
                    pod.advance();
                }
            }
        }
        pod.settle();

        let processes = &pod.world.processes;
        pod.require(processes.len() == running, "not everything runs");
        pod.require(processes.iter().all(|process| !pod.is_outdated(&process.name)), "an old version is left");

        let is_init = |name: &str| pod.world.spec.container(name).expect("wanted").kind == Kind::Init;
        let all_init_runs = pod.world.init_done.iter().filter(|(_, name)| is_init(name)).count();
        pod.require(all_init_runs == init_runs, "an init container has run again");
    }
}
