//! Reads a Compose service's resource limits and `deploy` section. Settings that appear in both must agree.

use super::field::{FieldReader, MapReader};
use crate::{
    model::{ComposeService, DeviceRequest, Located, RestartRule, UlimitPair},
    syntax::amounts,
};

const WANT_LIMIT: &str = "a whole number, or -1 for no limit";

pub(super) fn read_resources(fields: &MapReader, service: &mut ComposeService) {
    service.replicas = fields.located("scale", &FieldReader::count);
    service.restart = fields.located("restart", &restart);
    service.limits.cpu_millis = fields.located("cpus", &cpu_millis);
    service.limits.memory_bytes = fields.located("mem_limit", &memory_bytes);
    service.reservations.memory_bytes = fields.located("mem_reservation", &memory_bytes);
    service.pids_limit = fields.located("pids_limit", &pids);
    for (name, field) in fields.entries("ulimits") {
        service.ulimits.extend(ulimit(&field).map(|pair| (name.to_owned(), field.node.located(pair))));
    }

    service.device_requests = match fields.get("gpus") {
        Some(all) if all.node.text().is_some() => {
            all.one_of(&["all"]).map(|_| all.node.located(DeviceRequest::default())).into_iter().collect()
        }
        _ => fields.list("gpus", &device_request),
    };
    for request in &mut service.device_requests {
        if !request.value.capabilities.iter().any(|capability| capability == "gpu") {
            request.value.capabilities.push("gpu".to_owned());
        }
    }

    fields.nested("deploy", |deploy| read_deploy(deploy, service));
}

fn read_deploy(deploy: &MapReader, service: &mut ComposeService) {
    let settings = &mut service.deploy;
    settings.mode =
        deploy.located("mode", &|mode| mode.one_of(&["replicated", "global", "replicated-job", "global-job"]));
    settings.endpoint_mode = deploy.text("endpoint_mode");
    deploy.nested("placement", |placement| settings.constraints = placement.texts("constraints"));
    deploy.nested("update_config", |update| {
        settings.update_order = update.located("order", &|order| order.one_of(&["start-first", "stop-first"]));
        settings.update_parallelism = update.located("parallelism", &FieldReader::count);
        settings.update_failure_action =
            update.located("failure_action", &|action| action.one_of(&["continue", "rollback", "pause"]));
        settings.update_monitor = update.located("monitor", &FieldReader::duration);
    });
    read_equivalent_key(deploy, ("replicas", "scale"), &|replicas| replicas.count(), &mut service.replicas);
    deploy.nested("restart_policy", |policy| {
        let max_retries = policy.value("max_attempts", &FieldReader::count).filter(|count| *count > 0);
        let rule = policy.value("condition", &restart).or(service.restart.as_ref().map(|rule| rule.value));
        service.restart = Some(policy.field.node.located(match rule.unwrap_or(RestartRule::Always) {
            RestartRule::OnFailure { max_retries: other } => {
                RestartRule::OnFailure { max_retries: max_retries.or(other) }
            }
            rule => rule,
        }));
    });
    deploy.nested("resources", |resources| {
        resources.nested("limits", |limits| {
            read_equivalent_key(limits, ("cpus", "cpus"), &cpu_millis, &mut service.limits.cpu_millis);
            read_equivalent_key(limits, ("memory", "mem_limit"), &memory_bytes, &mut service.limits.memory_bytes);
            read_equivalent_key(limits, ("pids", "pids_limit"), &pids, &mut service.pids_limit);
        });
        resources.nested("reservations", |reserved| {
            service.reservations.cpu_millis = reserved.located("cpus", &cpu_millis);
            read_equivalent_key(
                reserved,
                ("memory", "mem_reservation"),
                &memory_bytes,
                &mut service.reservations.memory_bytes,
            );
            service.device_requests.extend(reserved.list("devices", &device_request));
        });
    });
}

/// Reads a `deploy` key into a field that its service-level equivalent may already have set.
fn read_equivalent_key<T: PartialEq>(
    fields: &MapReader,
    (key, service_key): (&'static str, &str),
    read: &dyn Fn(&FieldReader) -> Option<T>,
    target: &mut Option<Located<T>>,
) {
    let Some(field) = fields.get(key) else { return };
    match (read(&field), &target) {
        (Some(value), Some(other)) if value != other.value => {
            field.report(format!("{service_key} in {} has another value, want only one of them", other.location));
        }
        (Some(value), _) => *target = Some(field.node.located(value)),
        (None, _) => {}
    }
}

fn cpu_millis(field: &FieldReader) -> Option<u64> {
    field.parsed("a number of CPUs such as 0.5 or 2", amounts::cpu_millis).filter(|millis| *millis > 0)
}

fn memory_bytes(field: &FieldReader) -> Option<u64> {
    if field.node.text() == Some("-1") { None } else { field.bytes().filter(|bytes| *bytes > 0) }
}

fn limit(field: &FieldReader) -> Option<i64> {
    field.parsed(WANT_LIMIT, |text| text.parse().ok().filter(|limit| *limit >= -1))
}

fn pids(field: &FieldReader) -> Option<i64> {
    limit(field).filter(|limit| *limit != 0)
}

fn ulimit(field: &FieldReader) -> Option<UlimitPair> {
    if field.node.map().is_none() {
        return limit(field).map(|both| UlimitPair { soft: both, hard: both });
    }
    field.fields(|fields| {
        let [soft, hard] = ["soft", "hard"].map(|key| limit(&fields.required(key)?));
        Some(UlimitPair { soft: soft?, hard: hard? })
    })
}

/// Reads `restart`, and the `condition` of `deploy.restart_policy`, which uses different names for the same rules.
fn restart(field: &FieldReader) -> Option<RestartRule> {
    let text = field.non_empty_text()?;
    match (text.as_str(), text.strip_prefix("on-failure:").map(str::parse::<u32>)) {
        ("no" | "none" | "false", _) => Some(RestartRule::No),
        ("always" | "any", _) => Some(RestartRule::Always),
        ("unless-stopped", _) => Some(RestartRule::UnlessStopped),
        ("on-failure", _) | (_, Some(Ok(0))) => Some(RestartRule::OnFailure { max_retries: None }),
        (_, Some(Ok(count))) => Some(RestartRule::OnFailure { max_retries: Some(count) }),
        _ => field.fail_expecting("no, always, unless-stopped, on-failure or on-failure:3"),
    }
}

fn device_request(item: &FieldReader) -> Option<DeviceRequest> {
    item.fields(|fields| {
        let count = fields.get("count").filter(|count| !matches!(count.node.text(), Some("all" | "-1")));
        let request = DeviceRequest {
            driver: fields.value("driver", &FieldReader::non_empty_text),
            count: count.and_then(|count| count.number("a number of devices, or all")),
            device_ids: fields.plain_texts("device_ids"),
            capabilities: fields.plain_texts("capabilities"),
        };
        if request.count.is_some() && !request.device_ids.is_empty() {
            return item.fail("want either count or device_ids");
        }
        Some(request)
    })
}
