//! Finds and removes the objects that a Compose project has in the cluster.

use std::time::Duration;

use futures_util::future::try_join_all;
use minictl_core::connection::Connection;
use minictl_core::console::{print_note, print_progress};
use minictl_core::error::{CliError, if_found};
use minictl_core::view::project_names::DataName;
use minictl_core::view::text;
use minictl_core::{objects, waiting};
use minipod_client::{ClientError, DeleteOptions, Query};
use minipod_compose::{ComposePlan, PROJECT_LABEL, REMOVABLE_KINDS, SERVICE_LABEL};
use minipod_proto::Kind;
use minipod_proto::v1::{Object, ObjectMeta};

/// All objects with the project's label.
pub fn query(namespace: &str) -> Query {
    Query::namespace(namespace).with_labels(format!("{PROJECT_LABEL}={namespace}"))
}

/// The value of [`SERVICE_LABEL`].
pub fn service_of(meta: &ObjectMeta) -> Option<&str> {
    meta.labels.get(SERVICE_LABEL).map(String::as_str)
}

/// Lists the project's objects in deletion order: PVCs come last. The user needs permission to list each kind for which
/// `is_needed` is true.
pub async fn list(
    connection: &Connection,
    namespace: &str,
    is_needed: impl Fn(Kind) -> bool,
) -> Result<Vec<Object>, CliError> {
    list_by(connection, &query(namespace), is_needed).await
}

/// The names of the objects that have the label of another project, as after a restore into another namespace.
pub async fn of_other_projects(connection: &Connection, namespace: &str) -> Result<Vec<String>, CliError> {
    let labels = format!("{PROJECT_LABEL},{PROJECT_LABEL}!={namespace}");
    let found = list_by(connection, &Query::namespace(namespace).with_labels(labels), |_| false).await?;
    Ok(found.iter().map(objects::name).collect())
}

/// The command that makes the project adopt these objects.
pub fn hand_over_command(names: &[String], namespace: &str) -> String {
    format!("minictl label {} -n {namespace} --overwrite {PROJECT_LABEL}={namespace}", names.join(" "))
}

/// Tells the user that an object is kept, why, and how to delete it.
pub fn report_kept(object: &Object, reason: impl std::fmt::Display) {
    let name = objects::name(object);
    let title = object.as_claim().map_or_else(|| name.clone(), |claim| DataName::of(claim).title());

    print_note!(
        "kept {}: {reason}. To delete it: minictl delete {name} -n {}",
        text::line(&title),
        object.meta().namespace
    );
}

async fn list_by(
    connection: &Connection,
    query: &Query,
    is_needed: impl Fn(Kind) -> bool,
) -> Result<Vec<Object>, CliError> {
    let is_needed = &is_needed;
    let lists = REMOVABLE_KINDS.into_iter().chain([Kind::PersistentVolumeClaim]).map(|kind| async move {
        match connection.client.list_objects(kind, query).await {
            Err(ClientError::Denied { .. }) if !is_needed(kind) => Ok(Vec::new()),
            listed => listed.map(|list| list.items),
        }
    });

    // Controllers copy labels to their own objects.
    let all = try_join_all(lists).await?.into_iter().flatten();
    Ok(all.filter(|object| object.meta().owner_references.is_empty()).collect())
}

/// Deletes the objects in order, and waits until they are gone. A newer object with the same name is left alone.
pub async fn remove(connection: &Connection, stored: &[&Object], timeout: Duration) -> Result<(), CliError> {
    let mut ending = Vec::new();
    for object in stored {
        let kind = object.kind_of().unwrap_or(Kind::Custom);
        let meta = object.meta();
        let only_this = DeleteOptions { uid: meta.uid.clone(), ..DeleteOptions::default() };
        match if_found(connection.client.delete_object(kind, &meta.namespace, &meta.name, &only_this).await)? {
            Some((_, false)) => ending.push((kind, object)),
            _ => print_progress!("{} deleted", objects::name(object)),
        }
    }

    let deadline = waiting::deadline(timeout);
    for (kind, object) in ending {
        let name = objects::name(object);
        if waiting::for_deletion(connection, kind, object.meta(), deadline).await?.is_some() {
            let message = format!("{name} is not gone after {} s", timeout.as_secs());
            return Err(CliError::failed(message, format!("see: minictl why {name} -n {}", object.meta().namespace)));
        }
        print_progress!("{name} deleted");
    }

    Ok(())
}

/// The ReplicaSets of the namespace. Empty if the user may not list them.
pub async fn replica_sets(connection: &Connection, namespace: &str) -> Result<Vec<Object>, CliError> {
    match connection.client.list_objects(Kind::ReplicaSet, &Query::namespace(namespace)).await {
        Err(ClientError::Denied { .. }) => Ok(Vec::new()),
        listed => Ok(listed?.items),
    }
}

/// False only if the namespace is known to be missing. A tenant may be unable to read its own.
pub async fn may_have_namespace(connection: &Connection, namespace: &str) -> Result<bool, CliError> {
    match connection.client.get_object(Kind::Namespace, "", namespace).await {
        Err(error) if error.is_not_found() => Ok(false),
        Ok(_) | Err(ClientError::Denied { .. }) => Ok(true),
        Err(error) => Err(error.into()),
    }
}

/// Creates the namespace. An existing one is left unchanged, because a tenant may not modify its own.
pub async fn create_namespace(connection: &Connection, plan: &ComposePlan) -> Result<(), CliError> {
    if may_have_namespace(connection, &plan.namespace).await? {
        return Ok(());
    }

    for namespace in
        plan.objects.iter().map(|planned| &planned.object).filter(|object| object.kind_of() == Some(Kind::Namespace))
    {
        connection.client.create_object(namespace.clone(), false).await?;
        print_progress!("{} created", objects::name(namespace));
    }
    Ok(())
}
