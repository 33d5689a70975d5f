//! Validates and activates the annotations for automatic image updates.

use minipod_api_types::image_updates::{AUTHOR, KINDS, MIN_AGE, RECORD, SCHEDULE, SETTINGS, TIME_ZONE, UpdateSettings};
use minipod_decisions::timetable::Timetable;
use minipod_proto::{
    Kind,
    guarded_rollouts::{self, GUARDED, RELEASE, path_of},
    problem::{Problem, near},
    v1::ObjectMeta,
};

use super::server_metadata::copy;
use crate::{ObjectDraft, Subresource, WriteContext, volume_data::author_of};

/// The fields of Deployments and Sidecars that select the volumes to back up.
const VOLUME_SELECTION: [&str; 5] = [
    "/spec/template/spec/volumes",
    "/spec/selector",
    "/spec/namespaceSelector",
    "/spec/container/volumeMounts",
    "/spec/volumes",
];

/// Restores what a client may not write. A status update records no author, so it cannot change the settings.
pub(crate) fn keep_server_annotations(kind: Kind, stored: &ObjectMeta, meta: &mut ObjectMeta, part: Subresource) {
    if !KINDS.contains(&kind) {
        return;
    }

    let settings: &[&str] = if part.writes_status() { &SETTINGS } else { &[] };
    for name in [AUTHOR, RECORD].iter().chain(settings) {
        copy(name, &stored.annotations, &mut meta.annotations);
    }
}

/// Records the user whose permissions the backups run with: the last one to change when they happen or what they hold.
pub(crate) fn set_author(old: Option<&ObjectDraft>, new: &mut ObjectDraft, context: &WriteContext) {
    if context.client.is_none() {
        return;
    }

    if !new.meta().annotations.contains_key(SCHEDULE) || !all_problems(new).is_empty() {
        new.meta_mut().annotations.remove(AUTHOR);
    } else if !old.is_some_and(|old| keeps_author(old, new)) {
        new.meta_mut().annotations.extend(author_of(context).map(|author| (AUTHOR.to_owned(), author)));
    }
}

fn keeps_author(old: &ObjectDraft, new: &ObjectDraft) -> bool {
    let stored = &old.meta().annotations;
    stored.contains_key(AUTHOR)
        && SETTINGS.iter().all(|name| stored.get(*name) == new.meta().annotations.get(*name))
        && VOLUME_SELECTION.iter().all(|path| old.content().pointer(path) == new.content().pointer(path))
}

/// An invalid value that is already stored is tolerated, so that the object can still be updated.
pub(crate) fn problems(old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
    let mut problems = all_problems(new);
    if !problems.is_empty() {
        let stored = old.map(all_problems).unwrap_or_default();
        problems.retain(|problem| !stored.contains(problem));
    }
    problems
}

fn all_problems(object: &ObjectDraft) -> Vec<Problem> {
    let meta = object.meta();
    let has_schedule = meta.annotations.contains_key(SCHEDULE);
    let forbidden = |rule: &str| vec![Problem::forbidden(path_of(SCHEDULE), rule)];
    match object.kind_of() {
        Some(Kind::StatefulSet | Kind::DaemonSet | Kind::CronJob) if has_schedule => {
            return forbidden("only guarded Deployments and Sidecars have automatic updates");
        }
        Some(Kind::Deployment) if has_schedule && !guarded_rollouts::is_guarded(meta) => {
            return forbidden(&format!("want {RELEASE}: {GUARDED} beside it, so that a failed update is noticed"));
        }
        Some(kind) if KINDS.contains(&kind) => {}
        _ => return Vec::new(),
    }

    let mut problems = Vec::from_iter(check_values(meta).err());
    let of_pods = &object.content()["spec"]["template"]["metadata"]["annotations"];
    for name in SETTINGS.into_iter().filter(|name| !of_pods[name].is_null()) {
        let path = format!("spec.template.{}", path_of(name));
        problems.push(Problem::forbidden(path, "it has no effect on pods: move it to metadata.annotations"));
    }
    problems
}

fn check_values(meta: &ObjectMeta) -> Result<(), Problem> {
    let Some(settings) = UpdateSettings::parse(&meta.annotations)? else { return Ok(()) };

    // Someone who means days would get seconds, and no protection.
    if let Some(age) = meta.annotations.get(MIN_AGE)
        && settings.min_age_s > 0
        && !age.ends_with(char::is_alphabetic)
    {
        return Err(Problem::invalid(path_of(MIN_AGE), age, "want a unit, as in 12h or 3d"));
    }

    if settings.schedule.contains("TZ=") {
        let advice = format!("want the time zone in {TIME_ZONE}");
        return Err(Problem::invalid(path_of(SCHEDULE), &settings.schedule, advice));
    }

    for (name, zone) in [(SCHEDULE, ""), (TIME_ZONE, settings.time_zone.as_str())] {
        Timetable::new(&settings.schedule, zone).map_err(|problem| Problem { path: path_of(name), ..problem })?;
    }
    Ok(())
}

/// A warning for each annotation that looks like a misspelled setting of automatic updates, and for each setting
/// among the labels.
#[must_use]
pub fn misspelled_update_annotations(object: &ObjectDraft) -> Vec<String> {
    if !object.kind_of().is_some_and(|kind| KINDS.contains(&kind)) {
        return Vec::new();
    }

    let mut warnings = Vec::new();
    for name in object.meta().annotations.keys().map(String::as_str) {
        let is_known = SETTINGS.contains(&name) || [AUTHOR, RECORD].contains(&name);
        if !is_known && let Some(meant) = near(name, SETTINGS.into_iter()) {
            warnings.push(format!("{} has no effect: did you mean {meant}?", path_of(name)));
        }
    }

    for name in SETTINGS.into_iter().filter(|name| object.meta().labels.contains_key(*name)) {
        warnings.push(format!("metadata.labels[{name}] has no effect: move it to metadata.annotations"));
    }
    warnings
}

