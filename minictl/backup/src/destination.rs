//! `minictl backup destination`: writes a BackupDestination (a node directory or an S3 bucket) with its Secrets, and
//! checks that the cluster can read it.

use std::path::PathBuf;

use clap::Args;
use minictl_core::connection::Connection;
use minictl_core::console::print_warning;
use minictl_core::error::CliError;
use minictl_core::volumes::operations::{self, find_system_secret, named};
use minictl_core::waiting::retry_on_conflict;
use minipod_client::ClientError;
use minipod_proto::data_kinds::{
    BackupDestination, DestinationSpec, DirectorySpec, S3_KEYS, S3_TOKEN_KEY, S3Spec, SECRETS_NAMESPACE, new_object,
    password_secret,
};
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::quantity::Quantity;
use minipod_proto::v1::{BackupName, Object, ObjectMeta, Secret};
use minipod_proto::{Kind, names};

use super::contents::{self, DestinationContents};
use super::location::{self, DEFAULT_REGION, S3Credentials};
use super::passwords::{self, PasswordChange, PasswordPlan};

/// The arguments of `minictl backup destination`.
#[derive(Debug, Default, Args)]
pub struct DestinationArgs {
    /// Name of the destination. The one named default is used when a command specifies none.
    name: String,
    /// Existing directory on a node, ideally on a separate disk or a network mount.
    #[arg(long, group = "place", value_name = "NODE:/PATH", value_parser = location::node_directory)]
    directory: Option<DirectorySpec>,
    /// Existing S3 bucket, as https://HOST/BUCKET or https://HOST/BUCKET/PREFIX. Credentials are read from
    /// AWS_ACCESS_KEY_ID, AWS_SECRET_ACCESS_KEY and AWS_SESSION_TOKEN, and a private CA file from AWS_CA_BUNDLE.
    #[arg(long, group = "place", value_name = "URL", value_parser = location::bucket)]
    s3: Option<S3Spec>,
    /// Region of the bucket [default: us-east-1].
    #[arg(long, conflicts_with = "directory")]
    region: Option<String>,
    /// Use virtual-hosted-style requests (BUCKET.HOST), as some providers require. --s3 still takes a path-style URL.
    #[arg(long, conflicts_with = "directory")]
    #[arg(value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    host_style: Option<bool>,
    /// Namespaces allowed to back up here, comma-separated; '' allows all [default: all].
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    namespaces: Option<Vec<String>>,
    /// Storage quota per namespace, such as 50Gi; 0 is unlimited [default: 0].
    #[arg(long, value_name = "SIZE", value_parser = limit)]
    namespace_limit: Option<String>,
    /// Average bandwidth limit for backups and verification in bytes per second, such as 10Mi; 0 is unlimited [default:
    /// 0].
    #[arg(long, value_name = "SIZE", value_parser = limit)]
    bandwidth: Option<String>,
    /// Verify part of the stored data every day, covering all of it each month [default: true for a new destination].
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    verify: Option<bool>,
    /// File with the password of existing backups at this location. With a namespace password instead of the cluster
    /// password, the destination is read-only and can restore that namespace [default: generate a password].
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

/// Validates a byte quantity. 0 becomes the empty string, which means unlimited in a spec.
fn limit(text: &str) -> Result<String, &'static str> {
    match text.parse::<Quantity>().map(Quantity::sign) {
        Ok(0) => Ok(String::new()),
        Ok(1) => Ok(text.to_owned()),
        _ => Err("want bytes such as 10Mi or 50Gi, or 0 for no limit"),
    }
}

impl DestinationArgs {
    /// The stored spec with the flags applied.
    fn applied_to(&self, mut spec: DestinationSpec) -> Result<DestinationSpec, CliError> {
        if self.directory.is_some() {
            (spec.directory, spec.s3) = (self.directory.clone(), None);
        }

        if let Some(bucket) = self.s3.clone() {
            // The region and the addressing style are specific to the endpoint.
            let known = spec.s3.filter(|old| old.endpoint == bucket.endpoint).map(|old| (old.region, old.host_style));
            let (region, host_style) = known.unwrap_or_else(|| (DEFAULT_REGION.to_owned(), false));
            spec.s3 = Some(S3Spec { region, host_style, secret_name: keys_secret(&self.name), ..bucket });
            spec.directory = None;
        }

        if let Some(bucket) = &mut spec.s3 {
            bucket.region = self.region.as_ref().unwrap_or(&bucket.region).clone();
            bucket.host_style = self.host_style.unwrap_or(bucket.host_style);
        } else if spec.directory.is_none() {
            let hint = "add --directory NODE:/PATH or --s3 URL; to list the existing ones: minictl backup destinations";
            return Err(CliError::usage(format!("the new destination {} needs a place", self.name), hint));
        } else if self.region.is_some() || self.host_style.is_some() {
            let hint = "only a bucket takes --region and --host-style";
            return Err(CliError::usage(format!("destination {} is a directory", self.name), hint));
        }

        if let Some(namespaces) = &self.namespaces {
            spec.namespaces = namespaces.iter().filter(|name| !name.is_empty()).cloned().collect();
        }

        spec.namespace_limit = self.namespace_limit.clone().unwrap_or(spec.namespace_limit);
        spec.bytes_per_second = self.bandwidth.clone().unwrap_or(spec.bytes_per_second);
        spec.verify = self.verify.or(spec.verify);
        Ok(spec)
    }
}

