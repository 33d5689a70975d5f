//! Tests the node agent's planner, which decides the next steps for a pod, with the cases in `testdata/plan/*.txt`. A
//! case consists of a title, the pod, its observed state, a line `----`, and the expected plan. In the cases, a `run`
//! is one execution of a container, the `shim` is the process that runs the pod's containers, and a `lease` is a
//! time-limited permission to run.
//!
//! `UPDATE_TESTDATA=1 cargo test -p minipod-nodeagent` replaces the expected plans with the actual ones. Review the
//! diff before you commit it.

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use minipod_proto::container_exits::ExitPolicy;
use minipod_proto::node_loss::SHUTDOWN;

use super::model::*;
use super::view::{ContainerView, StateView};
use super::{Plan, plan};

/// Parses a `pod` line: `pod Always init:a sidecar:s app:x grace=30 delete=5s/30s deadline=60s hostnet`.
fn parse_pod(words: &[&str]) -> PodSpecView {
    let restart = match words[0] {
        "Always" => RestartPolicy::Always,
        "OnFailure" => RestartPolicy::OnFailure,
        "Never" => RestartPolicy::Never,
        other => panic!("unknown policy {other}"),
    };
    let mut spec = PodSpecView {
        display_name: "default/p".into(),
        containers: Vec::new(),
        restart,
        grace_ms: 30_000,
        deletion: None,
        deadline_ms: None,
        evicted: None,
        shutdown_ms: None,
        refusal: None,
        host_network: false,
        resources: Resources::default(),
    };

    for word in &words[1..] {
        if let Some((kind, name)) = word.split_once(':') {
            let (name, options) = name.split_once('+').unwrap_or((name, ""));
            let (kind, restart) = match (kind, restart) {
                ("init", RestartPolicy::Never) => (Kind::Init, RestartPolicy::Never),
                ("init", _) => (Kind::Init, RestartPolicy::OnFailure),
                ("sidecar", _) => (Kind::Sidecar, RestartPolicy::Always),
                ("app", restart) => (Kind::App, restart),
                ("debug", _) => (Kind::Debug, RestartPolicy::Never),
                other => panic!("unknown kind {other:?}"),
            };
            spec.containers.push(ContainerSpecView {
                injected: None,
                name: name.into(),
                kind,
                image: String::new(),
                restart,
                rules: rules(options),
                exit_policy: exit_policy(options),
                version: 0,
                gates: gates(options),
                resources: resources(options),
                resize: ResizePolicy {
                    cpu_restarts: options.contains("cpu-restarts"),
                    memory_restarts: options.contains("memory-restarts"),
                },
            });
            continue;
        }

        match word.split_once('=').unwrap_or((word, "")) {
            ("delete", times) => {
                let (since, grace) = times.split_once('/').expect("delete=SINCE/GRACE");
                spec.deletion = Some(Deletion { since_ms: millis(since), grace_ms: millis(grace), drain_ms: 0 });
            }
            ("deadline", at) => spec.deadline_ms = Some(millis(at)),
            ("shutdown", at) => spec.shutdown_ms = Some(millis(at)),
            ("evicted", grace) => {
                spec.evicted = Some(Evicted { message: "the node is full".into(), grace_ms: millis(grace) });
            }
            ("refused", reason) => {
                let reason = match reason {
                    "" => "AppArmor",
                    "pressure" => super::EVICTED,
                    other => panic!("unknown reason {other}"),
                };
                spec.refusal = Some(PodRejection { reason, message: "the node has not what it needs".into() });
            }
            ("hostnet", _) => spec.host_network = true,
            ("all", options) => spec.resources = resources(options),
            other => panic!("unknown word {other:?}"),
        }
    }

    spec
}

/// Parses probes and hooks: `app:x+post,pre,startup,ready`.
fn gates(options: &str) -> Gates {
    let has = |option| options.split(',').any(|word| word == option);
    Gates { post_start: has("post"), pre_stop: has("pre"), startup: has("startup"), readiness: has("ready") }
}

/// Parses the presence of Docker's restart policy: `app:x+policy`, `app:x+policy,server`.
fn exit_policy(options: &str) -> Option<ExitPolicy> {
    let mut policy = ExitPolicy::default();
    policy.server = options.contains("server");
    options.contains("policy").then_some(policy)
}

/// Parses restartPolicyRules: `app:x+in42,in43`, `app:x+notin0`, `app:x+allin88`.
fn rules(options: &str) -> Vec<RestartRule> {
    let rule = |word: &str| {
        let (all, word) = word.strip_prefix("all").map_or((false, word), |word| (true, word));
        let (within, code) = word
            .strip_prefix("notin")
            .map(|code| (false, code))
            .or(word.strip_prefix("in").map(|code| (true, code)))?;
        Some(RestartRule { all, within, codes: vec![code.parse().ok()?] })
    };
    options.split(',').filter_map(rule).collect()
}