#[cfg(test)]
mod tests {
    use minipod_api_types::image_updates::{BACKUP_PURPOSE, BACKUP_TO};
    use minipod_identity::User;
    use minipod_proto::{data_kinds, manifest, v1::Object};

    use super::*;
    use crate::test_support::{prepare_create, prepare_update, set_defaults, validate};

    const NIGHTLY: &str = "minipod.dev/release: Guarded, minipod.dev/update-schedule: '0 3 * * *'";

    fn deployment(annotations: &str, pod: &str) -> String {
        format!(
            "{{apiVersion: apps/v1, kind: Deployment, metadata: {{name: a, annotations: {{{annotations}}}}}, spec: \
             {{selector: {{matchLabels: {{a: b}}}}, template: {{metadata: {{labels: {{a: b}}}}, spec: \
             {{{pod} containers: [{{name: c, image: app}}]}}}}}}}}"
        )
    }

    /// Writes a manifest as a user, or as a controller.
    fn write(old: Option<&Object>, text: &str, user: Option<&str>) -> Result<Object, String> {
        let user = user.map(|name| User::new(name, []));
        let context = WriteContext { client: user.as_ref(), ..WriteContext::default() };
        let mut new = manifest::parse(text).expect("a manifest").remove(0);
        set_defaults(&mut new, &context);

        let prepared = match old {
            Some(old) => prepare_update(old, &mut new, Subresource::None, &context),
            None => prepare_create(&mut new, &context),
        };
        prepared.and_then(|()| validate(old, &new, Subresource::None)).map_err(|error| error.to_string())?;
        Ok(new)
    }

    #[test]
    fn an_invalid_update_setting_is_named() {
        for (annotations, field, advice) in [
            (format!("{SCHEDULE}: '@daily'"), SCHEDULE, "Guarded"),
            (NIGHTLY.replace("0 3", "0 25"), SCHEDULE, "five fields"),
            (format!("{NIGHTLY}, {TIME_ZONE}: Berlin"), TIME_ZONE, "Europe/Berlin"),
            (format!("{NIGHTLY}, {MIN_AGE}: 1w"), MIN_AGE, "3d"),
            (format!("{NIGHTLY}, {MIN_AGE}: '3'"), MIN_AGE, "a unit"),
            (NIGHTLY.replace("0 3", "TZ=UTC 0 3"), SCHEDULE, TIME_ZONE),
            (format!("{NIGHTLY}, {MIN_AGE}: 366d"), MIN_AGE, "365d"),
            (format!("{NIGHTLY}, {BACKUP_TO}: /mnt"), BACKUP_TO, "destination"),
        ] {
            let error = write(None, &deployment(&annotations, ""), Some("ann")).expect_err(&annotations);
            assert!(error.contains(field) && error.contains(advice), "{error}");
        }
    }

    #[test]
    fn an_update_setting_among_the_labels_gets_a_warning() {
        let text = deployment(NIGHTLY, "").replace("name: a,", &format!("name: a, labels: {{{MIN_AGE}: 3d}},"));
        let warnings = misspelled_update_annotations(&write(None, &text, Some("ann")).expect("valid").into());
        assert_eq!(warnings, [format!("metadata.labels[{MIN_AGE}] has no effect: move it to metadata.annotations")]);
    }

    #[test]
    fn updates_run_as_the_last_user_to_choose_their_settings_or_volumes() {
        let mut stored = write(None, &deployment(&format!("{NIGHTLY}, {RECORD}: real"), ""), None).expect("valid");
        assert_eq!(UpdateSettings::of(stored.meta()), None, "only a client activates the schedule");

        let volume = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}],";
        for (user, annotations, pod, author) in [
            ("ann", NIGHTLY.to_owned(), "", "ann"),
            ("bob", format!("{NIGHTLY}, {AUTHOR}: admin, {RECORD}: forged"), "hostname: a,", "ann"),
            ("bob", NIGHTLY.to_owned(), volume, "bob"),
            ("eve", format!("{NIGHTLY}, {BACKUP_TO}: nas"), volume, "eve"),
        ] {
            stored = write(Some(&stored), &deployment(&annotations, pod), Some(user)).expect("valid");
            assert!(stored.meta().annotations[AUTHOR].contains(author), "{annotations}");
            assert_eq!(stored.meta().annotations[RECORD], "real");
        }
    }

    #[test]
    fn only_a_controller_creates_a_backup_plan_for_another_user() {
        let plan = format!(
            "{{apiVersion: minipod.dev/v1, kind: BackupPlan, spec: {{destination: nas}}, \
             metadata: {{name: a, annotations: {{{}: ann, {BACKUP_PURPOSE}: '{{}}'}}}}}}",
            data_kinds::AUTHOR
        );

        for (user, author) in [(None, "ann"), (Some("eve"), "eve")] {
            let stored = write(None, &plan, user).expect("valid");
            assert!(stored.meta().annotations[data_kinds::AUTHOR].contains(author));
            assert_eq!(stored.meta().annotations.contains_key(BACKUP_PURPOSE), user.is_none());
        }
    }
}
