//! `backup fetch`: reads the store and the keys out of a backup of a cluster, without an API server.

use std::fs::{self, File};
use std::io::{BufWriter, Write as _};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use clap::{ArgGroup, Args};
use minipod_backup::{CLUSTER_REPOSITORY, Repository, S3, Shared};
use minipod_proto::data_kinds::{KEYS_FILE, S3Spec, STORE_FILE};
use minipod_proto::v1::Time;

use super::place::{self, DEFAULT_REGION, S3Login};
use super::repository::LATEST;
use crate::console::{print_escaped, print_stderr};
use crate::error::CliError;

const CREATE: &str = "minictl backup create --cluster";

#[derive(Debug, Clone, Args)]
#[command(group(ArgGroup::new("place").required(true)))]
pub struct FetchArgs {
    /// The file for the store. The keys go to FILE.keys.
    file: PathBuf,
    /// The name of the backup.
    #[arg(long, value_name = "NAME", default_value = LATEST)]
    backup: String,
    /// The destination's directory, or a copy of it, on this machine.
    #[arg(long, group = "place", value_name = "PATH")]
    directory: Option<PathBuf>,
    /// The destination's bucket, as https://HOST/BUCKET or https://HOST/BUCKET/PREFIX. The keys come from
    /// AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, and a file with a private CA from AWS_CA_BUNDLE.
    #[arg(long, group = "place", value_name = "URL", value_parser = place::bucket)]
    s3: Option<S3Spec>,
    /// The region of the bucket.
    #[arg(long, conflicts_with = "directory", default_value = DEFAULT_REGION)]
    region: String,
    /// A file with the password that `minictl backup password --cluster` has printed.
    #[arg(long, value_name = "FILE")]
    password_file: PathBuf,
}

/// Writes both files. Existing files are replaced only when both new ones are complete.
pub async fn run(options: &FetchArgs) -> Result<(), CliError> {
    let options = options.clone();
    // The calls of a repository block, and those to S3 need the runtime meanwhile.
    let fetched = tokio::task::spawn_blocking(move || fetch(&options)).await;
    fetched.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic()))
}

fn fetch(options: &FetchArgs) -> Result<(), CliError> {
    let password = place::read_password(&options.password_file)?;
    let storage = minipod_backup::below(minipod_backup::read_only(storage(options)?), CLUSTER_REPOSITORY);
    let Some(repository) = Repository::open(storage, &password)? else {
        let hint = format!("want the destination's top directory, in which `{CREATE}` makes the directory cluster");
        return Err(CliError::failed("this place has no backups of a cluster", hint));
    };
    let all = repository.backups()?;
    let Some(backup) = all.iter().rfind(|backup| options.backup == LATEST || backup.name == options.backup) else {
        let newest_first: Vec<&str> = all.iter().rev().map(|backup| backup.name.as_str()).collect();
        return Err(CliError::unknown("backup", &options.backup, &newest_first, CREATE));
    };
    let keys = options.file.with_added_extension("keys");
    let [store_draft, keys_draft] = [&options.file, &keys].map(|path| path.with_added_extension("part"));
    let written = download(&repository, &backup.name, STORE_FILE, &store_draft)
        .and_then(|()| download(&repository, &backup.name, KEYS_FILE, &keys_draft))
        .and_then(|()| fs::rename(&keys_draft, &keys).map_err(CliError::file("write", &keys)))
        .and_then(|()| fs::rename(&store_draft, &options.file).map_err(CliError::file("write", &options.file)));
    if written.is_err() {
        // A draft may be missing.
        let _ = [store_draft, keys_draft].map(fs::remove_file);
    }
    written?;
    let file = options.file.display();
    let time = Time::from_unix_ms(backup.time_ms);
    print_escaped(&format!("backup {} of {time} fetched: {file} and {}\n", backup.name, keys.display()))?;
    for sentence in &backup.left_out {
        print_stderr!("warning: {}", crate::view::text::line(sentence));
    }
    print_stderr!("the keys make their reader an administrator. To begin the cluster: minictl init --restore {file}");
    Ok(())
}

fn storage(options: &FetchArgs) -> Result<Shared, CliError> {
    let Some(S3Spec { endpoint, bucket, prefix, .. }) = options.s3.clone() else {
        let path = options.directory.clone().unwrap_or_default();
        fs::read_dir(&path).map_err(CliError::file("read", &path))?;
        return Ok(minipod_backup::directory(&path));
    };
    let S3Login { access_key, secret_key, ca_pem } = S3Login::from_environment()?;
    let settings = S3 { endpoint, region: options.region.clone(), bucket, prefix, access_key, secret_key, ca_pem };
    Ok(minipod_backup::s3(&settings, tokio::runtime::Handle::current())?)
}

/// Writes one file of a backup into a file that only its owner can read.
fn download(repository: &Repository, backup: &str, name: &str, path: &Path) -> Result<(), CliError> {
    // An interrupted run may have left the file.
    let _ = fs::remove_file(path);
    let file = File::options().write(true).create_new(true).mode(0o600).open(path);
    let mut writer = BufWriter::new(file.map_err(CliError::file("create", path))?);
    repository.read_file(backup, name, &mut writer)?;
    writer.flush().and_then(|()| writer.get_ref().sync_all()).map_err(CliError::file("write", path))
}
