//! UI components shared by the dashboard views. An app is a top-level workload, and is asleep while it is paused or
//! scaled to zero for being idle.

use maud::{Html, html};

use crate::text::{self, truncate_message};
use crate::{AppName, Health, LabeledValue, PageRoute, StateText, ViewPart};

/// The maximum length of a list in an app or pod view.
pub(crate) const MAX_ITEMS: usize = 50;
/// The maximum number of lines shown from `minictl why`.
const MAX_WHY_LINES: usize = 100;
/// A longer flag may not fit into one line on a phone.
const MAX_FLAG_BYTES: usize = 24;

impl Health {
    /// The CSS class, which gives the colour and the icon.
    pub(crate) fn class(self) -> &'static str {
        match self {
            Health::Failing => "failing",
            Health::Warning => "warning",
            Health::Changing => "changing",
            Health::Good => "good",
            Health::Asleep => "asleep",
            Health::Done => "done",
            Health::Neutral => "neutral",
        }
    }

    /// The label that follows a count of pods, nodes or apps.
    pub(crate) fn words(self) -> &'static str {
        match self {
            Health::Failing => "failing",
            Health::Warning => "to look at",
            Health::Changing => "in progress",
            Health::Good => "ready",
            Health::Asleep => "asleep",
            Health::Done => "completed",
            Health::Neutral => "other",
        }
    }

    pub(crate) fn is_unhealthy(self) -> bool {
        self <= Health::Warning
    }

    /// A key that sorts unhealthy items first. All other states are equal, so that lists do not reorder during an
    /// update.
    pub(crate) fn urgency(self) -> Health {
        self.min(Health::Changing)
    }
}

impl AppName {
    /// The arguments that identify the app in a command, such as `deployment/web -n shop`.
    pub(crate) fn in_command(&self) -> String {
        format!(
            "{}/{} -n {}",
            text::shell_safe_name(&self.kind),
            text::shell_safe_name(&self.name),
            text::shell_safe_name(&self.namespace)
        )
    }

    pub(crate) fn href(&self) -> String {
        PageRoute::App(self.clone()).href()
    }
}

/// A section of a view, with its title and the equivalent command.
pub(crate) fn section(id: &str, title: &str, same_command: &str, body: Html) -> Html {
    html! {
        section id=(id) data-part=(id) aria-labelledby={ (id) "-title" } {
            div.heading {
                h2 id={ (id) "-title" } { (title) }
                (command(same_command))
            }
            (body)
        }
    }
}

/// Renders a section's content, or the reason why it is missing. `subject` is a phrase such as `the nodes`.
pub(crate) fn part<T>(part: &ViewPart<T>, subject: &str, content: impl FnOnce(&T) -> Html) -> Html {
    match part {
        ViewPart::Shown(value) => content(value),
        ViewPart::Loading => html! { p.absent data-loading { "Loading " (subject) "…" } },
        ViewPart::NotAllowed => html! { p.absent.locked { "You may not read " (subject) "." } },
        ViewPart::Failed(reason) => html! {
            p.absent { (state(Health::Warning, &format!("minictl could not read {subject}: {reason}"))) }
        },
    }
}

/// A button that shows a command and copies it to the clipboard.
pub(crate) fn command(command: &str) -> Html {
    // A shell would run the text before a line break as soon as the user pastes it.
    let command = truncate_message(command).replace('\n', "\\n").replace('\t', "\\t");
    let action = format!("Copy: {command}");
    html! {
        @if !command.is_empty() {
            button.command type="button" data-copy=(command) title=(action) aria-label=(action) {
                code {
                    // A browser would break a line after the dashes of a flag.
                    @for word in command.split_inclusive(' ') {
                        @if word.starts_with('-') && word.len() <= MAX_FLAG_BYTES {
                            span { (word.trim_end_matches(' ')) } @if word.ends_with(' ') { " " }
                        } @else {
                            (word)
                        }
                    }
                }
            }
        }
    }
}

/// A status string with its health icon.
pub(crate) fn state(health: Health, words: &str) -> Html {
    html! { @if !words.is_empty() { span.state.(health.class()) { span { (truncate_message(words)) } } } }
}

pub(crate) fn state_of(value: &StateText) -> Html {
    state(value.health, &value.text)
}

