//! `image rm` and `image prune`: remove images from nodes.

use clap::Args;
use minipod_proto::v1::ImageListSummary;
use minipod_proto::v1::image_list_summary::PerNode;

use super::table::print_images;
use crate::connection::Connection;
use crate::console::print_stderr;
use crate::error::CliError;
use crate::view::text::size;

#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Names, or digests.
    #[arg(required = true)]
    pub images: Vec<String>,
    /// A node; may be given several times [default: every ready one].
    #[arg(long = "node", value_name = "NAME")]
    pub nodes: Vec<String>,
}

#[derive(Debug, Args)]
pub struct PruneArgs {
    /// A node; may be given several times [default: every ready one].
    #[arg(long = "node", value_name = "NAME")]
    pub nodes: Vec<String>,
    /// Also remove images that have a name. The cluster keeps its copies of loaded images, but an image that was
    /// loaded with --node must then be loaded again.
    #[arg(short, long)]
    pub all: bool,
}

/// Removes names of images. Fails if no node has any of them.
pub async fn run(connection: &Connection, options: &RemoveArgs) -> Result<(), CliError> {
    let RemoveArgs { images, nodes } = options;
    let removed = connection.client.remove_images(nodes.clone(), images.clone()).await?;
    let has_answer = |node: &PerNode| !node.images.is_empty() || !node.error.is_empty();
    if !removed.nodes.iter().any(has_answer) {
        let message = format!("no node has {}", images.join(" or "));
        return Err(CliError::usage(message, "see: minictl image ls"));
    }
    print_removed(&removed, "")
}

/// Removes images that no pod uses.
pub async fn prune(connection: &Connection, options: &PruneArgs) -> Result<(), CliError> {
    let removed = connection.client.prune_images(options.nodes.clone(), options.all).await?;
    let hint = if options.all { "" } else { " or has a name (--all removes those with names too)" };
    print_removed(&removed, &format!("nothing was removed: every image is in use{hint}"))
}

/// Prints the removed images, or the message in `nothing` if there are none. Scripts read standard output, so only the
/// table goes there. All other text goes to standard error.
fn print_removed(summary: &ImageListSummary, nothing: &str) -> Result<(), CliError> {
    if summary.nodes.iter().any(|node| !node.images.is_empty()) {
        print_stderr!("removed:");
    }
    let result = print_images(summary, nothing);
    if let Some(freed) = freed(summary) {
        print_stderr!("{freed}");
    }
    result
}

/// A sentence with the disk space that the removal has freed. `None` if no image was removed, or if the nodes do not
/// report it.
fn freed(summary: &ImageListSummary) -> Option<String> {
    let images = summary.nodes.iter().flat_map(|node| &node.images);
    let known: Vec<i64> = images.filter_map(|image| image.freed_bytes).collect();
    if known.is_empty() {
        return None;
    }
    let bytes = known.iter().filter_map(|bytes| u64::try_from(*bytes).ok()).fold(0, u64::saturating_add);
    Some(match bytes {
        0 => "no disk space came free: other names or other images still need the layers".to_owned(),
        bytes => format!("{} of disk space came free", size(bytes)),
    })
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::ImageInfo;

    use super::*;

    #[test]
    fn what_came_free_is_the_sum_of_all_nodes() {
        let summary = |nodes: &[&[Option<i64>]]| {
            let image = |freed_bytes: &Option<i64>| ImageInfo { freed_bytes: *freed_bytes, ..ImageInfo::default() };
            let node =
                |images: &&[Option<i64>]| PerNode { images: images.iter().map(image).collect(), ..PerNode::default() };
            ImageListSummary { nodes: nodes.iter().map(node).collect() }
        };
        for (nodes, want) in [
            (&[][..], None),
            (&[&[None][..]], None),
            (&[&[Some(0)]], Some("no disk space came free: other names or other images still need the layers")),
            (&[&[Some(1024), Some(0)], &[Some(512)], &[None]], Some("1.5KiB of disk space came free")),
        ] {
            assert_eq!(freed(&summary(nodes)).as_deref(), want, "{nodes:?}");
        }
    }
}
