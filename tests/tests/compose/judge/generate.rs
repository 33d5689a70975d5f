//! Generates a random project, and a sequence of edits and commands for it. It avoids the documented differences from
//! Docker, so every outcome must be the same.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Write as _;

use fastrand::Rng;

use super::play::PORT_VARIABLES;
use super::scenario::{Scenario, Step};

const NAMES: [&str; 3] = ["db", "web", "my_worker"];
const ANONYMOUS_VOLUME: &str = "/m/anonymous";
const MOUNTS: [&str; 7] = [
    "data:/m/data",
    "data:/m/shown:ro",
    "cache:/m/cache",
    "./files:/m/files",
    "./files/inner:/m/inner",
    "./missing:/m/missing",
    ANONYMOUS_VOLUME,
];
const RESTART_RULES: [&str; 5] = ["", "'no'", "on-failure", "always", "unless-stopped"];
const NETWORKS: [&str; 4] = ["", "[front]", "[back]", "[default, front, back]"];
const ADDRESSES: [Option<&str>; 4] = [None, None, Some(""), Some("127.0.0.1:")];
const STEPS_AFTER_UP: usize = 5;
const FIRST_COMMAND: &str =
    "mkdir -p files/inner && echo seed >files/seed && chown 7:8 files/inner && chmod 750 files/inner && compose up";

struct Service {
    name: &'static str,
    version: u32,
    mounts: BTreeSet<&'static str>,
    restart: &'static str,
    networks: &'static str,
    /// The address of its published port, if it has one.
    address: Option<&'static str>,
    port_variable: &'static str,
    depends_on: Option<&'static str>,
    /// Whether it exits with 0 right after its start.
    finishes: bool,
}

impl Service {
    fn random(rng: &mut Rng, position: usize) -> Service {
        let finishes = position == 2 && rng.bool();
        let restart_rules = if finishes { &RESTART_RULES[..3] } else { &RESTART_RULES[..] };

        Service {
            name: NAMES[position],
            version: 1,
            mounts: (0..rng.usize(0..3)).map(|_| pick(rng, &MOUNTS)).collect(),
            restart: pick(rng, restart_rules),
            networks: pick(rng, &NETWORKS),
            address: if finishes { None } else { pick(rng, &ADDRESSES) },
            port_variable: PORT_VARIABLES[position],
            depends_on: (position > 0 && rng.bool()).then_some(NAMES[0]),
            finishes,
        }
    }

    fn to_yaml(&self) -> String {
        let Service { name, version, .. } = self;
        let exit = if self.finishes { ", EXIT: '0'" } else { "" };
        let mut text =
            format!("  {name}:\n    <<: *app\n    environment: {{NAME: {name}, VERSION: '{version}'{exit}}}\n");

        if !self.mounts.is_empty() {
            _ = writeln!(text, "    volumes: {:?}", Vec::from_iter(&self.mounts));
        }
        if !self.restart.is_empty() {
            _ = writeln!(text, "    restart: {}", self.restart);
        }
        if !self.networks.is_empty() {
            _ = writeln!(text, "    networks: {}", self.networks);
        }
        if let Some(address) = self.address {
            _ = writeln!(text, "    ports: ['{address}${{{}}}:8000']", self.port_variable);
        }
        if let Some(dependency) = self.depends_on {
            _ = writeln!(text, "    depends_on: [{dependency}]");
        }

        text
    }
}

fn pick<T: Copy>(rng: &mut Rng, choices: &[T]) -> T {
    choices[rng.usize(..choices.len())]
}

struct Generator {
    rng: Rng,
    services: Vec<Service>,
    /// Whether the last command was `down`.
    is_down: bool,
}

impl Generator {
    fn with_file(&self, command: &str) -> Step {
        let services: String = self.services.iter().map(Service::to_yaml).collect();
        let file = format!("services:\n{services}volumes: {{data: , cache: }}\nnetworks: {{front: , back: }}\n");

        Step { files: BTreeMap::from([("compose.yaml".to_owned(), file)]), ..without_file(command) }
    }

    fn next_step(&mut self) -> Step {
        if std::mem::take(&mut self.is_down) {
            return without_file("compose up");
        }
        if self.rng.u8(..3) == 0 {
            self.edit();
            return self.with_file("compose up --remove-orphans");
        }

        let name = self.services[self.rng.usize(..self.services.len())].name;
        // Whether `exec` finds a service that exits at once is a matter of timing.
        let server = NAMES[self.rng.usize(..2)];
        let write = format!("for d in /m/*/; do echo {} >${{d}}written; done 2>/dev/null", self.rng.u8(..));
        let has_anonymous_volume = self.services.iter().any(|service| service.mounts.contains(ANONYMOUS_VOLUME));
        let command = match self.rng.u8(..15) {
            0 => "compose up".to_owned(),
            1 => format!("compose up --force-recreate --no-deps {name}"),
            2 => format!("compose restart {name}"),
            3 => format!("compose stop {name}"),
            4 => "compose stop && compose start".to_owned(),
            5 => format!("compose stop {name} && compose up"),
            // Only minipod uses an anonymous volume again after a plain `down`.
            6 if !has_anonymous_volume => "compose down".to_owned(),
            6 | 7 => "compose down --volumes".to_owned(),
            8 | 9 => format!("crash {server}"),
            10 => format!("finish {server}"),
            11 | 12 => format!("compose exec -T {server} sh -c '{write}; echo $NAME; exit 7'"),
            13 => format!("compose run --rm -T --no-deps {name} sh -c '{write}; echo $NAME; exit 5'"),
            _ => format!("echo {} >files/seed", self.rng.u8(..)),
        };

        self.is_down = command.starts_with("compose down");
        without_file(&command)
    }

    fn edit(&mut self) {
        let rng = &mut self.rng;
        if rng.u8(..6) == 0 {
            if self.services.len() == NAMES.len() {
                self.services.pop();
            } else {
                self.services.push(Service::random(rng, NAMES.len() - 1));
            }
            return;
        }

        // Docker recreates a container for every edit, and minipod only if its pod changes. So each has a new version.
        let position = rng.usize(..self.services.len());
        let service = &mut self.services[position];
        service.version += 1;
        match rng.u8(..5) {
            0 => _ = service.mounts.insert(pick(rng, &MOUNTS)),
            1 => _ = service.mounts.pop_first(),
            2 => service.networks = pick(rng, &NETWORKS),
            3 if !service.finishes => service.address = pick(rng, &ADDRESSES),
            _ => {}
        }
    }
}

fn without_file(command: &str) -> Step {
    Step { command: command.to_owned(), ..Step::default() }
}

pub fn scenario(seed: u64) -> Scenario {
    let mut rng = Rng::with_seed(seed);
    let services = (0..rng.usize(2..=NAMES.len())).map(|position| Service::random(&mut rng, position)).collect();
    let mut generator = Generator { rng, services, is_down: false };

    let mut steps = vec![generator.with_file(FIRST_COMMAND)];
    steps.extend((0..STEPS_AFTER_UP).map(|_| generator.next_step()));

    Scenario { title: format!("seed {seed}"), steps }
}
