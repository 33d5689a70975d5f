//! The tail of a container's log in the dashboard's pod view.

use std::collections::HashMap;
use std::hash::{DefaultHasher, Hash, Hasher};

use maud::{Html, html};

use crate::text::{shell_safe_name, truncate_message, without_colours};
use crate::widgets::{MAX_ITEMS, part, section};
use crate::{PageRoute, PodView};

const MAX_LINES: usize = 200;

/// `target` is the arguments that identify the pod in a `minictl` command.
pub(super) fn excerpt(view: &PodView, target: &str) -> Html {
    let log = &view.log;
    let mut same_command = format!("minictl logs {target}");
    same_command.extend(view.deleted_uid.as_ref().map(|uid| format!(" --gone --uid {}", shell_safe_name(uid))));
    same_command.extend((!log.container.is_empty()).then(|| format!(" -c {}", shell_safe_name(&log.container))));
    same_command.extend(log.is_previous.then_some(" -p"));
    let body = html! { (choices(view)) (part(&log.text, "the log", |text| lines(text))) };
    section("log", "Log", &same_command, body)
}

/// Links to each container's log, if there is more than one log.
fn choices(view: &PodView) -> Html {
    let mut logs = Vec::new();
    for container in view.containers.iter().take(MAX_ITEMS) {
        logs.push((&container.name, false));
        logs.extend((container.restarts > 0).then_some((&container.name, true)));
    }

    html! {
        @if logs.len() > 1 {
            nav.tabs aria-label="Logs" {
                @for (container, is_previous) in logs {
                    @let (namespace, name) = (view.pod.namespace.clone(), view.pod.name.clone());
                    @let deleted_uid = view.deleted_uid.clone().unwrap_or_default();
                    @let route =
                        PageRoute::Pod { namespace, name, deleted_uid, container: container.clone(), is_previous };
                    @let is_shown = *container == view.log.container && is_previous == view.log.is_previous;
                    a href={ (route.href()) "#log" } aria-current=[is_shown.then_some("page")] title=(container) {
                        @if is_previous { "previous run of " } (container)
                    }
                }
            }
        }
    }
}

fn lines(text: &str) -> Html {
    let mut last: Vec<&str> = text.lines().rev().take(MAX_LINES).collect();
    last.reverse();
    let mut repeats = HashMap::new();
    html! {
        @if last.is_empty() {
            p.absent { "The log is empty." }
        } @else {
            pre.card.log id="log-lines" data-follow tabindex="0" role="group" aria-label="The end of the log" {
                @for line in last {
                    span data-key=(key(line, &mut repeats)) { (truncate_message(&without_colours(line))) "\n" }
                }
            }
        }
    }
}

/// A line's key depends on its text, so it keeps its DOM element and any text selection when older lines drop out.
fn key<'a>(line: &'a str, repeats: &mut HashMap<&'a str, usize>) -> String {
    let repeat = repeats.entry(line).or_default();
    *repeat += 1;
    let mut hasher = DefaultHasher::new();
    (line, *repeat).hash(&mut hasher);
    format!("{:x}", hasher.finish())
}
