//! Plays a scenario with Docker Compose or with minictl.

use std::collections::BTreeMap;
use std::fs;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::thread::sleep;
use std::time::{Duration, Instant};

use minipod_tests::port::free_port;
use tempfile::TempDir;

use super::observe::{self, Machine};
use super::scenario::{Facts, Outcome, Scenario, Step};

const PREAMBLE: &str = include_str!("preamble.yaml");
/// The variables that hold the numbers of published ports.
pub const PORT_VARIABLES: [&str; 3] = ["PORT_A", "PORT_B", "PORT_C"];
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Docker's state counts as settled after it has not changed for this long.
const QUIET_TIME: Duration = Duration::from_secs(2);
/// The time that a project gets to reach its state after a command has returned.
const SETTLE_TIMEOUT: Duration = Duration::from_secs(40);

/// The shell functions of a step. Only the output of the commands that show something is compared. `crash SERVICE` and
/// `finish SERVICE` let the service's process exit with 3 and with 0. `other` runs Compose for the project in `./other`.
const FUNCTIONS: &str = r#"
compose() { case $1 in exec|run|ps|logs|ls) $ENGINE "$@";; up) shift; $ENGINE up -d "$@" >&2;; *) $ENGINE "$@" >&2;; esac; }
other() { (cd other && COMPOSE_PROJECT_NAME=$PROJECT-other compose "$@"); }
signal() { for entry in $PROCESSES; do [ "${entry%=*}" != "$2" ] || kill "-$1" "${entry#*=}"; done; }
crash() { signal USR1 "$1"; }
finish() { signal USR2 "$1"; }
umask 022
"#;

/// Docker Compose or minictl.
#[derive(Clone)]
pub struct Engine {
    /// The command line up to the subcommand.
    pub command: String,
    pub environment: Vec<(&'static str, String)>,
    pub machine: Machine,
    /// More keys for the preamble's `app`.
    pub app_keys: &'static str,
    /// A script that removes what `down` leaves of a project.
    pub cleanup: &'static str,
}

impl Engine {
    pub fn docker(program: &std::path::Path) -> Engine {
        Engine {
            command: program.display().to_string(),
            environment: Vec::new(),
            machine: Machine { netns: None, address: "127.0.0.2".to_owned() },
            // Docker would forward unknown names to the machine's nameserver.
            app_keys: "  dns: [127.0.0.1]\n  pull_policy: never\n",
            // `down` keeps a network that the last file no longer uses.
            cleanup: r#"docker network ls --quiet --filter "name=^$PROJECT[-_]" | xargs -r docker network rm"#,
        }
    }
}

/// One run of a scenario. Dropping it removes the project with its volumes.
struct Project<'a> {
    engine: &'a Engine,
    name: String,
    home: TempDir,
    ports: BTreeMap<&'static str, u16>,
    /// The standard error of the last command.
    messages: String,
}

