//! Translates a service's `healthcheck` and its image's `HEALTHCHECK` into probes. Compose never restarts an unhealthy
//! container, so no probe may kill one.

use std::{collections::BTreeMap, time::Duration};

use minipod_compose_file::{DependencyCondition, HealthTest, Healthcheck};
use minipod_proto::{
    guarded_rollouts::UNHEALTHY_AFTER,
    image_declarations::ImageHealthcheck,
    v1::{Container, ExecAction, Probe},
};
use serde_json::json;

use crate::{
    draft::{PodMember, ProjectDraft},
    groups::ServiceGroup,
};

/// Docker's default for `interval` and `timeout`.
const DEFAULT_TIME: Duration = Duration::from_secs(30);
const DEFAULT_RETRIES: u32 = 3;
/// The time allowed for a check that fails without reaching its `timeout`.
const QUICK_CHECK_TIME: Duration = Duration::from_secs(3);
/// The environment variable that holds a healthcheck script that may contain secrets.
const HIDDEN_CHECK: &str = "MINIPOD_HEALTHCHECK";

pub(crate) const VISIBLE_VARIABLE: &str = "the value of a variable stands in the workload, and not in a Secret. \
    If it is secret, put it into `environment`, and let a shell read it as $$NAME";

/// Rounds up.
pub(crate) fn whole_seconds(time: Duration) -> i32 {
    i32::try_from(time.as_millis().div_ceil(1_000)).unwrap_or(i32::MAX)
}

/// The check that a service runs. As in Docker, the image supplies each field that the file omits.
pub(crate) fn effective_check(draft: &ProjectDraft, member: &PodMember) -> Option<Healthcheck> {
    let written = member.service.healthcheck.clone().unwrap_or_default().value;
    let check = match image_check(draft, member) {
        Some(of_image) if !runs_other_program(draft, member) => merged(written, of_image),
        _ => written,
    };

    (!words_of(&check).is_empty()).then_some(check)
}

/// The command or the script of a check.
fn words_of(check: &Healthcheck) -> &[String] {
    match &check.test {
        HealthTest::Command(words) | HealthTest::Shell(words) => words,
        HealthTest::OfImage | HealthTest::Disabled => &[],
    }
}

fn image_check<'a>(draft: &ProjectDraft<'a>, member: &PodMember) -> Option<&'a ImageHealthcheck> {
    draft.facts.images.of_services.get(member.name)?.healthcheck.as_ref()
}

/// Whether the service replaces its image's command, and nothing in the files asks for its health. Such a worker often
/// fails the check that the image has for its web server. Docker only shows that, whereas a pod would never be ready.
fn runs_other_program(draft: &ProjectDraft, member: &PodMember) -> bool {
    let service = member.service;
    let has_own_command = service.command.is_some() || service.entrypoint.is_some();

    has_own_command && service.healthcheck.is_none() && !is_awaited(draft, member)
}

fn is_awaited(draft: &ProjectDraft, member: &PodMember) -> bool {
    let mut dependencies = draft.project.services.values().filter_map(|other| other.depends_on.get(member.name));
    dependencies.any(|dependency| dependency.value.condition == DependencyCondition::Healthy)
}

fn merged(written: Healthcheck, image: &ImageHealthcheck) -> Healthcheck {
    let duration = |nanoseconds: u64| (nanoseconds > 0).then(|| Duration::from_nanos(nanoseconds));
    let test = match (written.test, image.test.split_first()) {
        (HealthTest::OfImage, Some((kind, words))) if kind == "CMD" => HealthTest::Command(words.to_vec()),
        (HealthTest::OfImage, Some((kind, words))) if kind == "CMD-SHELL" => HealthTest::Shell(words.to_vec()),
        (test, _) => test,
    };

    Healthcheck {
        test,
        interval: written.interval.or(duration(image.interval_ns)),
        timeout: written.timeout.or(duration(image.timeout_ns)),
        start_period: written.start_period.or(duration(image.start_period_ns)),
        start_interval: written.start_interval.or(duration(image.start_interval_ns)),
        retries: written.retries.or((image.retries > 0).then_some(image.retries)),
    }
}

/// The longest that Docker takes to mark a container unhealthy if its check never passes.
pub(crate) fn time_until_unhealthy(draft: &ProjectDraft, member: &PodMember) -> Duration {
    effective_check(draft, member).map_or(Duration::ZERO, |check| time_of_all_attempts(&check, Duration::MAX))
}

