//! `cp`: copies files into a container, or out of it. The image does not need to contain tar or any other binary.

use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use minipod_client::{Client, ClientError};
use minipod_proto::Kind;
use minipod_proto::v1::copy_frame::Frame;
use minipod_proto::v1::{CopyLeft, CopyStart};
use minipod_transfer::{PathRoot, TransferError, UnpackPolicy, Unpacker, copy_name, pack};
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::connection::Connection;
use crate::console::print_stderr;
use crate::containers::{self, ContainerArgs};
use crate::error::CliError;
use crate::view::text;
use crate::waking::WakeOptions;
use crate::{pod_choice, waiting};

/// Number of frames (chunks of the copy) in the queue between the connection and the thread that writes files. With a
/// queue the thread can write one frame while the next arrives.
const FRAMES: usize = 4;

/// Delay before an interrupted copy is retried.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The arguments of `minictl cp`.
#[derive(Debug, Args)]
pub struct CopyArgs {
    /// Source: a local path, [NAMESPACE/]POD:PATH, or KIND/NAME:PATH to pick a pod of a workload or Service. A relative
    /// PATH starts at the container's working directory. Write a local name that contains a colon as ./FILE.
    #[arg(value_name = "FROM", value_parser = CopyLocation::parse)]
    pub from: CopyLocation,
    /// Destination. If it is an existing directory, the source is copied into it. If FROM ends in /. only the
    /// directory's contents are copied.
    #[arg(value_name = "TO", value_parser = CopyLocation::parse)]
    pub to: CopyLocation,
    /// Container name [default: the pod's default container, or else the first].
    #[arg(short, long, value_name = "NAME", default_value = "", hide_default_value = true)]
    pub container: String,
    /// Number of retries after a lost connection; -1 retries forever.
    #[arg(long, value_name = "NUMBER", default_value_t = 0, allow_hyphen_values = true)]
    pub(crate) retries: i64,
    /// Don't preserve ownership and permissions. The copies are owned and writable only by you, or by the container's
    /// user.
    #[arg(long)]
    pub(crate) no_preserve: bool,
    /// Upload the initial contents of a volume to a pod in AwaitingUpload. FROM is a local directory, and TO is
    /// [NAMESPACE/]POD:VOLUME. A volume that is already populated is left unchanged.
    #[arg(long, conflicts_with_all = ["container", "no_preserve"])]
    pub volume: bool,
}

/// The source or the destination of a copy.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum CopyLocation {
    /// A path on this machine.
    Local(PathBuf),
    /// A path in a container.
    Remote {
        /// Empty means the command's namespace.
        namespace: String,
        /// The pod's name, or `pod/NAME`.
        pod: String,
        /// A relative path begins at the container's working directory.
        path: String,
    },
}

impl CopyLocation {
    /// Parses `[NAMESPACE/]POD:PATH` or a local path. A local path with a colon must begin with `.` or `/`.
    ///
    /// # Errors
    /// If the string is neither. The error says what is wrong.
    pub fn parse(words: &str) -> Result<Self, String> {
        let remote = words.split_once(':').filter(|_| !words.starts_with(['.', '/']));
        let Some((pod, path)) = remote else {
            return if words.is_empty() { Err("the path is empty".to_owned()) } else { Ok(Self::Local(words.into())) };
        };

        let (namespace, pod) = pod.split_once('/').unwrap_or(("", pod));
        if pod.is_empty() || pod.contains('/') {
            return Err(format!("{words:?} is no [NAMESPACE/]POD:PATH; a file here with a colon is written ./FILE"));
        }
        if path.is_empty() {
            return Err(format!("{words:?} has no path: write {pod}:PATH"));
        }

        Ok(Self::Remote { namespace: namespace.to_owned(), pod: pod.to_owned(), path: path.to_owned() })
    }
}

/// Copies in either direction. Starts over after a broken connection, as many times as `--retries` allows.
pub async fn run(connection: &Connection, options: &CopyArgs) -> Result<(), CliError> {
    let mut left = options.retries;
    loop {
        let error = match copy_once(connection, options).await {
            Err(error) if left != 0 && is_temporary(&error) => error,
            done => return done,
        };
        left = left.saturating_sub(1).max(-1);
        print_stderr!("{}; copying again", text::line(&error.message_with_causes()));
        sleep(RETRY_DELAY).await;
    }
}

fn is_temporary(error: &CliError) -> bool {
    match error {
        CliError::Client(error) => waiting::is_temporary(error),
        CliError::Transfer(error) => matches!(error, TransferError::Disconnected),
        _ => false,
    }
}

