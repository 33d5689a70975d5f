//! The HTML of `minictl ui`. This crate has no I/O and no clock, and knows no type of the API.
//!
//! `minictl` fills a [`ClusterView`], an [`AppView`] or a [`PodView`]. A function of this crate turns it into the
//! children of `#view` in the [`shell`]. The [`SCRIPT`] fetches them again and again, and updates the document.
//!
//! - Users' text stays text: maud escapes each value, and `text.rs` makes control characters visible.
//! - Each list has a limit, so the size of a view does not grow with the cluster.
//! - The HTML has no inline style and no inline script. Sizes are attributes of SVG, or steps that the style knows.
//! - An element with `data-key` or `id` keeps its place in the document across updates.
//!
//! To look at the design without a cluster, write the samples of the tests into a folder, and open them in a browser:
//! `MINIPOD_PAGE_SAMPLES=/tmp/samples cargo test -p minipod-page samples`.

mod app;
mod cluster;
mod frame;
mod model;
mod pod;
mod problems;
mod route;
#[cfg(test)]
mod tests;
mod text;
mod widgets;

pub use app::app_view;
pub use cluster::cluster_view;
pub use frame::{PageNotice, notice_view, shell};
pub use model::*;
pub use pod::pod_view;
pub use route::PageRoute;

/// The content of `/style.css`.
pub const STYLE: &str =
    concat!(include_str!("style/base.css"), include_str!("style/parts.css"), include_str!("style/views.css"));

/// The content of `/script.js`.
pub const SCRIPT: &str = include_str!("script.js");