fn time_of_all_attempts(check: &Healthcheck, longest_check: Duration) -> Duration {
    let check_time = check.timeout.unwrap_or(DEFAULT_TIME).min(longest_check);
    let attempt = check.interval.unwrap_or(DEFAULT_TIME).saturating_add(check_time);

    attempt
        .saturating_mul(check.retries.unwrap_or(DEFAULT_RETRIES))
        .saturating_add(check.start_period.unwrap_or_default())
}

/// The Deployment annotation that fails a rollout about when `docker compose up` would fail. Docker waits only for some
/// services, so the others keep the whole deadline for a slow start.
pub(crate) fn unhealthy_after(draft: &ProjectDraft, group: &ServiceGroup) -> Option<(&'static str, String)> {
    let mut limits = BTreeMap::new();
    for member in &group.members {
        if let Some(check) = effective_check(draft, member)
            && (draft.facts.images.awaits_health || is_awaited(draft, member))
        {
            limits.insert(&member.id, whole_seconds(time_of_all_attempts(&check, QUICK_CHECK_TIME)));
        }
    }

    (!limits.is_empty()).then(|| (UNHEALTHY_AFTER, json!(limits).to_string()))
}

pub(crate) fn probes(
    draft: &mut ProjectDraft,
    member: &PodMember,
    container: &mut Container,
    hidden: &mut BTreeMap<String, String>,
) {
    let Some(check) = effective_check(draft, member) else { return explain_missing_check(draft, member) };
    let shell: &[&str] = if matches!(check.test, HealthTest::Shell(_)) { &["/bin/sh", "-c"] } else { &[] };
    let mut command: Vec<String> = shell.iter().map(|word| (*word).to_owned()).collect();
    command.extend_from_slice(words_of(&check));

    let written = member.service.healthcheck.as_ref().filter(|written| written.value.test != HealthTest::OfImage);
    if let Some(written) = written.filter(|written| written.from_variable) {
        if let (HealthTest::Shell(_), [_, _, script]) = (&check.test, command.as_mut_slice()) {
            // Discard the output: it would appear in events, and shell errors can echo secret parts of the script.
            let silent = format!("eval \"${HIDDEN_CHECK}\" >/dev/null 2>&1");
            hidden.insert(HIDDEN_CHECK.to_owned(), std::mem::replace(script, silent));
        } else {
            // The node agent does not expand variables in a probe, and the image may lack a shell.
            draft.diagnostics.note(&written.location, member.key("healthcheck"), VISIBLE_VARIABLE);
        }
    }

    let readiness = Probe {
        exec: Some(ExecAction { command }),
        timeout_seconds: whole_seconds(check.timeout.unwrap_or(DEFAULT_TIME)),
        period_seconds: whole_seconds(check.interval.unwrap_or(DEFAULT_TIME)),
        failure_threshold: i32::try_from(check.retries.unwrap_or(DEFAULT_RETRIES)).unwrap_or(i32::MAX),
        ..Probe::default()
    };

    // The startup probe detects the first success quickly, even with a long interval. Readiness follows immediately.
    let period_seconds = check.start_interval.map_or(1, whole_seconds);
    if period_seconds < readiness.period_seconds {
        container.startup_probe =
            Some(Box::new(Probe { period_seconds, failure_threshold: i32::MAX, ..readiness.clone() }));
    }

    container.readiness_probe = Some(Box::new(readiness));
}

/// Says why a service runs no check although its file or its image has one.
fn explain_missing_check(draft: &mut ProjectDraft, member: &PodMember) {
    let key = member.key("healthcheck");
    let is_known = draft.facts.images.of_services.contains_key(member.name);
    let has_image_test = image_check(draft, member).is_some_and(|check| check.test.len() > 1);

    match &member.service.healthcheck {
        Some(written) if written.value.test != HealthTest::OfImage => {}
        Some(written) if is_known => {
            draft.diagnostics.without_effect(&written.location, key, "the image has no HEALTHCHECK. Add `test`");
        }
        None if has_image_test => {
            let message = "the image's HEALTHCHECK is not run, because the service has its own command. To run it, \
                           add `healthcheck: {disable: false}`";
            draft.diagnostics.note(&member.service.location, key, message);
        }
        _ => {}
    }
}

/// Why `service_healthy` on a service without a check differs from Docker. `None` while its image is unknown.
pub(crate) fn missing_check_warning(draft: &ProjectDraft, name: &str) -> Option<String> {
    let advice = match draft.facts.images.of_services.get(name)? {
        image if image.healthcheck.is_some() => "Its image's HEALTHCHECK is disabled",
        _ => "Docker refuses this: add a `healthcheck`, or wait for service_started",
    };

    Some(format!("{name} has no healthcheck, so it counts as healthy once it has kept running for a moment. {advice}"))
}
