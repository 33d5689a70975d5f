//! Selects the notes that concern a cluster, and formats them. No I/O.

use minipod_proto::Kind;
use minipod_proto::v1::Object;
use serde::Serialize;

use super::checks::{self, Check};
use super::facts::Facts;
use super::page::{self, Note, Section, Stage};
use super::release::Release;
use crate::view::text;

/// The text output names this many objects for each note. JSON has all.
const MAX_NAMES: usize = 4;
const WIDTH: usize = 100;
const INDENT: &str = "    ";
const NO_NOTES: &str = "No upgrade note concerns this cluster.";

/// The change of version that the user intends.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Direction {
    UpgradeFrom(Release),
    DowngradeTo(Release),
}

impl Direction {
    /// The notes about this change, in the order of the output.
    pub fn notes(self) -> Vec<Note> {
        let mut notes = page::parse(page::PAGE);
        notes.retain(|note| match (self, note.section) {
            (Direction::UpgradeFrom(release), Section::UpgradeFrom(newest))
            | (Direction::DowngradeTo(release), Section::DowngradeTo(newest)) => release <= newest,
            _ => false,
        });
        notes.sort_by_key(|note| note.stage);
        notes
    }
}

/// Whether the change can go ahead. An upgrade always can.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Outcome {
    Possible,
    Prevented,
    /// No obstacle was found, but some could not be checked.
    Unknown,
}

/// A note that concerns the cluster.
#[derive(Debug, Serialize)]
pub struct Finding {
    #[serde(flatten)]
    pub note: Note,
    /// Such as `service shop/web`.
    pub objects: Vec<String>,
    /// Whether the note is shown only because its facts could not be read.
    pub unchecked: bool,
}

/// The result, which is also the schema of `-o json`.
#[derive(Debug, Serialize)]
#[serde(rename_all = "camelCase")]
pub struct Report {
    #[serde(skip)]
    direction: Direction,
    from: Option<&'static str>,
    downgrade_to: Option<&'static str>,
    prevented: bool,
    /// Why some facts could not be read.
    pub unread: Vec<String>,
    pub items: Vec<Finding>,
}

impl Report {
    pub fn new(direction: Direction, notes: Vec<Note>, facts: &Facts) -> Report {
        let items: Vec<Finding> = notes.into_iter().filter_map(|note| evaluate(note, facts)).collect();
        let prevented = items.iter().any(|item| item.note.stage == Stage::Obstacle && !item.unchecked);

        let unread = facts.objects.values().filter_map(|objects| objects.as_ref().err()).cloned().collect();

        let (from, downgrade_to) = match direction {
            Direction::UpgradeFrom(release) => (Some(release.name()), None),
            Direction::DowngradeTo(release) => (None, Some(release.name())),
        };
        Report { direction, from, downgrade_to, prevented, unread, items }
    }

    pub fn outcome(&self) -> Outcome {
        if self.prevented {
            Outcome::Prevented
        } else if self.items.iter().any(|item| item.note.stage == Stage::Obstacle) {
            Outcome::Unknown
        } else {
            Outcome::Possible
        }
    }

    pub fn to_text(&self) -> String {
        let mut lines = Vec::new();
        for group in self.items.chunk_by(|left, right| left.note.stage == right.note.stage) {
            lines.push(format!("{}:\n", heading(group[0].note.stage)));
            for item in group {
                lines.extend(item.lines());
            }
        }

        lines.push(self.summary());
        lines.join("\n") + "\n"
    }

