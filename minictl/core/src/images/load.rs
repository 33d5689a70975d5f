//! `minictl image load`: uploads an image archive to the cluster, which replicates it on several nodes (`keepers` in
//! the API), or only to specific nodes.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use futures_util::{Stream, StreamExt as _, TryStreamExt as _};
use minipod_client::Client;
use minipod_cluster_images::BLOB_FRAME_BYTES;
use minipod_proto::v1::image_load_summary::PerNode;
use minipod_proto::v1::{ClusterImageLoadStart, ClusterImageLoadSummary, ImageLoadStart, ImageLoadSummary};
use minipod_proto::{duration, images};
use tokio::io::AsyncReadExt;

use super::archive::{ARCHIVE_HINT, ArchiveSource, ListedArchive};
use super::table::ImageTable;
use crate::connection::Connection;
use crate::console::{ProgressLine, print_note, print_stderr, print_warning};
use crate::error::CliError;
use crate::images::loaded;
use crate::view::text::{self, size};

/// The arguments of `minictl image load`.
#[derive(Debug, Args)]
pub struct LoadArgs {
    /// Image archive, or - for stdin.
    pub file: PathBuf,
    /// Load only into this node, without distributing the image. Can be repeated [default: the whole cluster].
    #[arg(long = "node", value_name = "NAME")]
    pub nodes: Vec<String>,
    /// Image name. Required for a bare root filesystem.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub name: String,
    /// Entrypoint for a bare root filesystem. Repeat for each argument.
    #[arg(long, value_name = "ARG", allow_hyphen_values = true)]
    pub entrypoint: Vec<String>,
    /// Fail unless all images have this name, apart from their tags. The load then needs only the permission for this
    /// repository. Can be repeated.
    #[arg(long = "repository", value_name = "NAME", conflicts_with = "nodes")]
    pub repositories: Vec<String>,
    /// Remove the loaded tags once nothing has used them for this long, such as 72h [default: never].
    #[arg(long, value_name = "DURATION", value_parser = expiry_seconds, conflicts_with = "nodes")]
    pub(crate) expire_after: Option<u32>,
}

fn expiry_seconds(text: &str) -> Result<u32, String> {
    match u32::try_from(duration::parse(text)?.as_secs()) {
        Ok(seconds @ 600..) => Ok(seconds),
        Ok(_) => Err("want at least 10m".to_owned()),
        Err(_) => Err("want a shorter duration, such as 72h".to_owned()),
    }
}

/// The result of [`load_on_demand`].
pub struct LoadedImages {
    /// Each name in the archive, with its image's id.
    pub images: Vec<LoadedImage>,
    /// How much of the archive the cluster lacked.
    pub sent_bytes: u64,
}

/// One image name in an archive, for one architecture.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LoadedImage {
    /// The full name, including registry and tag.
    pub name: String,
    /// `NAME@ID` pins the image in a pod.
    pub id: String,
}

struct ClusterLoad {
    /// Has no images if the cluster cannot store any.
    summary: ClusterImageLoadSummary,
    sent_bytes: u64,
    /// How much of the archive the cluster already had.
    had_bytes: u64,
}

/// Loads the archive, and prints the images that the nodes received.
pub(crate) async fn run(connection: &Connection, options: &LoadArgs) -> Result<(), CliError> {
    let LoadArgs { file, nodes, name, entrypoint, repositories, expire_after } = options;
    let name = name.clone();
    let entrypoint = entrypoint.clone();
    let results = if nodes.is_empty() {
        let start = ClusterImageLoadStart {
            name,
            entrypoint,
            repositories: repositories.iter().map(|name| images::repository(name)).collect(),
            expire_after_seconds: expire_after.unwrap_or(0),
            ..Default::default()
        };
        let loaded = load_for_cluster(&connection.client, ArchiveSource::Path(file.clone()), start).await;
        let loaded = loaded.map_err(|error| match advice(&error.message_with_causes()) {
            Some(hint) => CliError::failed(error.message_with_causes(), hint),
            None => error,
        })?;
        if !loaded.summary.images.is_empty() {
            print_stderr!("sent {}; the cluster had {} already", size(loaded.sent_bytes), size(loaded.had_bytes));
        }
        for image in &loaded.summary.images {
            print_stderr!("{}", text::line(&format!("{} is kept by {}", image.name, image.keepers.join(", "))));
        }
        print_effects(&loaded.summary);
        loaded.summary.nodes
    } else {
        let start = ImageLoadStart { nodes: nodes.clone(), name, entrypoint };
        let results = load(&connection.client, file, start, true).await?.nodes;
        let tags =
            results.iter().flat_map(|node| &node.images).flat_map(|image| &image.names).map(String::as_str).collect();
        for (tag, users) in loaded::used_tags(&connection.client, tags).await {
            print_note!("{tag} is the image of {users}");
        }
        results
    };
    if results.is_empty() {
        return Err(no_node_is_ready(&file.display().to_string()));
    }

    let mut table = ImageTable::default();
    for node in &results {
        if node.error.is_empty() {
            node.images.iter().for_each(|image| table.add(&node.node, image));
        } else {
            let hint = advice(&node.error).map(|hint| format!("; {hint}")).unwrap_or_default();
            table.add_error(&node.node, &format!("{}{hint}", node.error));
        }
    }

    table.print(results.len())
}

