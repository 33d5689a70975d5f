//! `backup destination`: writes a BackupDestination with its Secrets, and checks that the cluster can read the place.

use std::path::PathBuf;

use clap::{ArgGroup, Args};
use minipod_client::ClientError;
use minipod_proto::data_kinds::{
    DestinationSpec, DirectorySpec, PASSWORD_KEY, S3_KEYS, S3Spec, SECRETS_NAMESPACE, new_object, password_secret,
};
use minipod_proto::v1::{BackupName, Object, ObjectMeta, Secret};
use minipod_proto::{Kind, names};

use super::place::{self, DEFAULT_REGION, S3Login};
use super::repository;
use crate::connection::Connection;
use crate::console::{print, print_stderr};
use crate::error::CliError;
use crate::operations::{self, named};
use crate::view::text;

#[derive(Debug, Args)]
#[command(group(ArgGroup::new("place").required(true)))]
pub struct DestinationArgs {
    /// The name of the destination. Teams that name none use the one named default.
    name: String,
    /// An existing directory of a node, at best on another disk or a mount of another machine.
    #[arg(long, group = "place", value_name = "NODE:/PATH", value_parser = place::node_directory)]
    directory: Option<DirectorySpec>,
    /// An existing bucket, as https://HOST/BUCKET or https://HOST/BUCKET/PREFIX. The keys come from AWS_ACCESS_KEY_ID
    /// and AWS_SECRET_ACCESS_KEY, and a file with a private CA from AWS_CA_BUNDLE.
    #[arg(long, group = "place", value_name = "URL", value_parser = place::bucket)]
    s3: Option<S3Spec>,
    /// The region of the bucket.
    #[arg(long, conflicts_with = "directory", default_value = DEFAULT_REGION)]
    region: String,
    /// A file with the cluster's password, for a place that has backups already [default: a new password].
    #[arg(long, value_name = "FILE")]
    password_file: Option<PathBuf>,
}

/// An object that the command writes, and its state before.
struct Change {
    kind: Kind,
    meta: ObjectMeta,
    before: Option<Object>,
    /// `None` if the API server creates the object.
    after: Option<Object>,
}

/// Creates the destination, or replaces its spec. If the place cannot be read, everything is as it was before.
pub async fn run(connection: &Connection, options: &DestinationArgs) -> Result<(), CliError> {
    let name = &options.name;
    if let Err(why) = names::dns_label(name) {
        return Err(CliError::usage(format!("the name {name:?} is invalid: {why}"), "name it default, or nas-2"));
    }
    let password = options.password_file.as_deref().map(place::read_password).transpose()?;
    let mut spec = DestinationSpec { directory: options.directory.clone(), s3: options.s3.clone() };
    let mut changes = Vec::new();
    if let Some(s3) = &mut spec.s3 {
        s3.region.clone_from(&options.region);
        s3.secret_name = format!("backup-s3-{name}");
        changes.push(keys_change(connection, &s3.secret_name, S3Login::from_environment()?).await?);
    }
    if let Some(directory) = &spec.directory {
        operations::check_node(connection, &directory.node).await?;
    }
    changes.extend(password_change(connection, name, password).await?);
    let meta = named("", name);
    let before = operations::find(connection, Kind::BackupDestination, &meta).await?;
    let verb = if before.is_some() { "configured" } else { "created" };
    let after = new_object(Kind::BackupDestination, before.as_ref().map_or(&meta, Object::meta), &spec);
    changes.push(Change { kind: Kind::BackupDestination, meta, before, after: Some(after) });

    let repository = BackupName { destination: name.clone(), ..BackupName::default() };
    let checked = async {
        for change in &changes {
            perform(connection, change).await?;
        }
        connection.client.list_backups(&repository).await
    };
    match checked.await {
        Ok(backups) => {
            print(&format!("backupdestination/{name} {verb}; it has {} backups of the cluster\n", backups.len()))?;
            repository::remind_of_password(&repository);
            Ok(())
        }
        Err(error) => {
            for change in changes.iter().rev() {
                if let Err(error) = undo(connection, change).await {
                    print_stderr!("warning: a change stays: {}", text::line(&error.to_string()));
                }
            }
            let hint = "the directory or bucket must exist, and a place with backups needs --password-file";
            Err(CliError::failed(format!("destination {name} is not saved: {error}"), hint))
        }
    }
}

async fn keys_change(connection: &Connection, name: &str, login: S3Login) -> Result<Change, CliError> {
    let meta = named(SECRETS_NAMESPACE, name);
    let before = operations::find(connection, Kind::Secret, &meta).await?;
    let stored = before.clone().and_then(|object| Secret::try_from(object).ok());
    let mut secret = stored.unwrap_or_else(|| Secret { metadata: Some(meta.clone()), ..Secret::default() });
    let values = S3_KEYS.into_iter().zip([login.access_key, login.secret_key, login.ca_pem]);
    secret
        .data
        .extend(values.filter(|(_, value)| !value.is_empty()).map(|(key, value)| (key.to_owned(), value.into())));
    Ok(Change { kind: Kind::Secret, meta, before, after: Some(secret.into()) })
}

/// The creation of the password's Secret; `None` if it exists. No existing password is replaced, because the backups
/// that were made with it could never be read again.
async fn password_change(
    connection: &Connection,
    destination: &str,
    password: Option<String>,
) -> Result<Option<Change>, CliError> {
    let meta = named(SECRETS_NAMESPACE, &password_secret(destination));
    let Some(stored) = operations::find(connection, Kind::Secret, &meta).await? else {
        let after = password.map(|password| {
            let data = [(PASSWORD_KEY.to_owned(), password.into())].into();
            Secret { metadata: Some(meta.clone()), data, ..Secret::default() }.into()
        });
        return Ok(Some(Change { kind: Kind::Secret, meta, before: None, after }));
    };
    let stored = Secret::try_from(stored).ok().and_then(|mut secret| secret.data.remove(PASSWORD_KEY));
    if password.is_none_or(|password| stored.is_some_and(|stored| stored.trim_ascii() == password.as_bytes())) {
        return Ok(None);
    }
    Err(CliError::failed(
        format!("destination {destination} has another password, and nothing was changed"),
        format!(
            "choose another name for the destination. Or save the present password, which its backups need, and delete \
             it: minictl delete secret {} -n {SECRETS_NAMESPACE}",
            meta.name
        ),
    ))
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
