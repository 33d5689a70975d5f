//! The dashboard's HTML shell, and the header and notices around each view.

use maud::{DOCTYPE, Html, html};

use crate::text::{self, truncate_message};
use crate::widgets::{command, state};
use crate::{Health, PageFrame, PageRoute, ProblemCount};

/// The maximum length of a search. It fits the longest object name with its namespace.
pub const MAX_SEARCH_CHARS: usize = 320;

/// The favicon: four tiles. The CSS has the same image for the header.
const ICON: &str = "data:image/svg+xml,%3Csvg xmlns='http://www.w3.org/2000/svg' viewBox='0 0 16 16' \
    fill='%231f8a5b'%3E%3Crect width='9' height='9' rx='2'/%3E%3Crect x='11' y='4' width='5' height='5' \
    rx='1.5'/%3E%3Crect x='4' y='11' width='5' height='5' rx='1.5'/%3E%3Crect x='11' y='11' width='5' height='5' \
    rx='1.5'/%3E%3C/svg%3E";

/// The HTML document served for every route. It has no data: the script puts a view into `#view`.
pub fn shell() -> String {
    let document = html! {
        (DOCTYPE)
        html lang="en" {
            head {
                meta charset="utf-8";
                meta name="viewport" content="width=device-width, initial-scale=1";
                meta name="color-scheme" content="light dark";
                title { "minipod" }
                link rel="icon" href=(ICON);
                link rel="stylesheet" href="/style.css";
                script src="/script.js" defer {}
            }
            body {
                a.skip href="#main" { "Skip to the content" }
                div.banner id="notice-ended" role="alert" hidden {
                    (state(Health::Warning, "minictl dashboard does not respond, so this page shows old data."))
                    p { "Start " code { "minictl dashboard" } " again, and open the address that it prints." }
                }
                div.door id="notice-key" role="alert" hidden {
                    h1 { "This address works only once" }
                    p { "A browser has used its key already, or the key has expired." }
                    p { "Press Enter in the terminal of " code { "minictl dashboard" } " to get a new address." }
                }
                div.door id="notice-locked" role="alert" hidden {
                    h1 { "This browser has no key" }
                    p { "Open the address that " code { "minictl dashboard" } " has printed." }
                    p { "Press Enter in its terminal to get a new address." }
                }
                noscript { p.door { "This page needs JavaScript to load and update its data." } }
                div id="view" {}
                div.unseen id="announce" role="status" {}
            }
        }
    };
    document.into_string()
}

/// Renders the children of `#view`. `breadcrumbs` lists the parent views, except the cluster view.
pub(crate) fn framed(frame: &PageFrame, title: &str, breadcrumbs: &[(PageRoute, &str)], content: Html) -> String {
    let problem_count = if frame.outage.is_some() { ProblemCount::Unknown } else { frame.problem_count };
    let view = html! {
        header.top id="top" {
            nav aria-label="Views above this one" {
                a.brand href="/" { "minipod" span.unseen { ": the cluster" } }
                @for (route, name) in breadcrumbs { a href=(route.href()) title=(name) { (name) } }
            }
            // The field has no `value` attribute, so a refresh leaves the user's text alone.
            div.search role="search" {
                input id="search" type="search" placeholder="Search" maxlength=(MAX_SEARCH_CHARS) autocomplete="off"
                    autocapitalize="off" spellcheck="false" aria-keyshortcuts="/"
                    aria-label="Search problems, sites, apps, nodes, pods and volumes";
            }
            p.login {
                @if !frame.user.is_empty() { span title=(frame.user) { (frame.user) } " " }
                @if !frame.cluster.is_empty() { span title=(frame.cluster) { (frame.cluster) } " " }
                span.badge { "read-only" }
            }
        }
        @if let Some(outage) = &frame.outage {
            div.banner.stale id="stale" {
                // The age changes with each update, so it stays outside of the text that a screen reader announces.
                span role="alert" { (state(Health::Warning, "minictl cannot read the cluster.")) }
                p {
                    @if !outage.age.is_empty() { "The data below is " (outage.age) " old. " }
                    @if !outage.reason.is_empty() { "The reason: " (truncate_message(&outage.reason)) }
                }
            }
        }
        main id="main" tabindex="-1" data-title={ (title) " · minipod" } data-count=(problem_count.title_prefix()) {
            (content)
            @if !frame.footnotes.is_empty() {
                footer id="footnotes" { @for sentence in &frame.footnotes { p.note { (truncate_message(sentence)) } } }
            }
        }
    };
    text::with_visible_controls(&view.into_string())
}

/// Why a URL has no view to show.
#[derive(Debug, Clone)]
pub enum PageNotice {
    /// The first response has not arrived yet.
    Loading,
    /// The object, such as `deployment shop/web`, does not exist.
    NotFound(String),
    /// The user may not read the object.
    NotAllowed(String),
    /// The reason why the object could not be read.
    Failed(String),
    /// The URL matches no view.
    WrongAddress,
}

/// A view that has only a message.
pub fn notice_view(frame: &PageFrame, notice: &PageNotice) -> String {
    let (title, message, helpful) = match notice {
        PageNotice::Loading => ("Loading", String::new(), ""),
        PageNotice::NotFound(object) => ("Not found", format!("The cluster has no {object}."), ""),
        PageNotice::NotAllowed(object) => ("Not allowed", format!("You may not read {object}."), "minictl auth whoami"),
        PageNotice::Failed(reason) => ("The view could not be read", reason.clone(), ""),
        PageNotice::WrongAddress => ("No such view", "This address names no app and no pod.".to_owned(), ""),
    };

    let is_loading = matches!(notice, PageNotice::Loading);
    let content = html! {
        @if is_loading {
            p.absent data-loading { "Loading…" }
        } @else {
            div.door {
                h1 { (title) }
                p { (truncate_message(&message)) }
                (command(helpful))
                p { a href="/" { "Show the cluster" } }
            }
        }
    };
    framed(frame, title, &[], content)
}
