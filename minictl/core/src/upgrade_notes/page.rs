//! Reads the notes from their reference page. The page is ordinary Markdown with this structure:
//!
//! ```text
//! ## From version 0.1.3        a section
//! ### Before the upgrade       a stage
//! #### A title                 a note
//! <!-- check: always -->       its row in `checks.rs`
//! ```
//!
//! Paragraphs, list items, and a code block with commands follow. A note has no tables.

use serde::Serialize;

use super::release::Release;

/// The reference page with all notes.
pub const PAGE: &str = include_str!("../../../../docs/reference/upgrade-notes.md");

/// The change of version that a note is about.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Section {
    /// An upgrade from this release or an older one.
    UpgradeFrom(Release),
    /// A downgrade to this release or an older one.
    DowngradeTo(Release),
}

/// When the user has to act, in the order of the output.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize)]
pub enum Stage {
    /// Before the upgrade starts.
    Before,
    /// While the machines run different releases.
    During,
    /// Once all machines run the new release.
    After,
    /// The note prevents a downgrade.
    Obstacle,
    /// The note describes the cluster after a downgrade.
    Consequence,
}

/// A caveat of an upgrade or a downgrade.
#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Note {
    /// The change of version that it is about.
    #[serde(skip)]
    pub section: Section,
    /// When the user has to act.
    pub stage: Stage,
    /// Its heading.
    pub title: String,
    /// The name of the check that decides whether it concerns a cluster.
    pub check: String,
    /// Paragraphs and list items, each as one line without link targets.
    pub text: Vec<String>,
    /// The lines of its code block.
    pub commands: Vec<String>,
    /// The link targets, as paths from the repository's root.
    pub links: Vec<String>,
}

/// The notes of a page, in its order. Text outside a note is skipped.
pub fn parse(page: &str) -> Vec<Note> {
    let mut notes = Vec::new();
    let mut section = None;
    let mut stage = None;

    for part in page.split("\n#").skip(1) {
        let (heading, body) = part.split_once('\n').unwrap_or((part, ""));
        let words: Vec<&str> = heading.split_whitespace().collect();

        // The split has removed the first `#` of each heading.
        match words.as_slice() {
            ["#", title @ ..] => {
                section = section_of(title);
                stage = None;
            }
            ["##", title @ ..] => stage = stage_of(title),
            ["###", title @ ..] => {
                if let (Some(section), Some(stage)) = (section, stage) {
                    notes.push(Note::read(section, stage, title.join(" "), body));
                }
            }
            _ => {}
        }
    }

    notes
}

fn section_of(title: &[&str]) -> Option<Section> {
    match title {
        ["From", "version", "0.1.3"] => Some(Section::UpgradeFrom(Release::V013)),
        ["Downgrade", "to", "0.1.3"] => Some(Section::DowngradeTo(Release::V013)),
        ["Downgrade", "to", "earlier", "releases"] => Some(Section::DowngradeTo(Release::Unsupported)),
        _ => None,
    }
}

fn stage_of(title: &[&str]) -> Option<Stage> {
    match title {
        ["Before", ..] => Some(Stage::Before),
        ["During", ..] => Some(Stage::During),
        ["After", ..] => Some(Stage::After),
        ["Obstacles"] => Some(Stage::Obstacle),
        ["Consequences"] => Some(Stage::Consequence),
        _ => None,
    }
}

impl Note {
    fn read(section: Section, stage: Stage, title: String, body: &str) -> Note {
        let mut check = String::new();
        let mut commands = Vec::new();
        let mut paragraphs: Vec<Vec<&str>> = vec![Vec::new()];
        let mut is_code = false;

        for line in body.lines() {
            let words: Vec<&str> = line.split_whitespace().collect();
            match words.as_slice() {
                [fence] if fence.starts_with("```") => is_code = !is_code,
                _ if is_code => commands.push(line.to_owned()),
                ["<!--", "check:", name, "-->"] => (*name).clone_into(&mut check),
                [] => paragraphs.push(Vec::new()),
                [first, ..] if is_list_marker(first) => paragraphs.push(words),
                _ => {
                    if let Some(paragraph) = paragraphs.last_mut() {
                        paragraph.extend(words);
                    }
                }
            }
        }

        let mut links = Vec::new();
        let text = paragraphs
            .iter()
            .filter(|words| !words.is_empty())
            .map(|words| take_links(&words.join(" ").replace("**", ""), &mut links))
            .collect();
        Note { section, stage, title, check, text, commands, links }
    }
}

/// Whether the word begins a list item: `-`, or a digit and a dot.
pub(crate) fn is_list_marker(word: &str) -> bool {
    matches!(word.as_bytes(), [b'-'] | [b'1'..=b'9', b'.'])
}

/// Replaces each link by its label, and adds its target to `links`.
fn take_links(paragraph: &str, links: &mut Vec<String>) -> String {
    let mut plain = String::new();
    let mut rest = paragraph;

    while let Some((before, after)) = rest.split_once("](")
        && let Some((lead, label)) = before.rsplit_once('[')
        && let Some((target, tail)) = after.split_once(')')
    {
        plain.extend([lead, label]);
        rest = tail;

        let path = match target.strip_prefix("../") {
            Some(path) => format!("docs/{path}"),
            None => format!("docs/reference/{target}"),
        };
        if !links.contains(&path) {
            links.push(path);
        }
    }

    plain + rest
}
