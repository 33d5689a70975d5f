//! Validates the annotations for sleep, which pauses an idle workload or scales it to zero.

use minipod_proto::{
    problem::{Problem, near},
    sleep::{AFTER, DEPTH, Settings, WAKE_TIMEOUT},
    sleep_ignore::{CLIENTS, Ignored, PATHS, PORTS},
    templates::SLEEPING_KINDS,
};

use crate::ObjectDraft;

const ANNOTATIONS: [&str; 6] = [AFTER, DEPTH, WAKE_TIMEOUT, PORTS, PATHS, CLIENTS];

/// A warning for each annotation of a workload that looks like a misspelled sleep annotation.
#[must_use]
pub fn misspelled_sleep_annotations(object: &ObjectDraft) -> Vec<String> {
    let names =
        object.meta().annotations.keys().filter(|name| can_sleep(object) && !ANNOTATIONS.contains(&name.as_str()));
    let warning = |name: &String| {
        let meant = near(name, ANNOTATIONS.into_iter())?;
        Some(format!("metadata.annotations[{name}] has no effect: did you mean {meant}?"))
    };
    names.filter_map(warning).collect()
}

fn can_sleep(object: &ObjectDraft) -> bool {
    object.kind_of().is_some_and(|kind| SLEEPING_KINDS.contains(&kind))
}

/// An invalid value that is already stored is tolerated, so that the workload can still be updated.
pub(crate) fn problems(old: Option<&ObjectDraft>, new: &ObjectDraft) -> Vec<Problem> {
    if !can_sleep(new) {
        return Vec::new();
    }

    let problem_of = |workload: &ObjectDraft| Settings::read(&workload.meta().annotations).err();
    let mut problems: Vec<Problem> =
        problem_of(new).filter(|problem| old.and_then(problem_of).as_ref() != Some(problem)).into_iter().collect();
    let stored = old.map(|old| Ignored::problems(&old.meta().annotations)).unwrap_or_default();
    problems.extend(Ignored::problems(&new.meta().annotations).into_iter().filter(|problem| !stored.contains(problem)));
    problems.extend(in_template(new).filter(|name| old.and_then(in_template) != Some(name)).map(|name| {
        let path = format!("spec.template.metadata.annotations[{name}]");
        Problem::forbidden(path, "it has no effect on pods: move it to metadata.annotations of the workload")
    }));
    problems
}

fn in_template(workload: &ObjectDraft) -> Option<&'static str> {
    let annotations = &workload.content()["spec"]["template"]["metadata"]["annotations"];
    ANNOTATIONS.into_iter().find(|name| !annotations[name].is_null())
}