async fn copy_once(connection: &Connection, options: &CopyArgs) -> Result<(), CliError> {
    match (&options.from, &options.to) {
        (CopyLocation::Local(from), CopyLocation::Remote { namespace, pod, path }) if options.volume => {
            let namespace = if namespace.is_empty() { &connection.namespace } else { namespace };
            if !upload_to_volume(&connection.client, namespace, pod, path, from).await? {
                print_stderr!("nothing was copied: volume {} has its first content already", text::line(path));
            }
            Ok(())
        }
        _ if options.volume => {
            Err(CliError::usage("--volume copies from here into a pod", "minictl cp --volume DIRECTORY POD:VOLUME"))
        }
        (CopyLocation::Local(from), CopyLocation::Remote { namespace, pod, path }) => {
            let mut start = start(connection, (namespace, pod, path), &options.container).await?;
            (start.upload, start.name) = (true, copy_name(from.as_os_str().as_bytes()).to_vec().into());
            start.fresh = options.no_preserve;
            upload(&connection.client, from.clone(), start).await.map(drop)
        }
        (CopyLocation::Remote { namespace, pod, path }, CopyLocation::Local(to)) => {
            let start = start(connection, (namespace, pod, path), &options.container).await?;
            let own = UnpackPolicy::out_of_container();
            let policy = if options.no_preserve {
                UnpackPolicy { outside_links: own.outside_links, ..UnpackPolicy::new_files() }
            } else {
                own
            };
            download(connection, start, to.clone(), policy).await?;
            Ok(crate::files::sync_tree(to)?)
        }
        _ => Err(CliError::usage(
            "one side of a copy is a container's, and the other is here",
            "minictl cp POD:PATH FILE, or minictl cp FILE POD:PATH; a file here whose name has a colon is written ./FILE",
        )),
    }
}

async fn start(
    connection: &Connection,
    (namespace, pod, path): (&str, &str, &str),
    container: &str,
) -> Result<CopyStart, CliError> {
    let wake_options = WakeOptions { command: "cp", timeout: None, is_quiet: false };
    let (namespace, pod) = if names_workload(connection, namespace, pod).await {
        (connection.namespace.as_str(), wake_options.pod_name(connection, &format!("{namespace}/{pod}")).await?)
    } else {
        let namespace = if namespace.is_empty() { connection.namespace.as_str() } else { namespace };
        wake_options.wake_pod(connection, namespace, pod).await?;
        (namespace, pod.to_owned())
    };

    let choice = ContainerArgs { container: container.to_owned(), ..ContainerArgs::default() };
    let container = containers::choose(connection, (namespace, &pod), &choice).await?;
    Ok(CopyStart {
        namespace: namespace.to_owned(),
        pod,
        container,
        path: path.as_bytes().to_vec().into(),
        ..CopyStart::default()
    })
}

/// Whether `FIRST/NAME` means `KIND/NAME`. A namespace may be called `deploy`, and then its pod takes precedence.
async fn names_workload(connection: &Connection, first: &str, name: &str) -> bool {
    let Some(kind) = Kind::parse(first).filter(|kind| pod_choice::KINDS.contains(kind)) else { return false };
    let as_pod = connection.client.get_object(Kind::Pod, first, name).await;
    matches!(as_pod, Err(ClientError::NotFound { .. } | ClientError::Denied { .. } | ClientError::Invalid { .. }))
        && connection.client.get_object(kind, &connection.namespace, name).await.is_ok()
}

/// Atomically uploads a directory's contents to a pod that is waiting for this volume's initial contents. Returns
/// `false` and changes nothing if the volume is already populated.
pub async fn upload_to_volume(
    client: &Client,
    namespace: &str,
    pod: &str,
    volume: &str,
    dir: &Path,
) -> Result<bool, CliError> {
    let namespace = namespace.to_owned();
    let pod = pod.to_owned();
    let volume = volume.to_owned();
    upload(client, dir.join("."), CopyStart { namespace, pod, volume, upload: true, ..CopyStart::default() }).await
}

