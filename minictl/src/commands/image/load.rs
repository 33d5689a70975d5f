//! `image load`: sends an image archive to nodes.

use std::io::{self, IsTerminal, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use clap::Args;
use futures_util::Stream;
use minipod_client::Client;
use minipod_proto::v1::{ImageLoadStart, ImageLoadSummary};
use tokio::io::AsyncReadExt;

use super::table::ImageTable;
use crate::connection::Connection;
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
    let loaded = load(&connection.client, file, start, io::stderr().is_terminal()).await?;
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

/// Loads an archive into nodes. If `progress` is true, shows the progress on standard error.
pub async fn load(
    client: &Client,
    file: &Path,
    start: ImageLoadStart,
    progress: bool,
) -> Result<ImageLoadSummary, CliError> {
    let sent = Arc::new(AtomicU64::new(0));
    if file == Path::new("-") {
        let stdin = Path::new("/dev/stdin");
        let opened = tokio::fs::File::open(stdin).await.map_err(CliError::file("read", stdin))?;
        let data = messages(opened, sent, 0, progress);
        return Ok(client.load_image(start, data).await?);
    }
    let opened = tokio::fs::File::open(file).await.map_err(CliError::file("read", file))?;
    let meta = opened.metadata().await.map_err(CliError::file("read", file))?;
    if !meta.is_file() {
        let message = format!("{} is not a file", file.display());
        return Err(CliError::usage(message, "an image archive is one tar file: an OCI layout or a root file system"));
    }
    let data = messages(opened, sent, meta.len(), progress);
    Ok(client.load_image(start, data).await?)
}

/// The archive as a stream of messages. `total` is its length in bytes, or 0 if that is unknown. If `progress` is true,
/// the stream prints how much was sent.
fn messages<R>(
    input: R,
    sent: Arc<AtomicU64>,
    total: u64,
    progress: bool,
) -> impl Stream<Item = io::Result<Bytes>> + Send + 'static
where
    R: tokio::io::AsyncRead + Unpin + Send + 'static,
{
    futures_util::stream::unfold(Some(input), move |input| {
        let sent = Arc::clone(&sent);
        async move {
            let mut input = input?;
            let mut message = Vec::with_capacity(MESSAGE_BYTES);
            let read = (&mut input).take(MESSAGE_BYTES as u64).read_to_end(&mut message).await;
            match read {
                Err(error) => Some((Err(error), None)),
                Ok(0) => {
                    if progress {
                        let _ = write!(io::stderr(), "\r{:40}\r", "");
                    }
                    None
                }
                Ok(length) => {
                    let so_far = sent.fetch_add(length as u64, Ordering::Relaxed) + length as u64;
                    if progress {
                        let share =
                            (so_far * 100).checked_div(total).map_or(String::new(), |share| format!(" ({share}%)"));
                        // An error while printing progress does not matter.
                        let _ =
                            write!(io::stderr(), "\r{} sent{share}", size(so_far)).and_then(|()| io::stderr().flush());
                    }
                    Some((Ok(Bytes::from(message)), Some(input)))
                }
            }
        }
    })
}