/// Parses resources: `app:x+cpu500,memory64` is a request of 500 millicores and a limit of 64 MiB. `quota500` is a CPU
/// limit, and `pod-quota500` and `pod-memory64` are limits that a container inherits.
fn resources(options: &str) -> Resources {
    let number = |name: &str| options.split(',').find_map(|word| word.strip_prefix(name)?.parse::<u64>().ok());
    Resources {
        cpu_request_milli: number("cpu"),
        cpu_limit_milli: number("quota"),
        memory_limit_bytes: number("memory").map(|mebibytes| mebibytes << 20),
        inherited_cpu_milli: number("pod-quota"),
        inherited_memory_bytes: number("pod-memory").map(|mebibytes| mebibytes << 20),
        ..Resources::default()
    }
}

fn millis(text: &str) -> u64 {
    text.trim_end_matches('s').parse::<u64>().unwrap_or_else(|error| panic!("{text}: {error}")) * 1000
}

/// Parses a `seen` line, which describes the observed state. `seen ready` stands for a pod with sandbox 1 and
/// everything that a start needs. Additional keywords modify that state.
fn parse_seen(observed: &mut ObservedPod, spec: &PodSpecView, words: &[&str]) {
    for word in words {
        match word.split_once('=').unwrap_or((word, "")) {
            ("ready", _) => {
                *observed = ObservedPod {
                    dir: true,
                    data: true,
                    shim: Shim::Up,
                    sandbox_attempt: 1,
                    sandbox: SandboxState::Up,
                    network_attempt: 1,
                    network_held: true,
                    volumes: true,
                    etc_attempt: 1,
                    ..ObservedPod::default()
                };
                for container in &spec.containers {
                    let ready = ObservedContainer { image: Image::Ready, ..ObservedContainer::default() };
                    observed.containers.insert(container.name.clone(), Box::new(ready));
                }
            }
            ("dir", _) => (observed.dir, observed.data) = (true, true),
            ("dirless", _) => (observed.dir, observed.data) = (false, false),
            ("dataless", _) => observed.data = false,
            ("lease", until) => observed.lease_until_ms = Some(millis(until)),
            ("logs", _) => observed.logs = true,
            ("shim", "up") => observed.shim = Shim::Up,
            ("shim", "dead") => observed.shim = Shim::Dead,
            ("shim", "absent") => (observed.shim, observed.sandbox) = (Shim::Absent, SandboxState::None),
            ("sandbox", "ended") => observed.sandbox = SandboxState::Ended,
            ("sandbox", "none") => observed.sandbox = SandboxState::None,
            ("sandbox", attempt) => {
                observed.sandbox = SandboxState::Up;
                observed.sandbox_attempt = attempt.parse().expect("sandbox attempt");
            }
            ("net", "none") => (observed.network_attempt, observed.network_held) = (0, false),
            ("net", attempt) => {
                observed.network_attempt = attempt.parse().expect("network attempt");
                observed.network_held = true;
            }
            ("etc", attempt) => observed.etc_attempt = attempt.parse().expect("etc attempt"),
            ("volumes", on) => observed.volumes = on == "yes",
            ("all", options) => observed.pod_applied = Some(resources(options)),
            ("resizing", _) => observed.is_resizing = true,
            ("resize-error", text) => observed.resize_error = text.to_owned(),
            ("succeeded", at) => observed.terminal = Some(terminal(true, at)),
            ("evicted", times) => {
                let (at, grace) = times.split_once('/').expect("evicted=SINCE/GRACE");
                let reason = super::EVICTED.to_owned();
                observed.terminal = Some(Terminal { reason, grace_ms: Some(millis(grace)), ..terminal(false, at) });
            }
            ("failed", at) => observed.terminal = Some(terminal(false, at)),
            ("starting", run) => {
                let (name, attempt) = run.split_once('/').expect("NAME/ATTEMPT");
                let attempt = attempt.parse().expect("attempt");
                observed.in_flight.insert(Step::StartContainer { name: name.into(), attempt });
            }
            ("prestopping", name) => {
                observed.in_flight.insert(Step::PreStop { name: name.into(), attempt: 0 });
            }
            ("spawning", _) => drop(observed.in_flight.insert(Step::SpawnShim)),
            ("making-sandbox", attempt) => {
                let attempt = attempt.parse().expect("sandbox attempt");
                observed.in_flight.insert(Step::CreateSandbox { attempt });
            }
            // `NAME@IMAGE` specifies an image other than the desired one.
            ("pulling", name) => {
                let (name, image) = name.split_once('@').unwrap_or((name, ""));
                observed.in_flight.insert(Step::PrepareImage { name: name.into(), image: image.into() });
                observed.containers.entry(name.into()).or_default().image = Image::Unknown;
            }
            ("pulling-volumes", _) => {
                observed.volumes = false;
                observed.in_flight.insert(Step::PrepareVolumes);
            }
            ("blocked-sandbox", at) => {
                let attempt = observed.sandbox_attempt + 1;
                observed.blocked.insert(Step::CreateSandbox { attempt }, millis(at));
            }
            other => panic!("unknown word {other:?}"),
        }
    }
}

