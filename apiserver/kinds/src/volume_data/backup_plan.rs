//! The write rules (strategy) for BackupPlans and ClusterBackupPlans, which specify what to back up and when.

use minipod_api_types::image_updates::BACKUP_PURPOSE;
use minipod_decisions::timetable;
use minipod_proto::{
    data_kinds::{Exclusion, Hook, MAX_HOOK_SECONDS, MAX_HOOKS, MAX_KEEP, MAX_PAUSE_SECONDS, PlanSpec},
    names::{dns_label, dns_subdomain},
    problem::Problem,
    selector::LabelSelector,
};

use super::{optional_name, optional_namespace, read, set_author, spec_problems};
use crate::{Generation, KindProperties, MetadataField, ObjectDraft, WriteContext, storage::name, strategy::Strategy};

const MAX_EXCLUSIONS: usize = 1_000;
const MAX_PATTERN_BYTES: usize = 1_024;
const ONLY_OF_CLUSTER: &str = "only a ClusterBackupPlan has this field";

pub struct BackupPlanStrategy;

impl Strategy for BackupPlanStrategy {
    type Resource = ObjectDraft;
    const PROPERTIES: KindProperties = KindProperties {
        generation: Generation::CountsSpec,
        // An annotation records the user whose permissions a backup runs with.
        status_metadata: &[MetadataField::Labels, MetadataField::Finalizers],
        server_annotations: &[BACKUP_PURPOSE],
        ..KindProperties::DEFAULT
    };

    fn prepare_write(&self, old: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
        set_author(old, new, context);
    }

    fn validate(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
        let stored = old.and_then(|old| read(old).ok()).unwrap_or_default();
        spec_problems(old, new, |spec| problems(new, spec, &stored))
    }
}

/// `stored` is the spec before an update, or an empty one. Earlier releases had no upper limits, so a stored value
/// above the limit remains allowed.
fn problems(plan: &ObjectDraft, spec: &PlanSpec, stored: &PlanSpec) -> Vec<Problem> {
    let is_of_cluster = plan.meta().namespace.is_empty();
    let mut found = Vec::from_iter(name("metadata.name", &plan.meta().name, dns_label));
    found.extend(name("spec.destination", &spec.destination, dns_subdomain));
    if !spec.schedule.is_empty() {
        found.extend(timetable::problem(&plan.content()["spec"]));
    }

    for (path, keep, stored) in [
        ("spec.keep", spec.keep, stored.keep),
        ("spec.keepDaily", spec.keep_daily, None),
        ("spec.keepWeekly", spec.keep_weekly, None),
        ("spec.keepMonthly", spec.keep_monthly, None),
    ] {
        if keep.is_some() && spec.schedule.is_empty() {
            found.push(Problem::invalid(path, keep, "want a schedule beside it"));
        }
        found.extend(number(path, keep, MAX_KEEP, stored));
    }

    found.extend(number("spec.overdueSeconds", spec.overdue_seconds, u32::MAX, None));
    found.extend(number("spec.maxPauseSeconds", spec.max_pause_seconds, MAX_PAUSE_SECONDS, stored.max_pause_seconds));
    if is_of_cluster && !spec.claims.is_empty() {
        found.push(Problem::forbidden("spec.claims", "only the BackupPlan of a namespace has this field"));
    }

    for (index, claim) in spec.claims.iter().enumerate() {
        let path = format!("spec.claims[{index}]");
        found.extend(name(&path, claim, dns_subdomain));
        if spec.excludes(&plan.meta().namespace, claim) {
            found.push(Problem::invalid(path, claim, "want a PVC that spec.exclude does not leave out"));
        }
    }

    found.extend(of_hooks("spec.hooks", &spec.hooks, &stored.hooks, is_of_cluster));
    found.extend(of_hooks("spec.afterHooks", &spec.after_hooks, &[], is_of_cluster));
    if spec.exclude.len() > MAX_EXCLUSIONS {
        let wanted = format!("want at most {MAX_EXCLUSIONS} items");
        found.push(Problem::invalid("spec.exclude", spec.exclude.len(), wanted));
    }
    for (index, exclusion) in spec.exclude.iter().enumerate() {
        found.extend(of_exclusion(&format!("spec.exclude[{index}]"), exclusion, is_of_cluster));
    }

    found
}

fn number(path: &str, value: Option<u32>, limit: u32, stored: Option<u32>) -> Option<Problem> {
    match value? {
        0 => Some(Problem::invalid(path, 0, "want at least 1")),
        high if high > limit && value > stored => Some(Problem::invalid(path, high, format!("want at most {limit}"))),
        _ => None,
    }
}

fn of_hooks(path: &str, hooks: &[Hook], stored: &[Hook], is_of_cluster: bool) -> Vec<Problem> {
    if hooks.len() > MAX_HOOKS.max(stored.len()) {
        return vec![Problem::invalid(path, hooks.len(), format!("want at most {MAX_HOOKS} hooks"))];
    }

    let longest = stored.iter().filter_map(|hook| hook.timeout_seconds).max();
    let mut found = Vec::new();
    for (index, hook) in hooks.iter().enumerate() {
        let field = |name: &str| format!("{path}[{index}].{name}");
        match (is_of_cluster, hook.namespace.is_empty()) {
            (true, true) => found.push(Problem::required(field("namespace"), "want the namespace of the pods")),
            (false, false) => found.push(Problem::forbidden(field("namespace"), ONLY_OF_CLUSTER)),
            _ => found.extend(optional_namespace(field("namespace"), &hook.namespace)),
        }

        if let Err(error) = LabelSelector::from_message(&hook.selector) {
            found.push(Problem::new(field("selector"), error.to_string()));
        }

        found.extend(hook.command.is_empty().then(|| Problem::required(field("command"), "want the program to run")));
        found.extend(number(&field("timeoutSeconds"), hook.timeout_seconds, MAX_HOOK_SECONDS, longest));
    }

    found
}

fn of_exclusion(path: &str, exclusion: &Exclusion, is_of_cluster: bool) -> Vec<Problem> {
    if *exclusion == Exclusion::default() {
        return vec![Problem::required(path, "want a namespace, a PVC or a path")];
    }

    let mut found = Vec::from_iter(optional_name(format!("{path}.claim"), &exclusion.claim));
    if is_of_cluster {
        found.extend(optional_namespace(format!("{path}.namespace"), &exclusion.namespace));
    } else if !exclusion.namespace.is_empty() {
        found.push(Problem::forbidden(format!("{path}.namespace"), ONLY_OF_CLUSTER));
    }

    if !exclusion.path.is_empty() && !is_pattern(&exclusion.path) {
        let wanted =
            format!("want a pattern such as /cache or *.tmp, without . or .., of up to {MAX_PATTERN_BYTES} bytes");
        found.push(Problem::found(format!("{path}.path"), &exclusion.path, wanted));
    }
    found
}

fn is_pattern(text: &str) -> bool {
    text.len() <= MAX_PATTERN_BYTES
        && !text.contains(char::is_control)
        && text.trim_matches('/').split('/').all(|part| !matches!(part, "" | "." | ".."))
}
