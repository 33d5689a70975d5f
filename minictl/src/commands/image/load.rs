//! `image load`: sends an image archive to nodes.

use std::io;
use std::path::{Path, PathBuf};

use bytes::Bytes;
use clap::Args;
use futures_util::Stream;
use minipod_client::Client;
use minipod_proto::v1::{ImageLoadStart, ImageLoadSummary};
use tokio::io::AsyncReadExt;

use super::table::ImageTable;
use crate::connection::Connection;
use crate::console::ProgressLine;
use crate::error::CliError;
use crate::view::text::size;

/// Maximum number of archive bytes in one message. This is far below the servers' limit, and large enough that the
/// overhead per message does not matter.
const MESSAGE_BYTES: usize = 256 << 10;

#[derive(Debug, Args)]
pub struct LoadArgs {
    /// The archive, - for standard input.
    pub file: PathBuf,
    /// A node; may be given several times [default: every ready one].
    #[arg(long = "node", value_name = "NAME")]
    pub nodes: Vec<String>,
    /// The image's name; needed for a plain root file system.
    #[arg(long, default_value = "", hide_default_value = true)]
    pub name: String,
    /// A word of the entrypoint of a plain root file system; may be given several times.
    #[arg(long, value_name = "WORD", allow_hyphen_values = true)]
    pub entrypoint: Vec<String>,
}

/// Loads the archive, and prints the images that the nodes have got.
pub async fn run(connection: &Connection, options: &LoadArgs) -> Result<(), CliError> {
    let LoadArgs { file, nodes, name, entrypoint } = options;
    let start = ImageLoadStart { nodes: nodes.clone(), name: name.clone(), entrypoint: entrypoint.clone() };
    let loaded = load(&connection.client, file, start, true).await?;
    if loaded.nodes.is_empty() {
        return Err(CliError::usage(
            format!("{} was loaded into no node: none is ready", file.display()),
            "see: minictl get nodes",
        ));
    }
    let mut table = ImageTable::default();
    for node in &loaded.nodes {
        if node.error.is_empty() {
            node.images.iter().for_each(|image| table.add(&node.node, image));
        } else {
            table.add_error(&node.node, &node.error);
        }
    }
    table.print(loaded.nodes.len())
}

/// Loads an archive into nodes. If `progress` is true, shows the progress on a terminal.
pub async fn load(
    client: &Client,
    file: &Path,
    start: ImageLoadStart,
    progress: bool,
) -> Result<ImageLoadSummary, CliError> {
    if file == Path::new("-") {
        let stdin = Path::new("/dev/stdin");
        let opened = tokio::fs::File::open(stdin).await.map_err(CliError::file("read", stdin))?;
        return Ok(client.load_image(start, messages(opened, 0, progress)).await?);
    }
    let opened = tokio::fs::File::open(file).await.map_err(CliError::file("read", file))?;
    let meta = opened.metadata().await.map_err(CliError::file("read", file))?;
    if !meta.is_file() {
        let message = format!("{} is not a file", file.display());
        return Err(CliError::usage(message, "an image archive is one tar file: an OCI layout or a root file system"));
    }
    Ok(client.load_image(start, messages(opened, meta.len(), progress)).await?)
}

/// The archive as a stream of messages. `total` is its length in bytes, or 0 if that is unknown. If `progress` is true,
/// the stream prints how much was sent.
fn messages(file: tokio::fs::File, total: u64, progress: bool) -> impl Stream<Item = io::Result<Bytes>> + Send {
    futures_util::stream::try_unfold(
        (file, 0_u64, ProgressLine::default()),
        move |(mut file, sent, mut line)| async move {
            let mut message = Vec::with_capacity(MESSAGE_BYTES);
            if (&mut file).take(MESSAGE_BYTES as u64).read_to_end(&mut message).await? == 0 {
                line.clear();
                return io::Result::Ok(None);
            }
            let sent = sent + message.len() as u64;
            if progress {
                let share = (sent * 100).checked_div(total).map_or(String::new(), |share| format!(" ({share}%)"));
                line.show(&format!("{} sent{share}", size(sent)));
            }
            Ok(Some((Bytes::from(message), (file, sent, line))))
        },
    )
}
