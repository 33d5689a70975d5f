//! Renders the HTML of the dashboard. This crate does no I/O, reads no clock and uses no API types.
//!
//! `minictl-dashboard` fills a [`ClusterView`], an [`AppView`] or a [`PodView`], and this crate renders it as the
//! children of `#view` in the [`shell`]. The [`SCRIPT`] polls for that HTML and updates the DOM.
//!
//! `model` has the input data, and `cluster`, `app` and `pod` render the three views. `frame`, `problems`, `sites` and
//! `widgets` are shared components. `route` builds URLs, and `text` sanitizes and formats values.
//!
//! - User input is never markup: maud escapes each value, and `text.rs` makes control characters visible.
//! - Each list has a limit, so the size of a view does not grow with the cluster.
//! - There are no inline styles or scripts. Sizes are SVG attributes or predefined CSS classes.
//! - An element with `data-key` or `id` keeps its DOM node across updates.
//!
//! To preview the design without a cluster, write the test samples to a directory and open them in a browser:
//! `MINIPOD_PAGE_SAMPLES=/tmp/samples cargo test -p minipod-dashboard-html samples`.

mod app;
mod cluster;
mod frame;
mod model;
mod pod;
mod problems;
mod route;
mod sites;
#[cfg(test)]
mod tests;
mod text;
mod widgets;

pub use app::app_view;
pub use cluster::cluster_view;
pub use frame::{MAX_SEARCH_CHARS, PageNotice, notice_view, shell};
pub use model::*;
pub use pod::pod_view;
pub use route::PageRoute;

/// The content of `/style.css`.
pub const STYLE: &str =
    concat!(include_str!("style/base.css"), include_str!("style/parts.css"), include_str!("style/views.css"));

/// The content of `/script.js`.
pub const SCRIPT: &str = include_str!("script.js");
