//! The strategy of the kinds that move, back up and restore the data of claims.

use std::collections::BTreeSet;

use minipod_controllers::cron_job;
use minipod_proto::{
    Kind,
    data_kinds::{AUTHOR, Author, DestinationSpec, MoveSpec, PlanSpec, RestoreSpec, Typed},
    names::{dns_label, dns_subdomain},
    problem::Problem,
    selector::LabelSelector,
    v1::Document,
};
use serde::de::{DeserializeOwned, IgnoredAny};

use crate::{WriteContext, document, storage::name, strategy::Strategy};

/// All claims of a restore change in one transaction of the store, which has at most 128 operations.
const MAX_CLAIMS: usize = 100;
/// A longer name would not fit into that of the Secret with the password.
const MAX_DESTINATION_CHARS: usize = 63;

pub struct ClaimDataStrategy;

impl Strategy for ClaimDataStrategy {
    type Resource = Document;

    fn prepare_create(&self, new: &mut Document, context: &WriteContext) {
        set_author(new, author_of(context));
    }

    /// The author of a plan is the last user who has changed what it does.
    fn prepare_update(&self, old: &Document, new: &mut Document, context: &WriteContext) {
        let is_same = document::field(old, "spec") == document::field(new, "spec");
        set_author(new, if is_same { old.meta().annotations.get(AUTHOR).cloned() } else { author_of(context) });
    }

    fn validate(&self, old: Option<&Document>, new: &Document) -> Vec<Problem> {
        let spec = document::field(new, "spec");
        let found = match (new.kind_of(), old) {
            (_, Some(old)) if document::field(old, "spec") == spec => Ok(Vec::new()),
            (Some(Kind::VolumeMove | Kind::VolumeRestore), Some(_)) => Ok(vec![Problem::immutable("spec", spec)]),
            (Some(Kind::VolumeMove), _) => read(new).map(|spec| of_move(&spec)),
            (Some(Kind::VolumeRestore), _) => read(new).map(|spec| of_restore(&spec)),
            (Some(Kind::BackupDestination), _) => read(new).map(|spec| of_destination(&new.meta().name, &spec)),
            _ => read(new).map(|spec| of_plan(new, &spec)),
        };
        found.unwrap_or_else(|error| vec![Problem::new("spec", format!("{error}: want no negative number"))])
    }
}

fn read<Spec: DeserializeOwned + Default>(document: &Document) -> serde_json::Result<Spec> {
    document.read::<Typed<Spec, IgnoredAny>>().map(|typed| typed.spec)
}

fn author_of(context: &WriteContext) -> Option<String> {
    let user = context.client?;
    serde_json::to_string(&Author { name: user.name.clone(), groups: user.groups.clone() }).ok()
}

fn set_author(document: &mut Document, author: Option<String>) {
    if matches!(document.kind_of(), Some(Kind::BackupPlan | Kind::ClusterBackupPlan)) {
        let annotations = &mut document.meta_mut().annotations;
        annotations.remove(AUTHOR);
        annotations.extend(author.map(|author| (AUTHOR.to_owned(), author)));
    }
}

fn optional_name(path: impl Into<String>, value: &str) -> Option<Problem> {
    name(path, value, dns_subdomain).filter(|_| !value.is_empty())
}

fn of_move(spec: &MoveSpec) -> Vec<Problem> {
    [name("spec.claim", &spec.claim, dns_subdomain), optional_name("spec.node", &spec.node)]
        .into_iter()
        .flatten()
        .collect()
}

fn of_restore(spec: &RestoreSpec) -> Vec<Problem> {
    let mut found = Vec::from_iter(name("spec.destination", &spec.destination, dns_subdomain));
    found.extend(name("spec.backup", &spec.backup, dns_subdomain));
    found.extend(optional_name("spec.node", &spec.node));
    if !(1..=MAX_CLAIMS).contains(&spec.claims.len()) {
        found.push(Problem::invalid("spec.claims", spec.claims.len(), format!("want 1 to {MAX_CLAIMS} claims")));
    }
    let mut seen = BTreeSet::new();
    for (index, claim) in spec.claims.iter().enumerate().take(MAX_CLAIMS) {
        let path = format!("spec.claims[{index}]");
        found.extend(name(format!("{path}.name"), &claim.name, dns_subdomain));
        found.extend(optional_name(format!("{path}.from"), &claim.from));
        found.extend((!seen.insert(&claim.name)).then(|| Problem::duplicate(format!("{path}.name"), &claim.name)));
    }
    found
}