impl<'a> Project<'a> {
    fn new(engine: &'a Engine, scenario: &Scenario) -> Project<'a> {
        static NEXT: AtomicUsize = AtomicUsize::new(0);

        let text = scenario.to_text();
        let used = PORT_VARIABLES.into_iter().filter(|variable| text.contains(variable));
        let project = Project {
            engine,
            name: format!("judge-{}-{}", std::process::id(), NEXT.fetch_add(1, Ordering::Relaxed)),
            home: tempfile::tempdir().expect("a directory"),
            ports: used.map(|variable| (variable, free_port())).collect(),
            messages: String::new(),
        };

        fs::create_dir(project.directory()).expect("a directory");
        project
    }

    fn directory(&self) -> PathBuf {
        self.home.path().join("project")
    }

    /// Writes the step's files, runs its command, and returns the lines of [`Outcome::output`].
    fn run(&mut self, step: &Step) -> Vec<String> {
        for (name, content) in &step.files {
            let path = self.directory().join(name);
            let preamble = format!("{PREAMBLE}{}", self.engine.app_keys);
            let content = if name.ends_with("compose.yaml") { preamble + content } else { content.clone() };

            fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
            fs::write(path, content).expect("written");
        }

        self.shell(&step.command)
    }

    fn shell(&mut self, script: &str) -> Vec<String> {
        let processes = observe::processes(&self.name);
        let pids: Vec<String> =
            processes.iter().map(|process| format!("{}={}", process.service, process.pid)).collect();

        let mut shell = Command::new("timeout");
        shell.args(["180", "bash", "-c", &format!("{FUNCTIONS}{script}")]);
        shell.current_dir(self.directory()).stdin(Stdio::null()).env_clear();
        shell.env("PATH", "/usr/local/bin:/usr/bin:/bin").env("HOME", self.home.path());
        shell.env("ENGINE", &self.engine.command).envs(self.engine.environment.clone());
        shell.env("PROJECT", &self.name).env("COMPOSE_PROJECT_NAME", &self.name).env("PROCESSES", pids.join(" "));
        shell.envs(self.ports.iter().map(|(variable, port)| (variable, port.to_string())));
        let result = shell.output().expect("a shell");

        self.messages = String::from_utf8_lossy(&result.stderr).into_owned();
        let printed = String::from_utf8_lossy(&result.stdout).replace(&self.name, "PROJECT");
        let mut lines: Vec<String> = printed.lines().filter(|line| !line.is_empty()).map(str::to_owned).collect();
        if !result.status.success() {
            lines.push(format!("exit code {}", result.status.code().unwrap_or(-1)));
        }

        lines
    }

    fn facts(&self) -> Facts {
        observe::facts(&self.name, &self.directory(), &self.engine.machine, &self.ports)
    }

    /// Whether Docker has noticed each exit, and has no restart pending.
    fn is_docker_idle(&self) -> bool {
        let filter = format!("name=^{}[-_]", self.name);
        let listing = Command::new("docker").args(["ps", "--quiet", "--filter", &filter]).output().expect("docker");

        String::from_utf8_lossy(&listing.stdout).lines().count() == observe::processes(&self.name).len()
    }

    fn settled_facts(&self) -> Facts {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        let mut facts = self.facts();
        loop {
            sleep(QUIET_TIME);
            let is_idle = self.is_docker_idle();
            let later = self.facts();
            if is_idle && later == facts {
                return facts;
            }

            assert!(Instant::now() < deadline, "the project {} keeps changing", self.name);
            facts = later;
        }
    }

    /// Returns the last facts if the wanted ones never become true.
    fn await_facts(&self, wanted: &Facts) -> Facts {
        let deadline = Instant::now() + SETTLE_TIMEOUT;
        loop {
            let facts = self.facts();
            if facts == *wanted || Instant::now() > deadline {
                return facts;
            }
            sleep(POLL_INTERVAL);
        }
    }
}

impl Drop for Project<'_> {
    fn drop(&mut self) {
        self.shell("[ ! -d other ] || other down --volumes; compose down --volumes --remove-orphans");
        self.shell(self.engine.cleanup);
    }
}

/// Returns the scenario with the outcomes that Docker gives.
pub fn record(docker: &Engine, scenario: &Scenario) -> Scenario {
    let mut project = Project::new(docker, scenario);
    let mut recorded = scenario.clone();
    let mut has_run = false;

    for step in &mut recorded.steps {
        let output = project.run(step);
        step.in_docker = Outcome { output, facts: project.settled_facts() };
        has_run |= !observe::processes(&project.name).is_empty();
        assert!(has_run, "Docker has started nothing of {:?}: {}", scenario.title, project.messages);
    }

    recorded
}

/// Plays a recorded scenario, and describes the first step whose outcome differs.
pub fn first_difference(minictl: &Engine, scenario: &Scenario) -> Option<String> {
    let mut project = Project::new(minictl, scenario);

    for (index, (step, wanted)) in scenario.steps.iter().zip(scenario.expected_in_minipod()).enumerate() {
        let output = project.run(step);
        // A surplus run shows only later, and no step follows the last one.
        if index + 1 == scenario.steps.len() {
            sleep(QUIET_TIME);
        }

        let found = Outcome { output, facts: project.await_facts(&wanted.facts) };
        if found != wanted {
            let heading = format!("=== {}, step {}: $ {}", scenario.title, index + 1, step.command);
            return Some(format!("{heading}\n{}{}", wanted.compare(&found), project.messages));
        }
    }

    None
}
