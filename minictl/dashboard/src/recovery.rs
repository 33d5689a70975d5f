//! Collects the dashboard's answer to "could I recover?", which is that of `minictl backup status`.

use std::rc::Rc;

use minictl_core::error::CliError;
use minictl_core::view::project_names::ProjectNames;
use minictl_core::volumes::view::recovery::{self, Recoverable, RecoveryVerdict};
use minipod_dashboard_html::{AppName, Health, LabeledValue, RecoveryItem, StateText, ViewPart};
use minipod_proto::v1::{AppRecovery, ProblemSubject, RecoveryGap, RecoveryPart, RecoveryReport, Time};

use super::cache::RefreshPolicy;
use super::sources::ViewContext;

/// The report on the apps of a namespace, or of all if it is empty.
pub async fn report(context: &ViewContext<'_>, namespace: &str) -> ViewPart<Rc<RecoveryReport>> {
    let client = context.sources.connection.client.clone();
    let requested = namespace.to_owned();
    let call = async move { client.recovery_report(&requested, false).await.map_err(CliError::from) };

    context.part(context.caches.recovery.fetch(namespace.to_owned(), RefreshPolicy::RARE, call).await)
}

/// A service of a Compose project has the entry of its project.
fn entry_of<'a>(report: &'a RecoveryReport, name: &AppName) -> Option<&'a AppRecovery> {
    report.apps.iter().find(|app| app.app.iter().chain(&app.members).any(|subject| is_same(subject, name)))
}

fn is_same(subject: &ProblemSubject, name: &AppName) -> bool {
    subject.namespace == name.namespace && subject.name == name.name && subject.kind.eq_ignore_ascii_case(&name.kind)
}

/// An app's cell in the list of apps, such as `yes, 3h old`.
pub fn summary(report: &ViewPart<Rc<RecoveryReport>>, name: &AppName, now: Time) -> StateText {
    let Some(app) = report.shown().and_then(|report| entry_of(report, name)) else { return StateText::default() };

    state_of(&RecoveryVerdict::new(&[app], now))
}

/// An app that nobody has tried to protect gets no warning.
pub fn state_of(verdict: &RecoveryVerdict) -> StateText {
    let health = match verdict.answer {
        Recoverable::Yes => Health::Good,
        _ if verdict.has_unexpected_gap => Health::Warning,
        _ => Health::Neutral,
    };

    StateText::new(health, verdict.to_string())
}

fn health_of<'a>(mut gaps: impl Iterator<Item = &'a RecoveryGap>) -> Health {
    if gaps.any(|gap| gap.is_unexpected) { Health::Warning } else { Health::Neutral }
}

/// One item for each part of an app.
pub fn items(report: &RecoveryReport, name: &AppName, names: &ProjectNames, now: Time) -> Vec<RecoveryItem> {
    let parts = entry_of(report, name).into_iter().flat_map(|app| &app.parts);

    parts.map(|part| item(part, recovery::part_title(part, &name.namespace, names), now)).collect()
}

fn item(part: &RecoveryPart, title: String, now: Time) -> RecoveryItem {
    let state = match Recoverable::of_part(part) {
        _ if part.copies.is_empty() => StateText::new(health_of(part.gaps.iter()), recovery::absence(part)),
        Recoverable::Yes => StateText::new(Health::Good, "recoverable"),
        Recoverable::Unknown => StateText::new(health_of(part.gaps.iter()), "unknown"),
        Recoverable::No => StateText::new(health_of(part.gaps.iter()), "not recoverable"),
    };

    let mut facts = Vec::new();
    let mut commands = Vec::new();
    for copy in &part.copies {
        facts.push(LabeledValue::new("Copy", Health::Neutral, recovery::describe_copy(copy, now)));
        if let Some(password) = &copy.password {
            facts.push(LabeledValue::new("Password", Health::Neutral, recovery::describe_password(password, now)));
            commands.push(password.command.clone());
        }
    }

    for gap in &part.gaps {
        let title = if Recoverable::despite(gap) == Recoverable::Yes { "Advice" } else { "Gap" };
        facts.push(LabeledValue::new(title, health_of([gap].into_iter()), gap.cause.clone()));
        for command in &gap.commands {
            if !commands.contains(command) {
                commands.push(command.clone());
            }
        }
    }

    RecoveryItem { title, state, facts, commands }
}
