//! Restores BackupPlans. A plan runs with its creator's permissions, so another user's plan is restored as suspended.

use minictl_core::connection::Connection;
use minictl_core::console::print_warning;
use minictl_core::error::CliError;
use minictl_core::resources::ResourceCatalog;
use minictl_core::volumes::operations;
use minipod_proto::Kind;
use minipod_proto::data_kinds::{
    BackupPlan, MAX_HOOK_SECONDS, MAX_HOOKS, MAX_KEEP, MAX_PAUSE_SECONDS, PlanSpec, new_object,
};
use minipod_proto::v1::Object;

use super::{objects, sanitize};

/// Creates a plan, unless one with that name exists. `is_whole` means that the rest of the namespace was restored.
pub async fn create(connection: &Connection, saved: &Object, is_whole: bool) -> Result<(), CliError> {
    let client = &connection.client;
    let name = minictl_core::objects::name(saved);
    let unreadable = || CliError::failed(format!("{name} cannot be read"), "compare the versions: minictl version");
    let plan = BackupPlan::read(saved).ok_or_else(unreadable)?;
    let restorer = client.who_am_i().await.ok().map(|answer| answer.user);
    let (spec, mut reasons) = restored_spec(&plan, restorer.as_deref(), is_whole);
    let object = sanitize::object(&new_object(Kind::BackupPlan, &plan.metadata, &spec))?;

    if operations::find(connection, Kind::BackupPlan, &plan.metadata).await?.is_some() {
        reasons.clear();
    }

    objects::create(connection, &mut ResourceCatalog::default(), &object).await?;
    if !reasons.is_empty() {
        print_warning!(
            "{name} is suspended: {}. It gets the permissions of the user who resumes it: minictl backup resume {} -n \
             {}",
            reasons.join("; "),
            plan.metadata.name,
            plan.metadata.namespace
        );
    }

    Ok(())
}

/// The spec clamped to the limits for new plans, and the reasons to suspend it. A lowered retention count is one such
/// reason, because the plan could then delete backups that it has been keeping.
fn restored_spec(plan: &BackupPlan, restorer: Option<&str>, is_whole: bool) -> (PlanSpec, Vec<String>) {
    let mut spec = plan.spec.clone();
    let mut reasons = Vec::new();
    match plan.author() {
        _ if spec.suspend => {}
        Ok(Some(author)) if Some(author.name.as_str()) == restorer => {}
        Ok(Some(author)) => reasons.push(format!("its author was {}", author.name)),
        Ok(None) => reasons.push("its author is not known".to_owned()),
        Err(error) => reasons.push(error.to_string()),
    }

    if !is_whole {
        reasons.push("it would in time delete the backups of the parts that are not back".to_owned());
    }
    if spec.hooks.len() > MAX_HOOKS {
        reasons.push(format!("it has only the first {MAX_HOOKS} of its {} hooks", spec.hooks.len()));
        spec.hooks.truncate(MAX_HOOKS);
    }

    let own = [("keep", &mut spec.keep, MAX_KEEP), ("maxPauseSeconds", &mut spec.max_pause_seconds, MAX_PAUSE_SECONDS)];
    let of_hooks = spec.hooks.iter_mut().map(|hook| ("timeoutSeconds", &mut hook.timeout_seconds, MAX_HOOK_SECONDS));
    for (field, value, limit) in own.into_iter().chain(of_hooks) {
        if let Some(former) = value.filter(|value| *value > limit) {
            reasons.push(format!("{field} is lowered from {former} to {limit}"));
            *value = Some(limit);
        }
    }

    reasons.dedup();
    spec.suspend |= !reasons.is_empty();
    (spec, reasons)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_own_plan_within_the_limits_runs_at_once() {
        let hooks = format!("hooks: [{}]", "{timeoutSeconds: 2000000000},".repeat(101));
        for (restorer, fields, want) in [
            (Some("dev"), "keep: 10000", ""),
            (Some("admin"), "", "its author was dev"),
            (None, "", "its author was dev"),
            (Some("dev"), "keep: 10001", "keep is lowered from 10001 to 10000"),
            (Some("dev"), "maxPauseSeconds: 9999", "maxPauseSeconds is lowered from 9999 to 3600"),
            (
                Some("dev"),
                &hooks,
                "it has only the first 100 of its 101 hooks; timeoutSeconds is lowered from 2000000000 to 86400",
            ),
        ] {
            let meta = r#"annotations: {minipod.dev/author: '{"name": "dev"}'}"#;
            let saved = sanitize::tests::saved(Kind::BackupPlan, meta, &format!("spec: {{{fields}}}"));
            let plan = BackupPlan::read(&saved).expect("a plan");
            let (spec, reasons) = restored_spec(&plan, restorer, true);
            assert!(restored_spec(&plan, restorer, false).0.suspend);
            assert_eq!((reasons.join("; ").as_str(), spec.suspend), (want, !want.is_empty()));
            assert!(restored_spec(&BackupPlan { spec, ..plan }, Some("dev"), true).1.is_empty(), "{fields}");
        }
    }
}
