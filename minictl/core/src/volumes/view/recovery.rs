//! Describes whether apps would survive the loss of a machine, for `minictl backup status`, `minictl check` and the
//! dashboard. An app has *parts*: its data, images and objects. Each has *copies* on other machines, or *gaps*.

use std::collections::BTreeMap;
use std::fmt;

use minipod_proto::data_kinds::scope_option;
use minipod_proto::v1::recovery_copy::Kind as CopyKind;
use minipod_proto::v1::recovery_gap::Effect;
use minipod_proto::v1::recovery_part::Kind as PartKind;
use minipod_proto::v1::{AppRecovery, ObjectMeta, RecoveryCopy, RecoveryGap, RecoveryPart, RecoveryPassword, Time};

use crate::view::project_names::{AppId, ProjectNames};
use crate::view::table::Table;
use crate::view::{age, text};

/// The kind of an app that is a Compose project.
pub(crate) const PROJECT_KIND: &str = "Project";
/// The maximum number of causes that a summary lists for the same commands.
const MAX_CAUSES: usize = 5;

/// The answer to "could I recover?". A later variant is worse.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Recoverable {
    /// It would survive.
    Yes,
    /// The cluster cannot tell.
    Unknown,
    /// Data would be lost.
    No,
}

impl Recoverable {
    /// The verdict on a whole app.
    pub fn of(app: &AppRecovery) -> Recoverable {
        app.parts.iter().map(Recoverable::of_part).max().unwrap_or(Recoverable::Unknown)
    }

    /// The verdict on one part of an app, such as a volume.
    pub fn of_part(part: &RecoveryPart) -> Recoverable {
        part.gaps.iter().map(Recoverable::despite).max().unwrap_or(Recoverable::Yes)
    }

    /// An effect from a later release is unknown.
    pub fn despite(gap: &RecoveryGap) -> Recoverable {
        match gap.effect() {
            Effect::Loss => Recoverable::No,
            Effect::Unknown | Effect::Unspecified => Recoverable::Unknown,
            Effect::Advice => Recoverable::Yes,
        }
    }

    /// The verdict, as tables show it.
    pub fn word(self) -> &'static str {
        match self {
            Recoverable::Yes => "yes",
            Recoverable::Unknown => "unknown",
            Recoverable::No => "no",
        }
    }
}

/// The answer for several entries of the report together. It displays as `yes, 3h old`, `no` or `unknown`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RecoveryVerdict {
    /// That of the weakest part. Without an entry it is unknown.
    pub answer: Recoverable,
    /// How much recent work a recovery would lose, such as `3h old`. `None` if all copies are up to date.
    pub age: Option<String>,
    /// Whether a part lacks the protection that somebody has set up.
    pub has_unexpected_gap: bool,
}

impl RecoveryVerdict {
    /// `now` is the time of the report.
    pub fn new(entries: &[&AppRecovery], now: Time) -> RecoveryVerdict {
        let parts = entries.iter().flat_map(|entry| &entry.parts);
        let oldest_copy = oldest(parts.filter_map(|part| part.copies.first()));

        RecoveryVerdict {
            answer: entries.iter().copied().map(Recoverable::of).max().unwrap_or(Recoverable::Unknown),
            age: oldest_copy.filter(|copy| copy.time.is_some()).map(|copy| freshness(copy, now)),
            has_unexpected_gap: entries.iter().copied().flat_map(gaps).any(|gap| gap.is_unexpected),
        }
    }
}

impl fmt::Display for RecoveryVerdict {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.age {
            Some(age) if self.answer == Recoverable::Yes => write!(out, "yes, {age}"),
            _ => out.write_str(self.answer.word()),
        }
    }
}

/// The project or the namespace to which an entry of the report belongs.
pub(crate) fn app_id(entry: &AppRecovery) -> AppId {
    let is_project = entry.app.as_ref().is_some_and(|subject| subject.kind == PROJECT_KIND);

    AppId { namespace: namespace(entry).to_owned(), is_project }
}

pub(crate) fn namespace(app: &AppRecovery) -> &str {
    app.app.as_ref().map_or("", |subject| &subject.namespace)
}

/// Such as `deployment/web`.
pub fn name(app: &AppRecovery) -> String {
    let subject = app.app.clone().unwrap_or_default();

    format!("{}/{}", subject.kind.to_lowercase(), subject.name)
}

/// What is missing for the recovery of an app's parts.
fn gaps(app: &AppRecovery) -> impl Iterator<Item = &RecoveryGap> {
    app.parts.iter().flat_map(|part| &part.gaps)
}