fn keys_secret(destination: &str) -> String {
    format!("backup-s3-{destination}")
}

/// An object that the command writes, and its previous state.
struct Change {
    kind: Kind,
    meta: ObjectMeta,
    before: Option<Object>,
    /// `None` if the API server creates the object.
    after: Option<Object>,
}

/// Creates or updates the destination.
pub async fn run(connection: &Connection, options: &DestinationArgs) -> Result<(), CliError> {
    let password = options.password_file.as_deref().map(location::read_password).transpose()?;
    let saved = save(connection, options, password).await?;
    saved.contents.print(&options.name, saved.verb)
}

/// Points a destination at the directory or bucket in `location`, keeping its other settings.
pub async fn define(
    connection: &Connection,
    name: &str,
    location: DestinationSpec,
    password: Option<String>,
) -> Result<(), CliError> {
    let DestinationSpec { directory, s3, .. } = location;
    let (region, host_style) = s3.as_ref().map(|bucket| (bucket.region.clone(), bucket.host_style)).unzip();
    let options = DestinationArgs { name: name.to_owned(), directory, s3, region, host_style, ..Default::default() };
    save(connection, &options, password).await.map(drop)
}

struct SavedDestination {
    /// `created` or `configured`.
    verb: &'static str,
    contents: DestinationContents,
}

/// Saves the destination. If its storage cannot be read, all changes are rolled back.
async fn save(
    connection: &Connection,
    options: &DestinationArgs,
    password: Option<String>,
) -> Result<SavedDestination, CliError> {
    let name = &options.name;
    if let Err(why) = names::dns_label(name) {
        return Err(CliError::usage(format!("the name {name:?} is invalid: {why}"), "name it default, or nas-2"));
    }

    let stored = operations::find(connection, Kind::BackupDestination, &named("", name)).await?;
    let stored = stored.as_ref().and_then(BackupDestination::read).unwrap_or_default().spec;
    let spec = options.applied_to(stored.clone())?;
    let is_new_location = spec.directory != stored.directory || spec.s3 != stored.s3;

    let secret = find_system_secret(connection, &password_secret(name)).await?.unwrap_or_default();
    let has_password = password.is_some();
    let plan = passwords::plan(name, &secret, password, is_new_location.then(minipod_backup::new_password))?;
    let saved = save_by_plan(connection, options, plan).await?;

    // Requesting a password records that a user has it. Without that record, `backup status` only asks to print it.
    if has_password && saved.contents.has_cluster_password() {
        let of_cluster = BackupName { destination: name.clone(), ..BackupName::default() };
        let _ = connection.client.backup_password(&of_cluster).await;
    }
    Ok(saved)
}

async fn save_by_plan(
    connection: &Connection,
    options: &DestinationArgs,
    plan: PasswordPlan,
) -> Result<SavedDestination, CliError> {
    match (save_with(connection, options, &plan.first).await, plan.fallback) {
        (Err(error), Some(fallback @ PasswordChange::MoveToNamespaces(_))) => {
            // A destination that is merely unreachable must not become read-only, even briefly.
            if error.reason() != Some(ErrorReason::BackupPasswordInvalid) {
                return Err(error);
            }

            save_with(connection, options, &fallback).await.or(Err(error))
        }
        (Err(_), Some(fallback)) => save_with(connection, options, &fallback).await,
        (outcome, _) => outcome,
    }
}

/// The API server writes a destination's status at any time, so an attempt can lose a race.
async fn save_with(
    connection: &Connection,
    options: &DestinationArgs,
    password: &PasswordChange,
) -> Result<SavedDestination, CliError> {
    retry_on_conflict(async || try_to_save(connection, options, password).await).await
}

