//! `image save`: writes images to a file.

use std::io::{self, IsTerminal};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};

use clap::Args;
use minipod_client::ImageArchive;
use tokio::fs::File;
use tokio::io::AsyncWriteExt;

use super::references::{with_pinned_digests, with_whole_digests};
use crate::connection::Connection;
use crate::error::CliError;
use crate::{files, output_file};

#[derive(Debug, Args)]
pub struct SaveArgs {
    /// Image names or digests. The archive keeps the names that you specify, or all names of an image given by digest.
    #[arg(required = true)]
    pub images: Vec<String>,
    /// Output file, or - for stdout.
    #[arg(short, long, value_name = "FILE")]
    pub output: PathBuf,
    /// Node to export from. Can be repeated [default: any ready node that has all the images].
    #[arg(long = "node", value_name = "NAME")]
    pub nodes: Vec<String>,
}

/// Writes an archive with the images. A file gets its final name only when the archive is complete.
pub async fn run(connection: &Connection, options: &SaveArgs) -> Result<(), CliError> {
    let SaveArgs { images, output, nodes } = options;
    let to_stdout = output == Path::new("-");
    if to_stdout && io::stdout().is_terminal() {
        return Err(CliError::usage("an archive is not for a terminal", "name a file with --output, or send it on"));
    }
    let archive = request(connection, images, nodes).await?;
    if to_stdout {
        let path = Path::new("/dev/stdout");
        let stdout = io::stdout().as_fd().try_clone_to_owned().map_err(CliError::file("write", path))?;
        return receive(archive, File::from_std(stdout.into()), path).await;
    }

    if output_file::is_special(output) {
        let stream = File::create(output).await.map_err(CliError::file("write", output))?;
        return receive(archive, stream, output).await;
    }

    let dir = output.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
    let name = output.file_name().unwrap_or_default().to_string_lossy();
    let part = dir.join(format!(".{name}.{}.part", std::process::id()));
    let file = File::create(&part).await.map_err(CliError::file("create", &part))?;
    let received = receive(archive, file, &part).await;
    let received = received.and_then(|()| publish(&part, output));
    if received.is_err() {
        // A failure to remove the partial file is ignored, because the command reports the error in `received`.
        let _ = tokio::fs::remove_file(&part).await;
    }
    received
}

/// The content must be on the disk before the name is, or a power loss leaves an empty archive.
fn publish(part: &Path, output: &Path) -> Result<(), CliError> {
    files::sync_tree(part)?;
    std::fs::rename(part, output).map_err(CliError::file("write", output))?;
    Ok(files::sync_name(output)?)
}

async fn request(connection: &Connection, images: &[String], nodes: &[String]) -> Result<ImageArchive, CliError> {
    let references = with_whole_digests(connection, images, nodes).await?;
    let error = match connection.client.save_images(nodes.to_vec(), references.clone()).await {
        Err(error) if error.is_not_found() => error,
        result => return Ok(result?),
    };

    let pinned = with_pinned_digests(connection, &references, nodes).await?;
    if pinned == references {
        return Err(error.into());
    }
    Ok(connection.client.save_images(nodes.to_vec(), pinned).await?)
}

/// Writes a whole archive to `out`. `path` is only used in error messages.
async fn receive(mut archive: ImageArchive, mut out: File, path: &Path) -> Result<(), CliError> {
    while let Some(data) = archive.next().await? {
        out.write_all(&data).await.map_err(CliError::file("write", path))?;
    }
    out.flush().await.map_err(CliError::file("write", path))
}
