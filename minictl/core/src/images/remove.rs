//! `image rm` and `image prune`: remove images from nodes.

use std::collections::BTreeSet;

use clap::Args;
use minipod_proto::images::FREE_SPACE_HINT;
use minipod_proto::v1::image_list_summary::PerNode;
use minipod_proto::v1::{ImageListSummary, ImagePruneRequest, ImageRemoveRequest, KeptImage};

use super::references::with_whole_digests;
use super::table::print_images;
use crate::connection::Connection;
use crate::console::{print, print_stderr, print_warning};
use crate::error::CliError;
use crate::images::view::short_digest;
use crate::view::text::{self, counted, size};

#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Image names or digests.
    #[arg(required = true)]
    pub images: Vec<String>,
    /// Limit to this node. Can be repeated [default: all ready nodes].
    #[arg(long = "node", value_name = "NAME")]
    pub nodes: Vec<String>,
    /// Also remove images that workloads need, even their last copy. A node still keeps the images of its own pods.
    #[arg(long)]
    pub force: bool,
}

#[derive(Debug, Args)]
pub struct PruneArgs {
    /// Limit to this node. Can be repeated [default: all ready nodes].
    #[arg(long = "node", value_name = "NAME")]
    pub nodes: Vec<String>,
    /// Remove all unused images, not just dangling ones. The cluster keeps its replicas of loaded images, but images
    /// loaded with --node must be loaded again.
    #[arg(short, long)]
    pub all: bool,
    /// Also remove images that workloads need, even their last copy. A node still keeps the images of its own pods.
    #[arg(long)]
    pub force: bool,
    /// Instead, remove the images loaded into the cluster that nothing uses, with their replicas.
    #[arg(long, conflicts_with_all = ["nodes", "all", "force"])]
    pub(crate) unused_tags: bool,
    /// With --unused-tags, only list them.
    #[arg(long, requires = "unused_tags", conflicts_with_all = ["nodes", "all", "force"])]
    pub dry_run: bool,
}

/// Untags images. Fails if no node has any of them.
pub async fn run(connection: &Connection, options: &RemoveArgs) -> Result<(), CliError> {
    let RemoveArgs { images, nodes, force } = options;
    let references = with_whole_digests(connection, images, nodes).await?;
    let request = ImageRemoveRequest { nodes: nodes.clone(), images: references, force: *force };
    let removed = connection.client.remove_images_with(request).await?;
    let has_answer = |node: &PerNode| !node.images.is_empty() || !node.error.is_empty();
    if !removed.nodes.iter().any(has_answer) {
        let message = format!("no node has {}", images.join(" or "));
        return Err(CliError::usage(
            message,
            "see: minictl image ls. Guarded rollouts pull by digest, so give the digest of such an image",
        ));
    }

    let errors: BTreeSet<&str> =
        removed.nodes.iter().map(|node| node.error.as_str()).filter(|error| !error.is_empty()).collect();
    if errors.len() == 1
        && removed.nodes.iter().all(|node| node.images.is_empty())
        && let Some(refusal) = removed.nodes.iter().find(|node| !node.image_in_use.is_empty())
    {
        let hint = "delete the workload first, or give it another image; --force removes an image that no pod runs";
        return Err(CliError::failed(text::line(&refusal.error).into_owned(), hint));
    }

    print_removed(&removed, "")
}

/// Removes images that no pod uses.
pub async fn prune(connection: &Connection, options: &PruneArgs) -> Result<(), CliError> {
    if options.unused_tags {
        return prune_unused_tags(connection, options.dry_run).await;
    }

    let request = ImagePruneRequest { nodes: options.nodes.clone(), all: options.all, force: options.force };
    let removed = connection.client.prune_images_with(request).await?;
    let hint = if options.all { "" } else { " or has a name (--all removes those with names too)" };
    let result = print_removed(&removed, &format!("nothing was removed: every unpacked image is in use{hint}"));

    let kept = removed.nodes.iter().flat_map(|node| &node.kept);
    for line in kept.filter_map(kept_line).collect::<BTreeSet<_>>() {
        print_stderr!("{}", text::line(&line));
    }

    // This is only advice, so an error does not matter.
    let unused = connection.client.remove_unused_tags(true).await.unwrap_or_default();
    if !unused.tags.is_empty() {
        print_stderr!("the cluster keeps {}; {FREE_SPACE_HINT}", counted(unused.tags.len() as u64, "unused tag"));
    }
    result
}

fn kept_line(kept: &KeptImage) -> Option<String> {
    let image = kept.image.as_ref()?;
    let name = image.names.first().cloned().unwrap_or_else(|| short_digest(&image.digest));
    Some(format!("{name} stays for {} (--force removes it where no pod runs it)", kept.users.as_ref()?))
}

/// Prints only the tags on standard output.
async fn prune_unused_tags(connection: &Connection, is_dry_run: bool) -> Result<(), CliError> {
    let response = connection.client.remove_unused_tags(is_dry_run).await?;
    for tag in &response.tags {
        print(&format!("{}\n", text::line(tag)))?;
    }
    for warning in &response.warnings {
        print_warning!("{warning}");
    }

    if response.tags.is_empty() {
        print_stderr!("the cluster has no unused tags; see what uses them: minictl image ls --copies");
    } else {
        let verb = if is_dry_run { "would remove" } else { "removed" };
        let tags = counted(response.tags.len() as u64, "unused tag");
        print_stderr!("{verb} {tags}, with {} in each replica", size(response.replica_bytes));
    }
    Ok(())
}

/// Prints the removed images, or the message in `nothing` if there are none. Scripts read standard output, so only the
/// table goes there. All other text goes to standard error.
fn print_removed(summary: &ImageListSummary, nothing: &str) -> Result<(), CliError> {
    if summary.nodes.iter().any(|node| !node.images.is_empty()) {
        print_stderr!("removed:");
    }
    let result = print_images(summary, None, nothing);
    if let Some(freed) = freed(summary) {
        print_stderr!("{freed}");
    }
    result
}

/// A message stating how much disk space was freed. `None` if no image was removed, or if the nodes do not report it.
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
    fn freed_space_is_summed_over_all_nodes() {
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
