//! `minictl backup fetch`: extracts the datastore snapshot and the cluster's keys from a cluster backup, without an API
//! server.

use std::fs::{self, File};
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use minictl_core::console::{print_escaped, print_note, print_stderr, print_warning};
use minictl_core::error::CliError;
use minictl_core::output_file;
use minipod_backup::{CLUSTER_REPOSITORY, Manifest, Repository, SharedStorage};
use minipod_identity::rbac::shell_quote;
use minipod_proto::data_kinds::{KEYS_FILE, S3Spec, STORE_FILE};
use minipod_proto::v1::Time;

use super::location::{self, DEFAULT_REGION};
use super::namespace_backups::NamespaceBackups;
use super::repository::LATEST;

const CREATE: &str = "minictl backup create --cluster";

/// The arguments of `minictl backup fetch`.
#[derive(Debug, Args)]
pub struct FetchArgs {
    /// Output file for the datastore snapshot. The keys are written to FILE.keys.
    file: PathBuf,
    /// Name of the backup, or latest for the newest complete one.
    #[arg(long, value_name = "NAME", default_value = LATEST)]
    backup: String,
    #[command(flatten)]
    source: BackupSourceArgs,
}

/// Flags for reading a backup destination directly, without an API server.
#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("place").required(true)))]
pub struct BackupSourceArgs {
    /// Local path of the destination's directory, or of a copy.
    #[arg(long, group = "place", value_name = "PATH")]
    pub directory: Option<PathBuf>,
    /// S3 bucket of the destination, as https://HOST/BUCKET or https://HOST/BUCKET/PREFIX. Credentials are read from
    /// AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, and a private CA file from AWS_CA_BUNDLE.
    #[arg(long, group = "place", value_name = "URL", value_parser = location::bucket)]
    s3: Option<S3Spec>,
    /// Region of the bucket.
    #[arg(long, conflicts_with = "directory", default_value = DEFAULT_REGION)]
    region: String,
    /// Use virtual-hosted-style requests (BUCKET.HOST) instead of path-style.
    #[arg(long, conflicts_with = "directory")]
    host_style: bool,
    /// File with the password from `minictl backup password --cluster`.
    #[arg(long, value_name = "FILE")]
    pub password_file: PathBuf,
}

/// Selects the backup to take the datastore snapshot from.
#[derive(Debug, PartialEq, Eq)]
pub enum BackupSelector {
    /// The backup with this name.
    Named(String),
    /// The newest backup that lacks nothing.
    NewestComplete,
    /// The newest readable backup, even if it is incomplete.
    Newest,
}

impl BackupSelector {
    /// Parses a backup name. The keyword "latest" resolves to the `latest` argument.
    pub fn of(word: &str, latest: BackupSelector) -> BackupSelector {
        if word == LATEST { latest } else { BackupSelector::Named(word.to_owned()) }
    }

    /// The backups in the order in which minictl tries them.
    fn candidates<'a>(&self, all: &'a [Manifest]) -> Vec<&'a Manifest> {
        let mut found = Vec::from_iter(all.iter().rev());
        match self {
            BackupSelector::Named(name) => found.retain(|backup| backup.name == *name),
            BackupSelector::NewestComplete => found.sort_by_key(|backup| !is_complete(backup)),
            BackupSelector::Newest => {}
        }
        found
    }
}

fn is_complete(backup: &Manifest) -> bool {
    !backup.is_partial && backup.missing.is_empty() && backup.damage.is_none()
}

pub(crate) async fn run(options: &FetchArgs) -> Result<(), CliError> {
    output_file::refuse_special(&options.file)?;

    if let Some(found) = options.source.only_namespace_backups().await {
        return Err(found.to_error(&options.source.destination_options()));
    }

    let choice = BackupSelector::of(&options.backup, BackupSelector::NewestComplete);
    let backup = options.source.fetch(choice, &options.file).await?;
    let file = options.file.display();
    let time = Time::from_unix_ms(backup.time_ms);
    print_escaped(&format!("backup {} of {time} fetched: {file} and {file}.keys\n", backup.name))?;
    for sentence in &backup.left_out {
        print_warning!("{sentence}");
    }
    print_stderr!("the keys make their reader an administrator. To begin the cluster: minictl init --restore {file}");
    Ok(())
}

impl BackupSourceArgs {
    /// The bucket of `--s3`, with its region and request style.
    pub fn bucket(&self) -> Option<S3Spec> {
        self.s3.clone().map(|bucket| S3Spec { region: self.region.clone(), host_style: self.host_style, ..bucket })
    }