/// Says whose image a load has changed, and what else the table of nodes does not show.
fn print_effects(summary: &ClusterImageLoadSummary) {
    let mut reported = BTreeSet::new();
    for image in &summary.images {
        if let Some(users) = &image.users
            && !users.is_empty()
            && reported.insert(&image.name)
        {
            print_note!("{} has changed for {users}; running containers keep their version", image.name);
        }
    }

    if !summary.images.is_empty() && summary.nodes.iter().any(|node| !node.error.is_empty()) {
        print_note!("the cluster has recorded the load; the nodes that failed try again when a pod needs the image");
    }
}

/// A hint for a node's error, if the archive caused it.
fn advice(error: &str) -> Option<&'static str> {
    let known = [
        ("but the content is", "the archive is damaged, not the node: save the image again"),
        ("names no image", "add --name NAME:TAG, or save the image by its name"),
    ];
    known.into_iter().find(|(words, _)| error.contains(words)).map(|(_, hint)| hint)
}

/// Loads an archive into the cluster. Nodes unpack its images when a pod needs them. Fails if any node fails.
pub async fn load_on_demand(client: &Client, source: ArchiveSource) -> Result<LoadedImages, CliError> {
    let start = ClusterImageLoadStart { on_demand: true, ..Default::default() };
    let ClusterLoad { summary, sent_bytes, .. } = load_for_cluster(client, source, start).await?;
    if let Some(PerNode { node, error, .. }) = summary.nodes.iter().find(|node| !node.error.is_empty()) {
        return Err(CliError::FailedWithoutHint(format!("load the image into node {node}: {error}")));
    }

    let mut images =
        Vec::from_iter(summary.images.into_iter().map(|kept| LoadedImage { name: kept.name, id: kept.id }));
    if images.is_empty() {
        for image in summary.nodes.into_iter().flat_map(|node| node.images) {
            images.extend(image.names.into_iter().map(|name| LoadedImage { name, id: image.digest.clone() }));
        }
        images.sort();
        images.dedup();
    }

    if images.is_empty() { Err(no_node_is_ready("the image")) } else { Ok(LoadedImages { images, sent_bytes }) }
}

fn no_node_is_ready(what: &str) -> CliError {
    CliError::usage(format!("{what} was loaded into no node: none is ready"), "see: minictl get nodes")
}

/// Sends the blobs that the cluster lacks.
async fn load_for_cluster(
    client: &Client,
    source: ArchiveSource,
    start: ClusterImageLoadStart,
) -> Result<ClusterLoad, CliError> {
    let listing = tokio::task::spawn_blocking(|| ListedArchive::read(source)).await;
    let archive = listing.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))?;
    let load = client.begin_image_load(ClusterImageLoadStart { files: archive.files.clone(), ..start }).await?;
    let (blobs, sent_bytes) = archive.blobs(&load.wanted)?;
    let had_bytes = archive.bytes().saturating_sub(sent_bytes);
    let summary = load.finish(with_progress(blobs, sent_bytes).boxed()).await?;
    for warning in &summary.warnings {
        print_warning!("{warning}");
    }

    Ok(ClusterLoad { summary, sent_bytes, had_bytes })
}

/// Loads an archive directly into nodes, without storing cluster replicas. If `progress` is true, shows the progress on
/// a terminal.
pub async fn load(
    client: &Client,
    file: &Path,
    start: ImageLoadStart,
    progress: bool,
) -> Result<ImageLoadSummary, CliError> {
    let is_stdin = file == Path::new("-");
    let path = if is_stdin { Path::new("/dev/stdin") } else { file };
    let opened = tokio::fs::File::open(path).await.map_err(CliError::file("read", path))?;
    let meta = opened.metadata().await.map_err(CliError::file("read", path))?;
    if !is_stdin && !meta.is_file() {
        return Err(CliError::usage(format!("{} is not a file", file.display()), ARCHIVE_HINT));
    }

    let chunks = messages(opened);
    let chunks = if progress { with_progress(chunks, meta.len()).boxed() } else { chunks.boxed() };
    Ok(client.load_image(start, chunks).await?)
}

fn messages(file: tokio::fs::File) -> impl Stream<Item = io::Result<Bytes>> + Send {
    futures_util::stream::try_unfold(file, |mut file| async move {
        let mut message = Vec::with_capacity(BLOB_FRAME_BYTES);
        let count = (&mut file).take(BLOB_FRAME_BYTES as u64).read_to_end(&mut message).await?;
        io::Result::Ok((count > 0).then_some((Bytes::from(message), file)))
    })
}

/// Shows on a terminal how much was sent. `total_bytes` is 0 if the size is unknown.
fn with_progress(
    chunks: impl Stream<Item = io::Result<Bytes>> + Send + 'static,
    total_bytes: u64,
) -> impl Stream<Item = io::Result<Bytes>> + Send {
    let state = (chunks.boxed(), 0_u64, ProgressLine::default());
    futures_util::stream::try_unfold(state, move |(mut chunks, sent, mut line)| async move {
        let Some(chunk) = chunks.try_next().await? else {
            line.clear();
            return io::Result::Ok(None);
        };
        let sent = sent + chunk.len() as u64;
        let share = (sent * 100).checked_div(total_bytes).map_or(String::new(), |share| format!(" ({share}%)"));
        line.show(&format!("{} sent{share}", size(sent)));
        Ok(Some((chunk, (chunks, sent, line))))
    })
}