    fn summary(&self) -> String {
        match (self.direction, self.outcome()) {
            (Direction::UpgradeFrom(Release::Current), _) => NO_NOTES.to_owned(),
            (Direction::UpgradeFrom(release), _) if self.items.is_empty() => {
                format!("{NO_NOTES}\n{}", other_changes(release))
            }
            (Direction::UpgradeFrom(release), _) => other_changes(release),
            (Direction::DowngradeTo(release), Outcome::Possible) => {
                format!("No feature in use prevents a downgrade to {}.", release.name())
            }
            (Direction::DowngradeTo(release), Outcome::Prevented) => {
                format!("The obstacles above prevent a downgrade to {}.", release.name())
            }
            (Direction::DowngradeTo(release), Outcome::Unknown) => {
                format!("The obstacles above may prevent a downgrade to {}.", release.name())
            }
        }
    }
}

fn other_changes(since: Release) -> String {
    let since = since.name();
    format!("For other changes since {since}, such as those for scripts, see docs/reference/behaviour-changes.md.")
}

/// `None` if the note is known not to concern the cluster.
fn evaluate(note: Note, facts: &Facts) -> Option<Finding> {
    let mut objects = Vec::new();
    let mut has_gap = false;

    match checks::find(&note.check).unwrap_or(Check::Always) {
        Check::Always => return Some(Finding { note, objects, unchecked: false }),
        Check::Objects(kinds, selects) => {
            for kind in kinds {
                match facts.objects.get(kind) {
                    Some(Ok(all)) => {
                        objects.extend(all.iter().filter(|object| selects(object)).map(|object| name(*kind, object)));
                    }
                    Some(Err(_)) => has_gap = true,
                    None => {}
                }
            }
        }
    }

    let unchecked = objects.is_empty();
    (has_gap || !objects.is_empty()).then_some(Finding { note, objects, unchecked })
}

fn name(kind: Kind, object: &Object) -> String {
    format!("{} {}", kind.name().to_ascii_lowercase(), object.key())
}

fn heading(stage: Stage) -> &'static str {
    match stage {
        Stage::Before => "Before the upgrade",
        Stage::During => "During the upgrade",
        Stage::After => "After the upgrade",
        Stage::Obstacle => "Obstacles to the downgrade",
        Stage::Consequence => "After the downgrade",
    }
}

impl Finding {
    fn lines(&self) -> Vec<String> {
        let mut lines = vec![format!("  {}", self.note.title)];
        if self.unchecked {
            lines.push(format!("{INDENT}Concerns: unknown, because minictl could not read the objects"));
        } else if !self.objects.is_empty() {
            lines.push(format!("{INDENT}Concerns: {}", text::line(&first_names(&self.objects))));
        }

        lines.extend(self.note.text.iter().flat_map(|paragraph| wrap(paragraph)));
        lines.extend(self.note.commands.iter().map(|command| format!("{INDENT}$ {command}")));
        lines.extend(self.note.links.iter().map(|link| format!("{INDENT}See {link}")));
        lines.push(String::new());
        lines
    }
}

fn first_names(names: &[String]) -> String {
    match names.split_at_checked(MAX_NAMES) {
        Some((first, rest @ [_, ..])) => format!("{}, and {} more", first.join(", "), rest.len()),
        _ => names.join(", "),
    }
}

/// Breaks a paragraph into indented lines. Inline code stays on one line, so that a command can be copied.
fn wrap(paragraph: &str) -> Vec<String> {
    let mut chunks: Vec<String> = Vec::new();
    for word in paragraph.split(' ') {
        match chunks.last_mut() {
            Some(open) if open.matches('`').count() % 2 == 1 => open.extend([" ", word]),
            _ => chunks.push(word.to_owned()),
        }
    }

    let marker = chunks.first().filter(|first| page::is_list_marker(first));
    let hanging = " ".repeat(marker.map_or(0, |marker| marker.len() + 1));

    let mut lines: Vec<String> = Vec::new();
    for chunk in &chunks {
        match lines.last_mut() {
            Some(line) if line.len() + chunk.len() < WIDTH => line.extend([" ", chunk.as_str()]),
            Some(_) => lines.push(format!("{INDENT}{hanging}{chunk}")),
            None => lines.push(format!("{INDENT}{chunk}")),
        }
    }
    lines
}