/// Such as `2 of 5 apps would not survive the loss of a machine`. `None` if no app has a part that would be lost.
pub fn losses(apps: &[AppRecovery]) -> Option<String> {
    let lost = apps.iter().filter(|app| Recoverable::of(app) == Recoverable::No).count();

    (lost > 0).then(|| format!("{lost} of {} apps would not survive the loss of a machine", apps.len()))
}

/// One row for each app.
pub fn table(apps: &[AppRecovery], has_namespaces: bool, now: Time) -> Table {
    let titles = ["NAMESPACE", "APP", "RECOVERABLE", "DATA", "IMAGES", "OBJECTS", "VERIFIED"];
    let skipped = usize::from(!has_namespaces);

    let mut table = Table::new(&titles[skipped..]);
    for app in apps {
        let cells = [
            namespace(app).to_owned(),
            name(app),
            Recoverable::of(app).word().to_owned(),
            weakest_copy(app, &[PartKind::Claim, PartKind::HostPath], now),
            weakest_copy(app, &[PartKind::Image], now),
            weakest_copy(app, &[PartKind::Objects], now),
            oldest_check(app, now),
        ];
        table.row(cells.into_iter().skip(skipped));
    }

    table
}

/// The best copy of the worst protected part of these kinds.
fn weakest_copy(app: &AppRecovery, kinds: &[PartKind], now: Time) -> String {
    let parts = || app.parts.iter().filter(|part| kinds.contains(&part.kind()));

    match parts().filter(|part| part.copies.is_empty()).map(Recoverable::of_part).max() {
        Some(Recoverable::No) => return "no copy".to_owned(),
        Some(Recoverable::Unknown) => return "unknown".to_owned(),
        Some(Recoverable::Yes) | None => {}
    }

    match oldest(parts().filter_map(|part| part.copies.first())) {
        Some(copy) if copy.time.is_some() => format!("{}, {}", kind_word(copy), freshness(copy, now)),
        Some(copy) => kind_word(copy).to_owned(),
        None => "-".to_owned(),
    }
}

fn oldest<'a>(copies: impl Iterator<Item = &'a RecoveryCopy>) -> Option<&'a RecoveryCopy> {
    copies.min_by_key(|copy| copy.time.map_or(i64::MAX, |time| time.seconds))
}

/// The last check of the part that has gone longest without one.
fn oldest_check(app: &AppRecovery, now: Time) -> String {
    let stored = app.parts.iter().filter(|part| part.copies.iter().all(is_verifiable));
    let best = stored.filter_map(|part| part.copies.iter().max_by_key(|copy| check_times(copy)));
    let Some(copy) = best.min_by_key(|copy| check_times(copy)) else { return "-".to_owned() };

    match (copy.verified_at, copy.sampled_at) {
        (Some(time), _) => ago(time, now),
        (None, Some(time)) => format!("in part, {}", ago(time, now)),
        (None, None) => "never".to_owned(),
    }
}

fn check_times(copy: &RecoveryCopy) -> [Option<i64>; 2] {
    [copy.verified_at, copy.sampled_at].map(|time| time.map(|time| time.seconds))
}

fn is_verifiable(copy: &RecoveryCopy) -> bool {
    matches!(copy.kind(), CopyKind::Backup | CopyKind::Standby | CopyKind::ImageReplica)
}

fn kind_word(copy: &RecoveryCopy) -> &'static str {
    match copy.kind() {
        CopyKind::Backup => "backup",
        CopyKind::Standby => "standby",
        CopyKind::ImageReplica => "replica",
        CopyKind::Registry => "registry",
        CopyKind::Bundled => "bundled",
        CopyKind::DatastoreMember => "datastore",
        CopyKind::Unspecified => "copy",
    }
}

/// Clocks differ a little, and one may have been far off.
fn is_in_future(time: Time, now: Time) -> bool {
    time.seconds > now.seconds.saturating_add(1)
}

fn ago(time: Time, now: Time) -> String {
    if is_in_future(time, now) { format!("at {time}") } else { format!("{} ago", age::since(Some(time), now)) }
}

fn freshness(copy: &RecoveryCopy, now: Time) -> String {
    match copy.time {
        Some(time) if is_in_future(time, now) => format!("dated {time}"),
        Some(time) => format!("{} old", age::since(Some(time), now)),
        None => "up to date".to_owned(),
    }
}

/// Such as `PVC data, on node a` or `./photos of service web, on node a`.
pub fn part_title(part: &RecoveryPart, namespace: &str, names: &ProjectNames) -> String {
    let title = match part.kind() {
        PartKind::Claim => names.data(namespace, &part.name).label_with_users(),
        PartKind::HostPath => format!("host path {}", part.name),
        PartKind::Image => format!("image {}", part.name),
        PartKind::Objects => "objects".to_owned(),
        PartKind::Unspecified => part.name.clone(),
    };

    if part.node.is_empty() { title } else { format!("{title}, on node {}", part.node) }
}