    /// `Some` if the password decrypts only namespace backups. All errors are left to [`BackupSourceArgs::fetch`].
    pub async fn only_namespace_backups(&self) -> Option<NamespaceBackups> {
        let source = self.clone();
        let found = tokio::task::spawn_blocking(move || source.namespace_backups()).await;
        found.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    fn namespace_backups(&self) -> Option<NamespaceBackups> {
        let password = location::read_password(&self.password_file).ok()?;
        NamespaceBackups::find(&minipod_backup::read_only(self.storage().ok()?), &password)
    }

    /// The `backup destination` flags for the same location and password file.
    pub fn destination_options(&self) -> String {
        let location = if let Some(bucket) = self.bucket() {
            let url = format!("{}/{}/{}", bucket.endpoint, bucket.bucket, bucket.prefix);
            let style = if bucket.host_style { " --host-style" } else { "" };
            format!("--s3 {} --region {}{style}", shell_quote(&url), shell_quote(&bucket.region))
        } else {
            let path = self.directory.clone().unwrap_or_default();
            let absolute = path.canonicalize().unwrap_or(path);
            format!("--directory NODE:{}", shell_quote(&absolute.to_string_lossy()))
        };
        format!("{location} --password-file {}", shell_quote(&self.password_file.to_string_lossy()))
    }

    /// Writes the datastore snapshot to `file`, and the keys beside it. Returns the backup that they came from.
    pub async fn fetch(&self, choice: BackupSelector, file: &Path) -> Result<Manifest, CliError> {
        let source = self.clone();
        let file = file.to_owned();
        // Repository calls block, and S3 requests need the async runtime to keep running meanwhile.
        let fetched = tokio::task::spawn_blocking(move || fetch_first(&source.open()?, &choice, &file)).await;
        fetched.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
    }

    fn open(&self) -> Result<Repository, CliError> {
        let password = location::read_password(&self.password_file)?;
        let storage = minipod_backup::subdirectory(minipod_backup::read_only(self.storage()?), CLUSTER_REPOSITORY);
        let hint = format!("want the destination's top directory, in which `{CREATE}` makes the directory cluster");
        Repository::open(storage, &password)?
            .ok_or_else(|| CliError::failed("this place has no backups of a cluster", hint))
    }

    fn storage(&self) -> Result<SharedStorage, CliError> {
        if let Some(bucket) = self.bucket() {
            return location::open_bucket(&bucket);
        }
        let path = self.directory.clone().unwrap_or_default();
        fs::read_dir(&path).map_err(CliError::file("read", &path))?;
        Ok(minipod_backup::directory(&path))
    }
}

/// Fetches the first candidate that can be read.
fn fetch_first(repository: &Repository, choice: &BackupSelector, file: &Path) -> Result<Manifest, CliError> {
    let all = repository.backups()?;
    let mut candidates = choice.candidates(&all).into_iter().peekable();
    while let Some(backup) = candidates.next() {
        match fetch_files(repository, &backup.name, file) {
            Ok(()) => {
                if *choice == BackupSelector::NewestComplete {
                    warn_of_incomplete(&all, backup);
                }
                return Ok(backup.clone());
            }
            Err(error) if candidates.peek().is_none() || matches!(error, CliError::File(_)) => return Err(error),
            Err(error) => {
                print_warning!("backup {} cannot be read, so another one is taken: {error}", backup.name);
            }
        }
    }

    let name = if let BackupSelector::Named(name) = choice { name.as_str() } else { LATEST };
    let newest_first: Vec<&str> = all.iter().rev().map(|backup| backup.name.as_str()).collect();
    Err(CliError::unknown("backup", name, &newest_first, CREATE))
}

fn warn_of_incomplete(all: &[Manifest], taken: &Manifest) {
    let newer = all.iter().rev().take_while(|backup| backup.name != taken.name).filter(|backup| !is_complete(backup));
    let names = Vec::from_iter(newer.map(|backup| backup.name.as_str())).join(", ");
    if !is_complete(taken) {
        print_warning!("no complete backup can be read, so this one is not complete");
    } else if !names.is_empty() {
        print_note!("newer backups are not complete; --backup takes their datastore: {names}");
    }
}

/// Writes both files. Existing files are replaced only when both new ones are complete.
fn fetch_files(repository: &Repository, backup: &str, file: &Path) -> Result<(), CliError> {
    let keys = file.with_added_extension("keys");
    let [store_draft, keys_draft] = [file, keys.as_path()].map(|path| path.with_added_extension("part"));
    let written = download(repository, backup, STORE_FILE, &store_draft)
        .and_then(|()| download(repository, backup, KEYS_FILE, &keys_draft))
        .and_then(|()| fs::rename(&keys_draft, &keys).map_err(CliError::file("write", &keys)))
        .and_then(|()| fs::rename(&store_draft, file).map_err(CliError::file("write", file)))
        .and_then(|()| Ok(minictl_core::files::sync_name(file)?));
    if written.is_err() {
        // The temporary files may not exist.
        let _ = [store_draft, keys_draft].map(fs::remove_file);
    }

    written
}

/// Writes one file of a backup into a file that only its owner can read.
fn download(repository: &Repository, backup: &str, name: &str, path: &Path) -> Result<(), CliError> {
    // An interrupted run may have left the file behind.
    let _ = fs::remove_file(path);
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    let mut writer = BufWriter::new(file.map_err(CliError::file("create", path))?);
    repository.read_file(backup, name, &mut writer)?;
    writer.flush().and_then(|()| writer.get_ref().sync_all()).map_err(CliError::file("write", path))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn complete_backups_come_first_whatever_the_clock_said() {
        let named = |name: &str| Manifest { name: name.into(), ..Manifest::default() };
        let all = [
            Manifest { time_ms: i64::MAX, ..named("ahead") },
            Manifest { left_out: vec!["PVC a/b is no directory of a node".into()], ..named("good") },
            Manifest { is_partial: true, ..named("partial") },
            Manifest { missing: vec!["a/b".into()], ..named("missing") },
        ];

        for (choice, want) in [
            (BackupSelector::NewestComplete, "good ahead missing partial"),
            (BackupSelector::Newest, "missing partial good ahead"),
            (BackupSelector::Named("missing".into()), "missing"),
        ] {
            let names = Vec::from_iter(choice.candidates(&all).into_iter().map(|backup| backup.name.as_str()));
            assert_eq!(names.join(" "), want);
        }
    }
}
