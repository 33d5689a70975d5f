//! Kubernetes-compatible metrics that are computed at each scrape: build information, process usage and object counts.

use std::{collections::BTreeMap, fs, sync::Arc, time::Duration};

use minipod_apiserver_auth::public_endpoints;
use minipod_apiserver_cache::Cache;
use minipod_component_base::{exposition::Exposition, metrics::Registry};
use minipod_decisions::Conditions;
use minipod_proto::{Kind, v1::Time};
use nix::{
    sys::resource::{Resource, getrlimit},
    time::{ClockId, clock_gettime},
};

/// Adds these metrics to those of the server.
pub(super) fn register(metrics: &Registry, cache: Arc<Cache>) {
    let started = Time::from(minipod_clock::now());
    metrics.append(move || {
        // Use a fresh registry, so that deleted kinds and APIServices leave no stale series.
        let metrics_registry = Registry::default();
        build(&metrics_registry);
        process(&metrics_registry, started);
        if cache.unhealthy_reason().is_none() {
            objects(&metrics_registry, &cache);
            api_services(&metrics_registry, &cache);
            super::workload_metrics::add(&metrics_registry, &*cache);
            minipod_apiserver_volumes::metrics::add(&metrics_registry, &*cache, minipod_clock::now().into());
        }
        metrics_registry.render() + &cpu_time().unwrap_or_default()
    });
}

fn build(metrics_registry: &Registry) {
    let version = public_endpoints::version();
    let labels = [
        ("compiler", "compiler"),
        ("git_commit", "gitCommit"),
        ("git_version", "gitVersion"),
        ("major", "major"),
        ("minor", "minor"),
        ("platform", "platform"),
    ];
    let labels = labels.map(|(label, field)| (label, version[field].as_str().unwrap_or_default()));
    metrics_registry.gauge("kubernetes_build_info", &labels, "The server's version, in the labels.").set(1);
}

fn process(metrics_registry: &Registry, started: Time) {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let bytes = |field: &str| {
        let kib = status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB"))?;
        Some(kib.trim().parse::<i64>().ok()? << 10)
    };

    let open = fs::read_dir("/proc/self/fd").ok().and_then(|files| files.count().try_into().ok());
    let limit = getrlimit(Resource::RLIMIT_NOFILE).ok().and_then(|(limit, _)| limit.try_into().ok());
    for (name, help, value) in [
        ("process_start_time_seconds", "The time of the server's start, since 1970.", Some(started.seconds)),
        ("process_resident_memory_bytes", "The server's memory.", bytes("VmRSS:")),
        ("process_virtual_memory_bytes", "The server's address space.", bytes("VmSize:")),
        ("process_open_fds", "The server's open files.", open),
        ("process_max_fds", "The server's limit of open files.", limit),
    ] {
        if let Some(value) = value {
            metrics_registry.gauge(name, &[], help).set(value);
        }
    }
}

/// The registry's counters are integers, so this metric is formatted by hand.
fn cpu_time() -> Option<String> {
    let seconds = Duration::from(clock_gettime(ClockId::CLOCK_PROCESS_CPUTIME_ID).ok()?).as_secs_f64();
    let mut metrics_registry = Exposition::default();
    metrics_registry.counter("process_cpu_seconds_total", "The server's CPU time.").only(seconds);
    Some(metrics_registry.finish())
}

fn objects(metrics_registry: &Registry, cache: &Cache) {
    let definitions = cache.all(Kind::CustomResourceDefinition);
    let custom = cache.all(Kind::Custom);
    let built_in = Kind::ALL.into_iter().filter(|kind| *kind != Kind::Custom);
    let mut counts: BTreeMap<_, _> = built_in.map(|kind| ((kind.plural(), kind.group()), cache.count(kind))).collect();
    counts.extend(definitions.iter().filter_map(|entry| Some((entry.key.split_once('.')?, 0))));

    for entry in &custom {
        let mut parts = entry.key.split('/');
        if let Some((group, plural)) = parts.next().zip(parts.next()) {
            *counts.entry((plural, group)).or_default() += 1;
        }
    }

    for ((plural, group), count) in counts {
        let count = count.try_into().unwrap_or(i64::MAX);
        let name = if group.is_empty() { plural.to_owned() } else { format!("{plural}.{group}") };
        metrics_registry.gauge("apiserver_storage_objects", &[("resource", &name)], "Stored objects.").set(count);
        let labels = [("group", group), ("resource", plural)];
        metrics_registry
            .gauge("apiserver_resource_objects", &labels, "Stored objects, by group and resource.")
            .set(count);
    }
}

fn api_services(metrics_registry: &Registry, cache: &Cache) {
    for entry in cache.all(Kind::APIService) {
        let conditions = Conditions::of(&entry.object.to_json()["status"], Time::default(), None);
        let help = "1 for an APIService that is not available.";
        let gauge = metrics_registry.gauge("aggregator_unavailable_apiservice", &[("name", &entry.key)], help);
        gauge.set((!conditions.is_true("Available")).into());
    }
}
