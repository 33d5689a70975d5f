//! `image rm` and `image prune`: remove images from nodes.

use std::collections::BTreeSet;

use clap::Args;
use minipod_client::Query;
use minipod_proto::v1::image_list_summary::PerNode;
use minipod_proto::v1::{ImageListSummary, Pod};
use minipod_proto::{Resource, images};

use super::table::print_images;
use crate::compat;
use crate::connection::Connection;
use crate::console::print_stderr;
use crate::error::CliError;
use crate::loaded_images;
use crate::view::text::size;

#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Image names or digests.
    #[arg(required = true)]
    pub images: Vec<String>,
    /// Limit to this node. Can be repeated [default: all ready nodes].
    #[arg(long = "node", value_name = "NAME")]
    pub nodes: Vec<String>,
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
}

/// Untags images. Fails if no node has any of them.
pub async fn run(connection: &Connection, options: &RemoveArgs) -> Result<(), CliError> {
    let RemoveArgs { images, nodes } = options;
    let references = with_whole_digests(connection, images, nodes).await?;
    let removed = connection.client.remove_images(nodes.clone(), references.clone()).await?;
    let has_answer = |node: &PerNode| !node.images.is_empty() || !node.error.is_empty();
    if !removed.nodes.iter().any(has_answer) {
        let message = format!("no node has {}", images.join(" or "));
        return Err(CliError::usage(message, "see: minictl image ls"));
    }

    let is_in_use = |node: &PerNode| !node.image_in_use.is_empty() || compat::is_image_in_use(&node.error);
    if let [image] = &references[..]
        && nodes.is_empty()
        && removed.nodes.iter().any(is_in_use)
        && removed.nodes.iter().all(|node| node.images.is_empty())
    {
        let pods = connection.client.list::<Pod>(&Query::all()).await.map(|list| list.items).unwrap_or_default();
        let users = Vec::from_iter(pods.iter().filter(|pod| uses(pod, image)));
        if let Some(first) = users.first() {
            let others = if users.len() > 1 { format!(" and {} more", users.len() - 1) } else { String::new() };
            let message = format!("image {image:?} is in use by pod {}{others}", first.key());
            return Err(CliError::failed(message, "delete the workload first, or give it another image"));
        }
    }

    print_removed(&removed, "")
}

fn uses(pod: &Pod, reference: &str) -> bool {
    let mut parts = images::of_spec(pod.spec()).flat_map(|(image, _)| image.split('@'));
    !pod.is_terminal() && parts.any(|part| images::key(part) == images::key(reference))
}

/// The hex digits of an abbreviated digest, as shown in tables.
fn short_digits(reference: &str) -> Option<&str> {
    let digits = reference.strip_prefix("sha256:").unwrap_or(reference);
    ((12..64).contains(&digits.len()) && digits.bytes().all(|digit| digit.is_ascii_hexdigit())).then_some(digits)
}

/// Expands abbreviated digests. An image name takes precedence over a digest with that prefix.
async fn with_whole_digests(
    connection: &Connection,
    references: &[String],
    nodes: &[String],
) -> Result<Vec<String>, CliError> {
    if references.iter().all(|reference| short_digits(reference).is_none()) {
        return Ok(references.to_vec());
    }

    let listed = connection.client.list_images(nodes.to_vec()).await?;
    let kept = loaded_images::visible(&connection.client).await;
    let unpacked = || listed.nodes.iter().flat_map(|node| &node.images);
    let ids = kept.iter().flat_map(|image| &image.status.versions).map(|version| version.id.as_str());
    let digests = BTreeSet::from_iter(unpacked().map(|image| image.digest.as_str()).chain(ids));
    let names = unpacked().flat_map(|image| &image.names).chain(kept.iter().map(|image| &image.spec.image));
    let names = BTreeSet::from_iter(names.map(|name| images::key(name)));
    let whole = |reference: &String| {
        if names.contains(&images::key(reference)) { Ok(reference.clone()) } else { complete(reference, &digests) }
    };
    references.iter().map(whole).collect()
}

fn complete(reference: &str, digests: &BTreeSet<&str>) -> Result<String, CliError> {
    let Some(start) = short_digits(reference).map(|digits| format!("sha256:{digits}")) else {
        return Ok(reference.to_owned());
    };
    let found: Vec<&str> = digests.iter().copied().filter(|digest| digest.starts_with(&start)).collect();
    if found.len() > 1 {
        let hint = format!("want one of: {}", found.join(", "));
        return Err(CliError::failed(format!("several digests begin with {reference}"), hint));
    }
    Ok(found.first().copied().unwrap_or(reference).to_owned())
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
    fn a_short_digest_stands_for_the_only_one_that_begins_with_it() {
        let digests = BTreeSet::from(["sha256:aaaaaaaaaaaa1", "sha256:bbbbbbbbbbbb1", "sha256:bbbbbbbbbbbb2"]);
        for (reference, want) in [
            ("aaaaaaaaaaaa", Some("sha256:aaaaaaaaaaaa1")),
            ("sha256:aaaaaaaaaaaa", Some("sha256:aaaaaaaaaaaa1")),
            ("aaa", Some("aaa")),
            ("bbbbbbbbbbbb", None),
        ] {
            assert_eq!(complete(reference, &digests).ok().as_deref(), want, "{reference}");
        }
    }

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