/// Writes the objects and test-reads the storage. If that fails, undoes the writes.
async fn try_to_save(
    connection: &Connection,
    options: &DestinationArgs,
    password: &PasswordChange,
) -> Result<SavedDestination, CliError> {
    let name = &options.name;
    let meta = named("", name);
    let mut before = operations::find(connection, Kind::BackupDestination, &meta).await?;
    let stored = before.as_ref().and_then(BackupDestination::read).unwrap_or_default().spec;
    let spec = options.applied_to(stored.clone())?;
    if stored.verify.is_none() && spec.verify.is_some() {
        // Set the field explicitly, because a rollback that omits it would keep the new value.
        let stored = DestinationSpec { verify: Some(false), ..stored };
        before = before.map(|object| new_object(Kind::BackupDestination, object.meta(), &stored));
    }
    let mut changes = Vec::new();
    if options.s3.is_some() {
        changes.push(keys_change(connection, &keys_secret(name), S3Credentials::from_environment()?).await?);
    }
    if let Some(directory) = &options.directory {
        operations::check_node(connection, &directory.node).await?;
    }
    changes.extend(password_change(connection, name, password).await?);
    let verb = if before.is_some() { "configured" } else { "created" };
    let after = new_object(Kind::BackupDestination, before.as_ref().map_or(&meta, Object::meta), &spec);
    changes.push(Change { kind: Kind::BackupDestination, meta, before, after: Some(after) });

    let mut attempted = 0;
    let checked = async {
        for change in &changes {
            attempted += 1;
            perform(connection, change).await?;
        }
        contents::read(connection, name, password).await
    };
    let error = match checked.await {
        Ok(contents) => return Ok(SavedDestination { verb, contents }),
        Err(error) => error,
    };

    // A write that lost a race has had no effect. Any other failed one may have had.
    let has_lost_race = matches!(&error, CliError::Client(error) if error.is_conflict());
    changes.truncate(attempted - usize::from(has_lost_race));
    if matches!(&error, CliError::Client(error) if error.is_already_exists()) {
        // Another command has created the destination meanwhile, and relies on the new objects.
        changes.retain(|change| change.before.is_some());
    }

    for change in changes.iter().rev() {
        if let Err(error) = undo(connection, change).await {
            print_warning!("a change stays: {error}");
        }
    }

    if has_lost_race {
        return Err(error);
    }
    Err(CliError::DestinationNotSaved { name: name.to_owned(), cause: Box::new(error) })
}

async fn keys_change(connection: &Connection, name: &str, credentials: S3Credentials) -> Result<Change, CliError> {
    let meta = named(SECRETS_NAMESPACE, name);
    let before = operations::find(connection, Kind::Secret, &meta).await?;
    let stored = before.clone().and_then(|object| Secret::try_from(object).ok());
    let mut secret = stored.unwrap_or_else(|| Secret { metadata: Some(meta.clone()), ..Secret::default() });
    let values = S3_KEYS.into_iter().zip([credentials.access_key, credentials.secret_key, credentials.ca_pem]);
    let values = values.chain([(S3_TOKEN_KEY, credentials.session_token)]);

    // A stale session token would invalidate the new access keys.
    secret.data.remove(S3_TOKEN_KEY);
    secret
        .data
        .extend(values.filter(|(_, value)| !value.is_empty()).map(|(key, value)| (key.to_owned(), value.into())));
    Ok(Change { kind: Kind::Secret, meta, before, after: Some(secret.into()) })
}

/// The change to the password Secret; `None` if it exists and needs no change.
async fn password_change(
    connection: &Connection,
    destination: &str,
    password: &PasswordChange,
) -> Result<Option<Change>, CliError> {
    let meta = named(SECRETS_NAMESPACE, &password_secret(destination));
    let before = find_system_secret(connection, &meta.name).await?;
    let empty = Secret { metadata: Some(meta.clone()), ..Secret::default() };
    let after = password.applied_to(before.clone().unwrap_or(empty));
    if before.is_some() && after.is_none() {
        return Ok(None);
    }

    Ok(Some(Change { kind: Kind::Secret, meta, before: before.map(Object::from), after: after.map(Object::from) }))
}

async fn perform(connection: &Connection, change: &Change) -> Result<(), ClientError> {
    match (change.after.clone(), &change.before) {
        (Some(after), Some(_)) => connection.client.update_object(after, false).await.map(drop),
        (Some(after), None) => connection.client.create_object(after, false).await.map(drop),
        (None, _) => Ok(()),
    }
}

async fn undo(connection: &Connection, change: &Change) -> Result<(), ClientError> {
    let Some(mut before) = change.before.clone() else {
        return operations::delete(connection, change.kind, &change.meta).await;
    };
    if let Some(meta) = before.meta_mut() {
        meta.resource_version.clear();
    }
    connection.client.update_object(before, false).await.map(drop)
}