/// Where a copy is, how old it is, and when it was verified.
pub fn describe_copy(copy: &RecoveryCopy, now: Time) -> String {
    let location = &copy.location;
    let place = match copy.kind() {
        CopyKind::Backup => format!("backup {} in destination {location}", copy.backup),
        CopyKind::Standby => format!("standby copy on node {location}"),
        CopyKind::ImageReplica => format!("replica on node {location}"),
        CopyKind::Registry => return format!("in the registry {location}"),
        CopyKind::Bundled => return "installed with minipod".to_owned(),
        CopyKind::DatastoreMember => return format!("datastore member {location}"),
        CopyKind::Unspecified => format!("copy in {location}"),
    };

    let check = match (copy.verified_at, copy.sampled_at) {
        (Some(time), _) => format!("verified {}", ago(time, now)),
        (None, Some(time)) => format!("verified in part {}", ago(time, now)),
        (None, None) => "never verified".to_owned(),
    };
    format!("{place}: {}, {check}", freshness(copy, now))
}

/// The distinct passwords that open the backups of these apps.
pub(crate) fn passwords(apps: &[AppRecovery]) -> Vec<&RecoveryPassword> {
    let copies = apps.iter().flat_map(|app| &app.parts).flat_map(|part| &part.copies);
    let all = copies.filter_map(|copy| copy.password.as_ref());
    let distinct: BTreeMap<_, _> =
        all.map(|password| ((&password.destination, &password.namespace), password)).collect();

    distinct.into_values().collect()
}

/// Names a password, and says whether somebody has it.
pub fn describe_password(password: &RecoveryPassword, now: Time) -> String {
    let owner = match password.namespace.as_str() {
        "" => "the cluster password".to_owned(),
        namespace => format!("the password of namespace {namespace}"),
    };
    let export = password.exported_at.map(|time| format!(", last printed {}", ago(time, now))).unwrap_or_default();

    format!("{owner} for destination {}{export}", password.destination)
}

/// All parts of one app, with their copies.
pub fn details(app: &AppRecovery, names: &ProjectNames, now: Time) -> String {
    let mut lines = vec![
        format!("App:         {}", name(app)),
        format!("Namespace:   {}", namespace(app)),
        format!("Recoverable: {}", Recoverable::of(app).word()),
    ];

    for part in &app.parts {
        lines.extend([String::new(), part_title(part, namespace(app), names)]);
        lines.extend(part.copies.iter().map(|copy| format!("  {}", describe_copy(copy, now))));
        if part.copies.is_empty() {
            lines.push(format!("  {}", absence(part)));
        }
    }

    escaped(&lines)
}

/// What to say about a part without copies.
pub fn absence(part: &RecoveryPart) -> &'static str {
    match Recoverable::of_part(part) {
        Recoverable::Yes => "no data yet",
        Recoverable::Unknown => "no copy that minipod knows of",
        Recoverable::No => "no copy on another machine",
    }
}

/// The passwords and the gaps of these apps, each with its commands. It is empty, or begins with a blank line.
pub fn next_steps(apps: &[AppRecovery], has_namespaces: bool, now: Time) -> String {
    let mut lines = Vec::new();

    let passwords = passwords(apps);
    if !passwords.is_empty() {
        lines.extend([String::new(), "Passwords that open the backups:".to_owned()]);
    }
    for password in passwords {
        lines.extend([format!("  {}", describe_password(password, now)), format!("    {}", password.command)]);
    }

    for (title, is_advice) in [("Gaps:", false), ("Advice:", true)] {
        let groups = grouped_gaps(apps, has_namespaces, |gap| (gap.effect() == Effect::Advice) == is_advice);
        if !groups.is_empty() {
            lines.extend([String::new(), title.to_owned()]);
        }
        lines.extend(groups.iter().flat_map(GapGroup::lines));
    }

    escaped(&lines)
}

/// One sentence for each cause of the gaps that the user would not expect.
pub(crate) fn unexpected_gaps(apps: &[AppRecovery]) -> Vec<String> {
    let groups = grouped_gaps(apps, true, |gap| gap.is_unexpected);

    groups.iter().flat_map(GapGroup::sentences).collect()
}

/// The gaps that the same commands close.
struct GapGroup<'a> {
    commands: &'a [String],
    /// Each cause, with the apps that have it.
    causes: Vec<(&'a str, Vec<String>)>,
}

