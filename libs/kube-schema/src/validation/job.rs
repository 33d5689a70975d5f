//! Validation of Jobs and CronJobs. The per-kind create and update rules in minipod-apiserver-kinds check a Job's
//! generated selector and a CronJob's schedule.

use std::collections::HashSet;

use minipod_proto::{names, problem::Reason};

use super::{field::Field, formats, workload};

/// The maximum completions and parallelism of an Indexed Job.
const MAX_INDEXES: i64 = 100_000;
/// The maximum number of rules per policy, and of patterns per rule.
const MAX_RULES: usize = 20;

pub(super) fn job(object: &Field) {
    let spec = object.get("spec");
    job_spec(&spec);

    // The name becomes a label value on each pod.
    let name = object.get("metadata.name");
    name.check(name.text().len() <= 63, "must be no more than 63 characters");
    if spec.get("completionMode").is("Indexed")
        && let Some(completions @ 1..) = spec.get("completions").number()
        && name.is_set()
    {
        let is_host_name = names::dns_label(&format!("{}-{}", name.text(), completions - 1)).is_ok();
        name.check(is_host_name, "want a name without dots that has at most 63 characters with the last index");
    }
}

pub(super) fn cron_job(object: &Field) {
    // The generated Job names are 11 characters longer.
    let name = object.get("metadata.name");
    name.check(name.text().len() <= 52, "must be no more than 52 characters");
    let spec = object.get("spec");
    for count in ["startingDeadlineSeconds", "successfulJobsHistoryLimit", "failedJobsHistoryLimit"] {
        spec.get(count).at_least(0);
    }

    let zone = spec.get("timeZone");
    zone.check(!zone.is(""), "want a zone such as Europe/Berlin, or leave the field out");
    let job = spec.get("jobTemplate.spec");
    job_spec(&job);
    let selector = job.get("selector");
    selector.check(!selector.is_set(), "`selector` will be auto-generated: leave it out");
    let is_manual = job.get("manualSelector");
    is_manual.check(!is_manual.is_true(), "want false, because each Job gets its own selector");
}

fn job_spec(spec: &Field) {
    for count in [
        "parallelism",
        "completions",
        "activeDeadlineSeconds",
        "backoffLimit",
        "ttlSecondsAfterFinished",
        "backoffLimitPerIndex",
        "maxFailedIndexes",
    ] {
        spec.get(count).at_least(0);
    }

    workload::runtime_class(spec);
    let manager = spec.get("managedBy");
    manager.form(formats::domain_prefixed_path);
    manager.at_most_bytes(63);
    if spec.get("maxFailedIndexes").is_set() {
        spec.get("backoffLimitPerIndex").require("when maxFailedIndexes is specified");
    }

    if spec.get("completionMode").is("Indexed") {
        indexed(spec);
    } else {
        for field in ["backoffLimitPerIndex", "maxFailedIndexes", "successPolicy"].map(|name| spec.get(name)) {
            field.check(!field.is_set(), "requires indexed completion mode: set completionMode: Indexed");
        }
    }

    if spec.get("podFailurePolicy").is_set() {
        failure_policy(spec);
    }
}

fn indexed(spec: &Field) {
    let parallelism = spec.get("parallelism");
    let completions = spec.get("completions");

    // If neither number is set, a CronJob's template produces Jobs with one completion.
    if parallelism.is_set() {
        completions.require("when completion mode is Indexed");
    }

    // The controller keeps each index in memory.
    let rule = format!("must be less than or equal to {MAX_INDEXES} when completion mode is Indexed");
    completions.check(completions.number() <= Some(MAX_INDEXES), &rule);
    parallelism.check(parallelism.number() <= Some(MAX_INDEXES), &rule);
    let completions = completions.number().unwrap_or(1);
    let max_failed = spec.get("maxFailedIndexes");
    max_failed.check(max_failed.number() <= Some(completions), "must be less than or equal to completions");

    if let Some(policy) = spec.given("successPolicy") {
        let rules = policy.get("rules");
        rules.require("want at least one rule").at_most_items(MAX_RULES);
        for rule in rules.items() {
            success_rule(&rule, completions);
        }
    }
}

fn success_rule(rule: &Field, completions: i64) {
    let indexes = rule.get("succeededIndexes");
    let count = rule.get("succeededCount");
    if !indexes.is_set() && !count.is_set() {
        rule.with_reason(Reason::Required, "want succeededCount, succeededIndexes or both");
    }

    indexes.at_most_bytes(64 << 10);
    let possible =
        if indexes.is_set() { formats::count_indexes(indexes.text(), completions) } else { Some(completions) };
    match possible {
        Some(possible) => count.between(0..=possible),
        None => indexes.invalid(format_args!("want ascending indexes below {completions}, as in 0,2-3")),
    }
}

fn failure_policy(spec: &Field) {
    spec.get("podReplacementPolicy").one_of(&["Failed"]);
    let pod = spec.get("template.spec");
    let restart = pod.get("restartPolicy");
    restart.check(!restart.is("OnFailure"), r#"only "Never" is supported when podFailurePolicy is specified"#);
    let containers = ["containers", "initContainers"].into_iter().flat_map(|list| pod.get(list).items());
    let containers: HashSet<&str> = containers.map(|container| container.get("name").text()).collect();
    let rules = spec.get("podFailurePolicy.rules");
    rules.at_most_items(MAX_RULES);

    for rule in rules.items() {
        let action = rule.get("action");
        let is_possible = !action.is("FailIndex") || spec.get("backoffLimitPerIndex").is_set();
        action.check(is_possible, "requires the backoffLimitPerIndex to be set");
        let codes = rule.get("onExitCodes");
        let patterns = rule.get("onPodConditions");
        rule.check(codes.is_set() != patterns.is_set(), "want either onExitCodes or onPodConditions");
        if codes.is_set() {
            exit_codes(&codes, &containers);
        }

        patterns.at_most_items(MAX_RULES);
        for pattern in patterns.items() {
            pattern.get("type").form(names::qualified_name);
            pattern.get("status").one_of(&["False", "True", "Unknown"]);
        }
    }
}

fn exit_codes(codes: &Field, containers: &HashSet<&str>) {
    let container = codes.get("containerName");
    let is_known = !container.is_set() || containers.contains(container.text());
    container.check(is_known, "want the name of a container or an init container of the template");
    let values = codes.get("values");
    values.check(values.is_set(), "at least one value is required");
    values.at_most_items(255);

    let mut seen = HashSet::new();
    for value in values.items() {
        value.check(value.number() != Some(0) || !codes.get("operator").is("In"), "must not be 0 for the In operator");
        value.unique(&mut seen, value.number());
    }
    values.check(values.items().iter().map(Field::number).is_sorted(), "must be ordered: begin with the lowest code");
}