fn terminal(succeeded: bool, at: &str) -> Terminal {
    let (reason, message) = Default::default();
    Terminal { succeeded, reason, message, since_ms: millis(at), grace_ms: None, is_rejection: false }
}

/// Parses a `run` line: `run NAME running|exit:CODE|shutdown:CODE|starterror [attempt=N] [sandbox=N] [retry=S]
/// [kill=S] [previous=CODE]`.
fn parse_run(observed: &mut ObservedPod, words: &[&str]) {
    let sandbox = observed.sandbox_attempt;
    let container = observed.containers.entry(words[0].to_owned()).or_default();
    let ended = |code: i32| Ended {
        exit_code: code,
        reason: if code == 0 { "Completed" } else { "Error" }.into(),
        started_wall_ms: 1,
        finished_wall_ms: 2,
        ..Ended::default()
    };

    let mut run = Run { attempt: 0, sandbox, started_wall_ms: 1, state: RunState::Running };
    for word in &words[1..] {
        match word.split_once(['=', ':']).unwrap_or((word, "")) {
            ("running", _) => {}
            ("exit", code) => run.state = RunState::Ended(ended(code.parse().expect("exit code"))),
            ("starterror", _) => {
                let reason = "StartError".into();
                let message = "exec: no such file".into();
                run.state = RunState::Ended(Ended { reason, message, ..ended(128) });
            }
            ("shutdown", code) => {
                let reason = SHUTDOWN.into();
                run.state = RunState::Ended(Ended { reason, ..ended(code.parse().expect("exit code")) });
            }
            ("attempt", attempt) => run.attempt = attempt.parse().expect("attempt"),
            // The run is from before a restart of all containers (see `sandbox_restart`).
            ("over", _) => {
                run.sandbox = 0;
                if let RunState::Ended(ended) = &mut run.state {
                    ended.restart = true;
                }
            }
            ("sandbox", sandbox) => run.sandbox = sandbox.parse().expect("sandbox"),
            ("retry", at) => (container.retry_ms, container.backoff_ms) = (millis(at), 10_000),
            ("applied", options) => container.applied = Some(resources(options)),
            ("restart", _) => {
                if let RunState::Ended(ended) = &mut run.state {
                    ended.restart = true;
                }
            }
            ("stays", _) => {
                if let RunState::Ended(ended) = &mut run.state {
                    ended.stays_exited = true;
                }
            }
            ("posted", _) => container.health.post_started = true,
            ("passed", _) => container.health.startup_passed = true,
            ("isready", _) => container.health.ready = true,
            ("prestopped", _) => container.pre_stopped = true,
            ("condemned", at) => {
                container.pending_kill = Some(PendingKill { why: "it failed".into(), deadline_ms: millis(at) });
            }
            ("requested", at) => {
                container.pending_kill =
                    Some(PendingKill { why: super::model::RESTARTED.into(), deadline_ms: millis(at) });
            }
            ("kill", at) => container.kill_at_ms = Some(millis(at)),
            ("previous", code) => container.previous = Some(ended(code.parse().expect("exit code"))),
            other => panic!("unknown word {other:?}"),
        }
    }

    container.run = Some(run);
}

fn run_case(input: &str) -> String {
    let mut spec = None;
    let mut observed = ObservedPod::default();
    let mut now_ms = 1_000_000;
    for line in input.lines().skip(1) {
        let words: Vec<&str> = line.split_whitespace().collect();
        match words[0] {
            "pod" => spec = Some(parse_pod(&words[1..])),
            "seen" => parse_seen(&mut observed, spec.as_ref().expect("pod line first"), &words[1..]),
            "run" => parse_run(&mut observed, &words[1..]),
            "image" => {
                let image = Image::Failed {
                    reason: words[2].into(),
                    message: "load it with minictl image load".into(),
                    retry_ms: millis(words[3]),
                };
                observed.containers.entry(words[1].into()).or_default().image = image;
            }
            "volume-image" => {
                observed.volume_image = (words[1].into(), "the registry of a volume's image does not respond".into());
            }
            "now" => now_ms = millis(words[1]),
            other => panic!("unknown line {other}"),
        }
    }

    render(&plan(&spec.expect("a pod line"), &observed, now_ms))
}