fn grouped_gaps(
    apps: &[AppRecovery],
    has_namespaces: bool,
    is_wanted: impl Fn(&RecoveryGap) -> bool,
) -> Vec<GapGroup<'_>> {
    let mut groups: Vec<GapGroup<'_>> = Vec::new();
    for app in apps {
        let label = if has_namespaces { format!("{} in {}", name(app), namespace(app)) } else { name(app) };

        for gap in gaps(app).filter(|gap| is_wanted(gap)) {
            let position = groups.iter().position(|group| group.commands == gap.commands).unwrap_or(groups.len());
            if position == groups.len() {
                groups.push(GapGroup { commands: &gap.commands, causes: Vec::new() });
            }
            groups[position].add(&gap.cause, &label);
        }
    }

    groups
}

impl<'a> GapGroup<'a> {
    fn add(&mut self, cause: &'a str, app: &str) {
        match self.causes.iter_mut().find(|(known, _)| *known == cause) {
            Some((_, apps)) if apps.last().is_some_and(|last| last == app) => {}
            Some((_, apps)) => apps.push(app.to_owned()),
            None => self.causes.push((cause, vec![app.to_owned()])),
        }
    }

    fn sentences(&self) -> impl Iterator<Item = String> {
        self.causes.iter().map(|(cause, apps)| match apps.len() {
            1 => format!("{}: {cause}", apps[0]),
            count => format!("{} and {} more: {cause}", apps[0], count - 1),
        })
    }

    fn lines(&self) -> Vec<String> {
        let mut lines: Vec<String> =
            self.sentences().take(MAX_CAUSES).map(|sentence| format!("  {sentence}")).collect();
        if self.causes.len() > MAX_CAUSES {
            lines.push(format!("  and {} more", self.causes.len() - MAX_CAUSES));
        }

        lines.extend(self.commands.iter().map(|command| format!("    {command}")));
        lines
    }
}

fn escaped(lines: &[String]) -> String {
    lines.iter().map(|line| format!("{}\n", text::line(line))).collect()
}

/// The command that resumes a suspended BackupPlan.
pub fn resume_command(plan: &ObjectMeta) -> String {
    format!("minictl backup resume {} {}", plan.name, scope_option(&plan.namespace))
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::ProblemSubject;

    use super::*;

    const NOW: i64 = 100_000;

    fn backup(age_s: i64, verified_age_s: Option<i64>) -> RecoveryCopy {
        RecoveryCopy {
            kind: CopyKind::Backup.into(),
            time: Some(Time::from_unix(NOW - age_s, 0)),
            verified_at: verified_age_s.map(|age_s| Time::from_unix(NOW - age_s, 0)),
            ..RecoveryCopy::default()
        }
    }

    fn claim(copies: Vec<RecoveryCopy>, effect: Option<Effect>) -> RecoveryPart {
        let gap = effect.map(|effect| RecoveryGap {
            effect: effect.into(),
            cause: "a \x1b cause".into(),
            commands: vec!["fix".into()],
            ..RecoveryGap::default()
        });

        RecoveryPart { kind: PartKind::Claim.into(), copies, gaps: Vec::from_iter(gap), ..RecoveryPart::default() }
    }

    fn app(parts: Vec<RecoveryPart>) -> AppRecovery {
        let subject = ProblemSubject { kind: "Pod".into(), namespace: "shop".into(), name: "a".into() };

        AppRecovery { app: Some(subject), members: Vec::new(), parts }
    }

    #[test]
    fn a_row_shows_the_weakest_part() {
        let good = || claim(vec![backup(60, Some(30))], None);

        for (other, want) in [
            (claim(vec![backup(36_000, Some(5))], Some(Effect::Advice)), "yes backup, 10h old - - 30s ago"),
            (claim(vec![backup(1, None), backup(90, Some(50))], None), "yes backup, 60s old - - 50s ago"),
            (claim(vec![backup(-900, None)], None), "yes backup, 60s old - - never"),
            (claim(Vec::new(), None), "yes backup, 60s old - - 30s ago"),
            (claim(Vec::new(), Some(Effect::Unspecified)), "unknown unknown - - 30s ago"),
            (claim(Vec::new(), Some(Effect::Loss)), "no no copy - - 30s ago"),
        ] {
            let row = table(&[app(vec![good(), other])], false, Time::from_unix(NOW, 0)).render(false);
            assert_eq!(Vec::from_iter(row.split_whitespace().skip(1)).join(" "), want);
        }
    }

    #[test]
    fn a_command_is_printed_once_for_all_its_gaps() {
        let lost = app(vec![claim(Vec::new(), Some(Effect::Loss))]);
        let other = AppRecovery { app: None, parts: vec![lost.parts[0].clone(); 2], members: Vec::new() };
        let steps = next_steps(&[lost, other], true, Time::default());

        assert!(
            steps.starts_with("\nGaps:\n  pod/a in shop and 1 more: a ") && steps.ends_with(" cause\n    fix\n"),
            "{steps}"
        );
        assert!(!steps.contains('\x1b'));
    }
}
