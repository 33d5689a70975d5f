//! The `login` benchmark, on authentication and authorization: the cost of TLS, RBAC and the service account token in
//! each pod.
//!
//! TLS and the token are measured in pairs: one run without the feature (side 0) and one with it (side 1). The two runs
//! of a pair follow each other directly, because a machine's speed changes over time.

use std::hint::black_box;
use std::path::Path;
use std::time::Instant;

use minictl_machine::local::Store;
use minipod_identity::User;
use minipod_identity::rbac::{Decision, Objects, Policy, Request, Role, RoleBinding, RoleRef, Subject, defaults};
use minipod_tests::e2e::{measure, workload};
use minipod_tests::kernel;
use minipod_tests::plane::Port;

use super::pods::{delete, measured_pod, one_node, settle, start_pod};
use super::{millis, percentile, print_measurement};

/// The `schedule-e2e` workload that makes the most API calls: it creates each pod with a separate call.
const WORKLOAD: &str = "basic_5000";
/// Number of pairs of runs of the workload.
const RUN_PAIRS: usize = 10;
/// Number of pairs of pod starts: one pod without a token and one with it.
const POD_PAIRS: usize = 50;
/// Number of RoleBindings of each user. They are all in the user's namespace, and each refers to a different Role.
const BINDINGS: usize = 20;
/// Number of namespaces, each with one user.
const NAMESPACES: usize = 100;

pub async fn run() -> Result<(), String> {
    authorization();
    token().await?;
    tls().await
}

/// Measures the CPU time that all processes together use to schedule one pod, without and with TLS.
async fn tls() -> Result<(), String> {
    let workload = workload::ALL.iter().find(|workload| workload.name == WORKLOAD).ok_or("no such workload")?;
    let mut cpu_us = [Vec::new(), Vec::new()];
    for side in alternating_sides(RUN_PAIRS) {
        let measurements =
            measure::run(workload, Store::Embedded, [Port::Plain, Port::Secure][side], Path::new(".")).await?;
        cpu_us[side]
            .push(measurements.iter().filter(|(key, _)| key.ends_with("_cpu_us_per_pod")).map(|(_, us)| us).sum());
    }

    print_measurement("tls_to_plain_cpu_ratio", median_of_pairs(&cpu_us, |plain, tls| tls / plain));
    print_measurement("plain_cpu_us_per_pod", percentile(&mut cpu_us[0], 50));
    print_measurement("tls_cpu_us_per_pod", percentile(&mut cpu_us[1], 50));
    Ok(())
}

/// Measures the memory of the idle API server, and then the time to start a pod without and with its token.
async fn token() -> Result<(), String> {
    let mut cluster = one_node().await;
    let apiserver = cluster.local.daemon("apiserver").ok_or("no API server")?.pid();
    print_measurement(
        "apiserver_idle_mb",
        kernel::rss_kb(apiserver).ok_or("the API server has ended")? as f64 / 1024.0,
    );
    let mut start_ms = [Vec::new(), Vec::new()];
    for (index, side) in alternating_sides(POD_PAIRS).enumerate() {
        let name = format!("token-{index}");
        let mut pod = measured_pod(&name);
        pod.spec_mut().automount_service_account_token = [Some(false), None][side];
        settle().await;
        start_ms[side].push(millis(start_pod(&cluster, pod).await.running));
        delete(&cluster, &name).await;
    }

    print_measurement("token_cost_ms", median_of_pairs(&start_ms, |without, with| with - without));
    print_measurement("start_without_token_p50_ms", percentile(&mut start_ms[0], 50));
    print_measurement("start_with_token_p50_ms", percentile(&mut start_ms[1], 50));
    cluster.local.stop().map_err(|error| error.to_string())
}

/// Measures the time to authorize three kinds of requests: an allowed one, a denied one, and a denied one for which the
/// policy also builds an explanation.
fn authorization() {
    const CALLS: u32 = 200_000;
    let cluster = defaults();
    let edit = cluster.roles.iter().find(|role| role.metadata.name == "edit").expect("a default role").rules.clone();
    let mut objects = Objects { cluster, ..Objects::default() };
    for namespace in (0..NAMESPACES).map(|n| format!("team-{n}")) {
        for name in (0..BINDINGS).map(|n| format!("role-{n}")) {
            objects.roles.push(Role::new(&namespace, &name, edit.clone()));
            let subjects = vec![Subject::user(&format!("user-of-{namespace}"))];
            objects.bindings.push(RoleBinding::new(&namespace, &name, RoleRef::role(&name), subjects));
        }
    }

    let policy = Policy::new(&objects);
    let user = User::new("user-of-team-7", ["developers", "team-7", "on-call"].map(str::to_owned));
    let measure = |key: &str, resource: &str, is_allowed: &dyn Fn(&Request) -> bool| {
        let request = Request { namespace: "team-7", ..Request::new(&user, "delete", resource) };
        let start = Instant::now();
        (0..CALLS).for_each(|_| assert_eq!(is_allowed(black_box(&request)), resource == "pods"));
        print_measurement(key, start.elapsed().as_secs_f64() * 1e6 / f64::from(CALLS));
    };

    let with_reason = |request: &Request| black_box(policy.authorize(request)) == Decision::Allowed;
    measure("authorize_allowed_us", "pods", &with_reason);
    measure("authorize_denied_us", "resourcequotas", &|request| policy.allows(request));
    measure("authorize_denied_with_reason_us", "resourcequotas", &with_reason);
}

/// The side of each run, for `pairs` pairs. The order within a pair alternates, so that no side always runs first.
fn alternating_sides(pairs: usize) -> impl Iterator<Item = usize> {
    [0, 1, 1, 0].into_iter().cycle().take(2 * pairs)
}

fn median_of_pairs([first, second]: &[Vec<f64>; 2], compare: fn(f64, f64) -> f64) -> f64 {
    let mut compared: Vec<f64> = first.iter().zip(second).map(|(first, second)| compare(*first, *second)).collect();
    percentile(&mut compared, 50)
}