/// Returns whether the other side has accepted the files.
async fn upload(client: &Client, from: PathBuf, start: CopyStart) -> Result<bool, CliError> {
    // A volume is populated only once, so a partial upload must be prevented.
    let must_be_whole = !start.volume.is_empty();
    let mut is_whole = true;
    let mut copy = client.copy(start).await?;
    let Some(sender) = copy.take_sender() else { return Ok(true) };
    let (left_sender, mut left) = mpsc::unbounded_channel();
    let reading = tokio::task::spawn_blocking(move || {
        pack(&PathRoot::Process, from.as_os_str().as_bytes(), &mut |frame| match frame {
            // `pack` reports a file that it skipped. The report goes to the user, not to the container.
            Frame::Left(entry) => {
                is_whole = false;
                left_sender.send(entry).is_ok()
            }
            Frame::Complete(_) if must_be_whole && !is_whole => false,
            frame => sender.blocking_send(frame),
        })
    });

    let mut left_out = SkippedEntries::default();
    // Sends the files and reads the responses at the same time, because the container's side may abort the copy early.
    let (read, done) = tokio::join!(reading, async {
        loop {
            match copy.next().await {
                Ok(Some(Frame::Done(is_taken))) => return Ok(Some(is_taken)),
                Ok(Some(Frame::Left(entry))) => left_out.report(&entry),
                Ok(Some(_)) => {}
                Ok(None) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
    });

    while let Ok(entry) = left.try_recv() {
        left_out.report(&entry);
    }

    match (read.map_err(|error| CliError::usage(error.to_string(), "try again"))?, done) {
        (_, Ok(Some(false))) if must_be_whole => Ok(false),
        (Err(TransferError::Disconnected), _) if must_be_whole && left_out.0 > 0 => {
            Err(CliError::FailedWithoutHint(format!(
                "the volume stays empty, because {} of the entries cannot be sent: remove them or make them readable",
                left_out.0
            )))
        }
        // `Disconnected` only means that the container's side accepts no more files. The error from that side says why.
        (Err(TransferError::Disconnected) | Ok(()), Err(error)) => Err(error.into()),
        (Err(error), _) => Err(error.into()),
        (Ok(()), Ok(Some(_))) => left_out.result().map(|()| true),
        (Ok(()), Ok(None)) => Err(TransferError::Disconnected.into()),
    }
}

async fn download(
    connection: &Connection,
    start: CopyStart,
    to: PathBuf,
    policy: UnpackPolicy,
) -> Result<(), CliError> {
    let name = copy_name(&start.path).to_vec();
    let mut copy = connection.client.copy(start).await?;
    let (sender, mut frames) = mpsc::channel::<Frame>(FRAMES);
    let writing = tokio::task::spawn_blocking(move || {
        let mut left_out = SkippedEntries::default();
        // Without a first frame there is nothing to copy, so no local file is created.
        let Some(first) = frames.blocking_recv() else { return Err(TransferError::Disconnected) };
        let mut unpack = Unpacker::begin(&PathRoot::Process, to.as_os_str().as_bytes(), &name, policy)?;
        let mut next = Some(first);

        while let Some(frame) = next {
            if let Some(entry) = unpack.process(frame)? {
                left_out.report(&entry);
            }
            next = if unpack.is_complete() { None } else { frames.blocking_recv() };
        }
        unpack.finish().map(|()| left_out)
    });

    // Leaving this block closes the channel, which signals to the thread that there are no more frames.
    let receive = async move {
        while let Some(frame) = copy.next().await? {
            // Sending fails if the writer thread has exited early. `writing` returns its error.
            if sender.send(frame).await.is_err() {
                break;
            }
        }
        Ok::<(), ClientError>(())
    };
    let received = receive.await;
    let written = writing.await.map_err(|error| CliError::usage(error.to_string(), "try again"))?;
    received?;
    written?.result()
}

/// Reports each file or directory that was left out of the copy, and counts them.
#[derive(Debug, Default)]
struct SkippedEntries(usize);

impl SkippedEntries {
    fn report(&mut self, entry: &CopyLeft) {
        self.0 += 1;
        let path = String::from_utf8_lossy(&entry.path).into_owned();
        print_stderr!("left out: {}: {}", text::line(&path), text::line(&entry.why));
    }

    /// The result of the command: an error if something was left out.
    fn result(&self) -> Result<(), CliError> {
        let message = format!("{} of the entries were left out", self.0);
        if self.0 == 0 { Ok(()) } else { Err(CliError::FailedWithoutHint(message)) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cp_source_and_destination_are_parsed() {
        let remote = |namespace: &str, pod: &str, path: &str| CopyLocation::Remote {
            namespace: namespace.into(),
            pod: pod.into(),
            path: path.into(),
        };
        assert_eq!(CopyLocation::parse("web:/a/b"), Ok(remote("", "web", "/a/b")));
        assert_eq!(CopyLocation::parse("web:a/b"), Ok(remote("", "web", "a/b")));
        assert_eq!(CopyLocation::parse("ns/web:/a:b"), Ok(remote("ns", "web", "/a:b")));

        for here in ["a", "/a", "./a:b", "../a:b", "/a:b", "."] {
            assert_eq!(CopyLocation::parse(here), Ok(CopyLocation::Local(here.into())), "{here}");
        }

        for (wrong, part) in
            [("", "empty"), (":/a", "no [NAMESPACE/]POD"), ("web:", "has no path"), ("a/b/c:/d", "no [NAME")]
        {
            assert!(CopyLocation::parse(wrong).is_err_and(|error| error.contains(part)), "{wrong}");
        }
    }
}
