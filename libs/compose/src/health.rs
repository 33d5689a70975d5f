//! Translates `healthcheck` into probes. Compose never restarts an unhealthy container, so no probe may kill one.

use std::{collections::BTreeMap, time::Duration};

use minipod_compose_file::{ComposeService, HealthTest, Healthcheck};
use minipod_proto::v1::{Container, ExecAction, Probe};

use crate::{diagnostics::Diagnostics, draft::PodMember};

/// Docker's default for `interval` and `timeout`.
const DEFAULT_TIME: Duration = Duration::from_secs(30);
const DEFAULT_RETRIES: u32 = 3;
/// The environment variable that holds a healthcheck script that may contain secrets.
const HIDDEN_CHECK: &str = "MINIPOD_HEALTHCHECK";

pub(crate) const VISIBLE_VARIABLE: &str = "the value of a variable stands in the workload, and not in a Secret. \
    If it is secret, put it into `environment`, and let a shell read it as $$NAME";

/// Rounds up.
pub(crate) fn whole_seconds(time: Duration) -> i32 {
    i32::try_from(time.as_millis().div_ceil(1_000)).unwrap_or(i32::MAX)
}

/// The service's healthcheck, if the file defines its command.
pub(crate) fn explicit_check(service: &ComposeService) -> Option<(&Healthcheck, &[String])> {
    let check = &service.healthcheck.as_ref()?.value;
    match &check.test {
        HealthTest::Command(words) | HealthTest::Shell(words) => Some((check, words)),
        HealthTest::OfImage | HealthTest::Disabled => None,
    }
}

/// The longest that Docker takes to mark a container unhealthy if its check never passes.
pub(crate) fn time_until_unhealthy(service: &ComposeService) -> Duration {
    let Some((check, _)) = explicit_check(service) else { return Duration::ZERO };
    let attempt = check.interval.unwrap_or(DEFAULT_TIME).saturating_add(check.timeout.unwrap_or(DEFAULT_TIME));
    attempt
        .saturating_mul(check.retries.unwrap_or(DEFAULT_RETRIES))
        .saturating_add(check.start_period.unwrap_or_default())
}

pub(crate) fn probes(
    member: &PodMember,
    container: &mut Container,
    hidden: &mut BTreeMap<String, String>,
    diagnostics: &mut Diagnostics,
) {
    let Some(written) = &member.service.healthcheck else { return };
    let check = &written.value;
    let mut command = match &check.test {
        HealthTest::Disabled => return,
        HealthTest::OfImage => {
            let reason = "minipod does not run the HEALTHCHECK of an image. Add `test`";
            return diagnostics.without_effect(&written.location, member.key("healthcheck"), reason);
        }
        HealthTest::Command(words) => words.clone(),
        HealthTest::Shell(words) => {
            ["/bin/sh", "-c"].map(str::to_owned).into_iter().chain(words.iter().cloned()).collect()
        }
    };

    match (&check.test, command.as_mut_slice()) {
        _ if !written.from_variable => {}
        (HealthTest::Shell(_), [_, _, script]) => {
            // Discard the output: it would appear in events, and shell errors can echo secret parts of the script.
            let silent = format!("eval \"${HIDDEN_CHECK}\" >/dev/null 2>&1");
            hidden.insert(HIDDEN_CHECK.to_owned(), std::mem::replace(script, silent));
        }
        // The node agent does not expand variables in a probe, and the image may lack a shell.
        _ => diagnostics.note(&written.location, member.key("healthcheck"), VISIBLE_VARIABLE),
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