fn render(plan: &Plan) -> String {
    let mut out = String::new();
    for planned in &plan.steps {
        let _ = writeln!(out, "{} because {}", step_text(&planned.step), planned.why);
    }
    for step in &plan.cancelled {
        let _ = writeln!(out, "gives up {}", step_text(step));
    }
    if let Some(at_ms) = plan.wake_at_ms {
        let _ = writeln!(out, "wake at {}s", at_ms / 1000);
    }
    if let Some(terminal) = &plan.terminal {
        let _ = writeln!(out, "terminal succeeded={} {}", terminal.succeeded, terminal.reason);
    }
    if plan.begins_round {
        out.push_str("all begins anew\n");
    }
    if plan.finished {
        out.push_str("finished\n");
    }

    let flags: Vec<String> = plan
        .view
        .conditions
        .iter()
        .map(|condition| format!("{}{}", if condition.status { '+' } else { '-' }, condition.kind))
        .collect();
    let _ = writeln!(out, "phase {} {}", plan.view.phase.as_str(), flags.join(" "));
    let of_shutdown = plan.view.conditions.iter().filter(|condition| condition.reason == SHUTDOWN);
    for condition in of_shutdown {
        let _ = writeln!(out, "not {}: {}", condition.kind, condition.message);
    }
    for container in &plan.view.containers {
        let _ = writeln!(out, "{}", container_text(container));
    }

    out.lines().map(|line| format!("{}\n", line.trim_end())).collect()
}

fn step_text(step: &Step) -> String {
    match step {
        Step::StartContainer { name, attempt } => format!("StartContainer {name}/{attempt}"),
        Step::KillContainer { name, grace_ms } => format!("KillContainer {name} grace={}s", grace_ms / 1000),
        Step::PostStart { name, attempt } => format!("PostStart {name}/{attempt}"),
        Step::PreStop { name, attempt } => format!("PreStop {name}/{attempt}"),
        Step::PrepareImage { name, image } => format!("PrepareImage {name} {image}").trim_end().to_owned(),
        Step::CreateSandbox { attempt } => format!("CreateSandbox {attempt}"),
        Step::AttachNetwork { attempt } => format!("AttachNetwork {attempt}"),
        Step::WriteEtcFiles { attempt } => format!("WriteEtcFiles {attempt}"),
        Step::Resize { runs } => {
            let runs: Vec<String> = runs.iter().map(|(name, attempt)| format!("{name}/{attempt}")).collect();
            format!("Resize {}", runs.join(" "))
        }
        other => format!("{other:?}"),
    }
}

fn container_text(container: &ContainerView) -> String {
    let state = match &container.state {
        StateView::Waiting { reason, message } => format!("Waiting {reason} {message}"),
        StateView::Running { .. } => "Running".to_owned(),
        StateView::Terminated(ended) => format!("Terminated {} {}", ended.reason, ended.exit_code),
    };
    let ready = if container.ready { " ready" } else { "" };
    let last = container.last.as_ref().map_or(String::new(), |ended| format!(" last={}", ended.exit_code));
    format!("  {}: {} restarts={}{last}{ready}", container.name, state.trim_end(), container.restarts)
}

#[test]
fn planner_decisions_match_the_tables() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("testdata/plan");
    let mut files: Vec<PathBuf> =
        std::fs::read_dir(&dir).expect("testdata/plan").map(|entry| entry.expect("entry").path()).collect();
    files.sort();
    assert!(!files.is_empty());

    let update = std::env::var_os("UPDATE_TESTDATA").is_some();
    let mut failures = String::new();
    for file in files {
        let text = std::fs::read_to_string(&file).expect("read");
        let mut rewritten = Vec::new();
        for case in text.trim_end().split("\n\n") {
            let (input, expected) = case.split_once("\n----").unwrap_or((case, ""));
            let got = run_case(input);
            if got.trim_end() != expected.trim() && !update {
                let title = input.lines().next().unwrap_or("");
                let _ = writeln!(failures, "{}: {title}\nexpected:\n{}\ngot:\n{got}", file.display(), expected.trim());
            }
            rewritten.push(format!("{input}\n----\n{}", got.trim_end()));
        }

        if update {
            std::fs::write(&file, rewritten.join("\n\n") + "\n").expect("write");
        }
    }

    assert!(failures.is_empty(), "{failures}");
}