fn of_destination(own_name: &str, spec: &DestinationSpec) -> Vec<Problem> {
    let mut found = Vec::new();
    if own_name.len() > MAX_DESTINATION_CHARS {
        found.push(Problem::invalid(
            "metadata.name",
            own_name,
            format!("want at most {MAX_DESTINATION_CHARS} characters"),
        ));
    }
    let climbs = |path: &str| path.split('/').any(|part| part == "..") || path.contains(char::is_control);
    match (&spec.directory, &spec.s3) {
        (Some(directory), None) => {
            found.extend(name("spec.directory.node", &directory.node, dns_subdomain));
            if !directory.path.starts_with('/')
                || directory.path.trim_matches('/').is_empty()
                || climbs(&directory.path)
            {
                let wanted = "want an absolute path without .., such as /mnt/backups";
                found.push(Problem::invalid("spec.directory.path", &directory.path, wanted));
            }
        }
        (None, Some(s3)) => {
            let host = s3.endpoint.strip_prefix("https://").or_else(|| s3.endpoint.strip_prefix("http://"));
            let is_of_host = |letter: char| letter.is_ascii_alphanumeric() || ".-_:[]".contains(letter);
            if host.map(|it| it.trim_end_matches('/')).is_none_or(|it| it.is_empty() || !it.chars().all(is_of_host)) {
                let wanted = "want a URL without a path, such as https://s3.eu-central-1.amazonaws.com";
                found.push(Problem::invalid("spec.s3.endpoint", &s3.endpoint, wanted));
            }
            found.extend(name("spec.s3.bucket", &s3.bucket, dns_subdomain));
            found.extend(name("spec.s3.secretName", &s3.secret_name, dns_subdomain));
            found.extend(climbs(&s3.prefix).then(|| Problem::invalid("spec.s3.prefix", &s3.prefix, "want no ..")));
        }
        _ => found.push(Problem::new("spec", "want either directory or s3")),
    }
    found
}

fn of_plan(plan: &Document, spec: &PlanSpec) -> Vec<Problem> {
    let mut found = Vec::from_iter(name("metadata.name", &plan.meta().name, dns_label));
    found.extend(name("spec.destination", &spec.destination, dns_subdomain));
    if spec.schedule.is_empty() {
        found.extend(spec.keep.map(|keep| Problem::invalid("spec.keep", keep, "want a schedule beside it")));
    } else {
        found.extend(cron_job::problem(&document::field(plan, "spec")));
    }
    let mut numbers = vec![
        ("spec.keep".to_owned(), spec.keep),
        ("spec.overdueSeconds".to_owned(), spec.overdue_seconds),
        ("spec.maxPauseSeconds".to_owned(), spec.max_pause_seconds),
    ];
    if plan.meta().namespace.is_empty() {
        let lists = [("spec.claims", spec.claims.len()), ("spec.hooks", spec.hooks.len())];
        let used = lists.into_iter().filter(|(_, length)| *length > 0);
        found.extend(
            used.map(|(path, _)| Problem::forbidden(path, "only the BackupPlan of a namespace has this field")),
        );
    }
    for (index, claim) in spec.claims.iter().enumerate() {
        found.extend(name(format!("spec.claims[{index}]"), claim, dns_subdomain));
    }
    for (index, hook) in spec.hooks.iter().enumerate() {
        let path = format!("spec.hooks[{index}]");
        if let Err(error) = LabelSelector::from_message(&hook.selector) {
            found.push(Problem::new(format!("{path}.selector"), error.to_string()));
        }
        found.extend(
            hook.command.is_empty().then(|| Problem::required(format!("{path}.command"), "want the program to run")),
        );
        numbers.push((format!("{path}.timeoutSeconds"), hook.timeout_seconds));
    }
    let zeros = numbers.into_iter().filter(|(_, number)| *number == Some(0));
    found.extend(zeros.map(|(path, _)| Problem::invalid(path, 0, "want at least 1")));
    found
}
