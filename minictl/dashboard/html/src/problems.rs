//! The list of problems (as in `minictl problems`) at the top of each dashboard view.

use maud::{Html, html};

use crate::text::{self, truncate_message};
use crate::widgets::{MAX_ITEMS, command, more, section, state};
use crate::{Health, ProblemRow};

/// Problems beyond this number are collapsed, so that the rest of the view stays on the first screen.
const UNFOLDED: usize = 5;

/// Renders the problems, critical ones first and silenced ones last. `left_out` counts additional
/// problems that `rows` lacks.
pub(crate) fn list(mut rows: Vec<&ProblemRow>, left_out: usize) -> Html {
    rows.sort_by_key(|row| (row.silence.is_some(), !row.is_critical, row.is_pending));
    let problem_count = rows.len().saturating_add(left_out);
    rows.truncate(MAX_ITEMS);
    let (first, folded) = rows.split_at(rows.len().min(UNFOLDED));
    html! {
        div.card.problems {
            ul { @for row in first { (problem(row)) } }
            @if problem_count > first.len() {
                details id="more-problems" {
                    summary { (text::counted(problem_count - first.len(), "more problem")) }
                    ul { @for row in folded { (problem(row)) } }
                    (more(problem_count, rows.len(), "problem"))
                }
            }
        }
    }
}

/// The problems section of a workload's or pod's dashboard page. Omitted if there are none.
pub(crate) fn of_object(rows: &[ProblemRow], namespace: &str) -> Html {
    let same_command = format!("minictl problems -n {}", text::shell_safe_name(namespace));
    html! { @if !rows.is_empty() { (section("problems", "Problems", &same_command, list(rows.iter().collect(), 0))) } }
}

fn problem(row: &ProblemRow) -> Html {
    let (health, severity) = if row.is_critical { (Health::Failing, "Critical") } else { (Health::Warning, "Warning") };
    html! {
        li.problem.(health.class()).pending[row.is_pending].silenced[row.silence.is_some()]
            data-key={ (row.kind) " " (row.namespace) " " (row.object) } {
            p.severity {
                (state(health, severity))
                @if !row.age.is_empty() { " " span.quiet { "for " (row.age) } }
            }
            div {
                p.subject {
                    @if let Some(route) = &row.route {
                        a href=(route.href()) { (row.object) }
                    } @else {
                        strong { (row.object) }
                    }
                    @if !row.namespace.is_empty() { span.quiet { " in " (row.namespace) } }
                    " " span.badge { (row.kind) }
                    @if row.is_pending && row.silence.is_none() { " " span.badge.mark { "Pending: no alert yet" } }
                    @if let Some(silence) = &row.silence {
                        " " span.badge.mark { "Silenced " (truncate_message(silence)) }
                    }
                }
                p { (truncate_message(&row.cause)) }
                @if !row.remedy.is_empty() { p.remedy { strong { "Fix:" } " " (truncate_message(&row.remedy)) } }
            }
            (command(&row.command))
        }
    }
}
