//! The dashboard view of a pod: its status, startup timeline, containers and log.

mod containers;
mod log;
mod waterfall;

use maud::html;

use crate::text::{shell_safe_name, truncate_message};
use crate::widgets::{self, MAX_ITEMS, command, node_link, part, section, state_of};
use crate::{PageFrame, PageRoute, PodView, frame, problems};

/// Renders the view of a pod.
pub fn pod_view(frame: &PageFrame, view: &PodView) -> String {
    let pod = &view.pod;
    let is_deleted = view.deleted_uid.is_some();
    let target = format!("{} -n {}", shell_safe_name(&pod.name), shell_safe_name(&pod.namespace));
    let start = part(&view.start, "the stages of the start", waterfall::table);
    let top = format!("minictl top pods {target} --containers");
    let content = html! {
        div.head id="head" {
            div {
                h1 { (pod.name) " " small { @if is_deleted { "deleted pod" } @else { "pod" } } }
                p.census {
                    (state_of(&pod.state)) " "
                    @if !pod.node.is_empty() { span { span.quiet { "Node " } (node_link(&pod.node)) } " " }
                    @if !pod.age.is_empty() && !is_deleted { span { span.quiet { "Age " } (pod.age) } " " }
                    @for fact in view.facts.iter().take(MAX_ITEMS) {
                        span { span.quiet { (truncate_message(&fact.title)) " " } (state_of(&fact.value)) } " "
                    }
                }
            }
            @if !is_deleted { (command(&format!("minictl describe pod {target}"))) }
        }
        (problems::of_object(&view.problems, &pod.namespace))
        @if !is_deleted {
            (widgets::why(&view.why, &target))
            div.columns.even id="columns" {
                (section("timeline", "Start", &format!("minictl timeline {target}"), start))
                (section("containers", "Containers", &top, containers::list(view)))
            }
        }
        (log::excerpt(view, &target))
    };

    let mut breadcrumbs = vec![(PageRoute::Namespace(pod.namespace.clone()), pod.namespace.as_str())];
    breadcrumbs.extend(pod.app.as_ref().map(|app| (PageRoute::App(app.clone()), app.name.as_str())));
    frame::framed(frame, &pod.name, &breadcrumbs, content)
}