/// The number of items in each state, such as "2 failing, 18 ready".
pub(crate) fn health_counts(healths: impl IntoIterator<Item = Health>) -> Html {
    let mut counts = std::collections::BTreeMap::<Health, usize>::new();
    for health in healths {
        *counts.entry(health).or_default() += 1;
    }

    html! {
        span.tally {
            @for (health, count) in counts {
                (state(health, &format!("{} {}", text::number(count), health.words()))) " "
            }
        }
    }
}

/// Shows how many items a truncated list omits.
pub(crate) fn more(all: usize, shown: usize, noun: &str) -> Html {
    html! { @if all > shown { p.more { "and " (text::counted(all - shown, &format!("more {noun}"))) } } }
}

/// Like [`more`], for items that the search box finds.
pub(crate) fn more_to_search(all: usize, shown: usize, noun: &str) -> Html {
    html! {
        @if all > shown {
            p.more { "and " (text::counted(all - shown, &format!("more {noun}"))) ". Search by name to find one." }
        }
    }
}

pub(crate) fn facts(facts: &[LabeledValue]) -> Html {
    html! {
        @if !facts.is_empty() {
            dl.facts {
                @for fact in facts.iter().take(MAX_ITEMS) {
                    div { dt { (truncate_message(&fact.title)) } dd { (state_of(&fact.value)) } }
                }
            }
        }
        (more(facts.len(), MAX_ITEMS, "line"))
    }
}

/// A bar that is filled up to `used`, with a marker at `marked`. The text beside it has the numbers.
pub(crate) fn bar(used: Option<u64>, marked: Option<u64>, whole: u64) -> Html {
    let is_nearly_full = used.is_some_and(|used| used as f64 >= whole as f64 * 0.9);
    html! {
        svg.bar.full[is_nearly_full] aria-hidden="true" {
            rect.track y="3" width="100%" height="6" rx="3" {}
            @if let Some(used) = used {
                rect.used y="3" width=(text::percent(used as f64, whole as f64)) height="6" rx="3" {}
            }
            @if let Some(marked) = marked.map(|marked| text::percent(marked as f64, whole as f64)) {
                line x1=(marked) x2=(marked) y1="1" y2="11" {}
            }
        }
    }
}

/// The size of a volume, with a bar if its usage is known.
pub(crate) fn volume_gauge(used_bytes: Option<u64>, size_bytes: u64) -> Html {
    html! {
        @if size_bytes > 0 {
            div.gauge {
                p {
                    span.quiet { @if used_bytes.is_some() { "Used" } @else { "Size" } } " "
                    span {
                        @if let Some(used) = used_bytes { strong { (text::memory(used)) } " of " }
                        (text::memory(size_bytes))
                    }
                }
                @if used_bytes.is_some() { (bar(used_bytes, None, size_bytes)) }
            }
        } @else if let Some(used) = used_bytes {
            div.gauge { p { span.quiet { "Used" } " " span { strong { (text::memory(used)) } } } }
        }
    }
}

/// The first address, and the number of others.
pub(crate) fn first_address(urls: &[String]) -> Html {
    html! {
        @if let Some((first, others)) = urls.split_first() {
            (address(first))
            @if !others.is_empty() { " " small { "and " (others.len()) " more" } }
        }
    }
}

/// An app's address. Only HTTP(S) URLs become links.
pub(crate) fn address(url: &str) -> Html {
    html! {
        @if text::is_web_url(url) {
            a.url href=(url) target="_blank" rel="noreferrer" { (url) }
        } @else {
            span.url { (truncate_message(url)) }
        }
    }
}

/// A link to the cluster view filtered to one node.
pub(crate) fn node_link(node: &str) -> Html {
    html! { @if !node.is_empty() { a href=(PageRoute::Node(node.to_owned()).href()) { (node) } } }
}

/// The section with the output of `minictl why`, which explains an object's state. `target` is the command's arguments.
pub(crate) fn why(answer: &ViewPart<String>, target: &str) -> Html {
    let body = part(answer, "the explanation", |answer| {
        html! {
            div.card.answer {
                @for line in answer.lines().take(MAX_WHY_LINES) {
                    @let words = line.trim_start_matches(' ');
                    p data-depth=(((line.len() - words.len()) / 2).min(3)) { (truncate_message(words)) }
                }
                (more(answer.lines().count(), MAX_WHY_LINES, "line"))
            }
        }
    });
    section("why", "Explanation", &format!("minictl why {target}"), body)
}
