//! The waterfall chart of a pod's startup stages in the dashboard.

use maud::{Html, html};

use crate::text::{duration, percent, truncate_message};
use crate::widgets::more;
use crate::{StageProgress, StartStage, StartTimeline};

const MAX_STAGES: usize = 100;

pub(super) fn table(timeline: &StartTimeline) -> Html {
    let total_ms = timeline.stages.iter().filter_map(span_ms).map(|(_, ended)| ended).fold(0.0, f64::max);
    html! {
        div.card.padded {
            table.waterfall {
                thead { tr {
                    th { "Stage" }
                    th {
                        span.unseen { "Time since the pod was accepted, from " }
                        span.axis { span { "0" } span.unseen { " to " } span { (duration(total_ms)) } }
                    }
                    th.figure { "Took" }
                } }
                tbody { @for stage in timeline.stages.iter().take(MAX_STAGES) { (row(stage, total_ms)) } }
            }
            (more(timeline.stages.len(), MAX_STAGES, "stage"))
        }
        @if !timeline.note.is_empty() { p.note { (truncate_message(&timeline.note)) } }
    }
}

/// The start and end of a stage's bar. The times come from the clocks of two machines, so they may be negative or in
/// the wrong order. A stage with only one known time is a point.
fn span_ms(stage: &StartStage) -> Option<(f64, f64)> {
    let ended = stage.ended_ms.or(stage.began_ms).filter(|ms| ms.is_finite())?.max(0.0);
    Some((stage.began_ms.unwrap_or(ended).max(0.0).min(ended), ended))
}

fn row(stage: &StartStage, total_ms: f64) -> Html {
    let (class, words) = match stage.progress {
        StageProgress::Ahead => ("ahead", "not yet"),
        StageProgress::Running => ("running", "goes on"),
        StageProgress::Done => ("ended", ""),
        StageProgress::Aborted => ("aborted", "the pod ended"),
    };

    let span = span_ms(stage).filter(|_| stage.progress != StageProgress::Ahead);
    let took_ms = span.filter(|_| stage.began_ms.and(stage.ended_ms).is_some()).map(|(began, ended)| ended - began);
    html! {
        tr.(class) {
            th scope="row" { (stage.name) @if !stage.container.is_empty() { " " small { (stage.container) } } }
            td {
                @if let Some((began, ended)) = span {
                    svg role="img" aria-label={ "until " (duration(ended)) } {
                        // The line keeps the shortest stage visible.
                        line x1=(percent(ended, total_ms)) x2=(percent(ended, total_ms)) y1="5" y2="15" {}
                        rect x=(percent(began, total_ms)) width=(percent(ended - began, total_ms))
                            y="4" height="12" rx="2" {}
                    }
                }
                @if !words.is_empty() || !stage.detail.is_empty() {
                    p {
                        strong { (words) }
                        @if !words.is_empty() && !stage.detail.is_empty() { ": " }
                        (truncate_message(&stage.detail))
                    }
                }
            }
            td.figure { @if let Some(took_ms) = took_ms { (duration(took_ms)) } }
        }
    }
}
