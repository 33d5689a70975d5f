//! `minictl silence list`.

use clap::Args;
use minipod_client::{ClientError, HttpRequest, Query};
use minipod_kube_schema::elements;
use minipod_proto::Kind;
use minipod_proto::silences::{HOLDER_KINDS, Silence, SilenceScope, SilenceState, parse_key};
use minipod_proto::v1::{Object, ObjectMeta, Time};
use serde::Serialize;

use super::{holder::display_name, server_time};
use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{print_json_items, print_note, print_table_or, print_warning};
use crate::error::CliError;
use crate::resources::{self, HttpResource};
use crate::view::table::Table;

#[derive(Debug, Args)]
pub struct ListSilencesArgs {
    /// In all namespaces, even with --namespace.
    #[arg(short = 'A', long)]
    all_namespaces: bool,
    #[command(flatten)]
    output: JsonArgs,
}

#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
struct ListedSilence {
    scope: SilenceScope,
    object_kind: String,
    namespace: String,
    name: String,
    /// The problem kind, or `all`.
    kind: String,
    state: SilenceState,
    #[serde(flatten)]
    silence: Silence,
}

pub(super) async fn run(connection: &Connection, options: &ListSilencesArgs) -> Result<(), CliError> {
    let now = server_time(connection).await?;
    let mut namespace = connection.scope(options.all_namespaces || !connection.has_namespace_flag);
    let deployments = HttpResource::of(Kind::Deployment);
    if namespace.is_empty() && objects(connection, Kind::Deployment, &deployments, "").await?.is_none() {
        namespace = &connection.namespace;
        print_note!("you may not list all namespaces, so this shows only {namespace}");
    }

    let mut listed = Vec::new();
    for (kind, resource) in holder_resources(connection).await {
        for object in objects(connection, kind, &resource, namespace).await?.unwrap_or_default() {
            listed.extend(silences_of(kind, &resource, object.meta(), now));
        }
    }
    listed.retain(|entry| {
        let is_of_namespace = entry.scope == SilenceScope::Object && entry.object_kind == Kind::Namespace.name();
        !is_of_namespace || namespace.is_empty() || entry.name == namespace
    });

    if options.output.is_json() {
        return print_json_items(listed.iter());
    }

    let mut table = Table::new(&["NAMESPACE", "OBJECT", "PROBLEM", "STATE", "UNTIL", "COMMENT"]);
    for entry in listed {
        table.row([
            if entry.namespace.is_empty() { "-".to_owned() } else { entry.namespace },
            display_name(entry.scope, &entry.object_kind, &entry.name),
            entry.kind,
            format!("{:?}", entry.state),
            entry.silence.until.map_or_else(|| "-".to_owned(), |until| until.to_string()),
            entry.silence.comment,
        ]);
    }
    print_table_or(&table, "there are no silences")
}

async fn holder_resources(connection: &Connection) -> Vec<(Kind, HttpResource)> {
    let discovered = resources::discover(connection).await.unwrap_or_else(|error| {
        print_warning!("the silences of custom resources are not shown: {error}");
        Vec::new()
    });

    let custom = discovered.into_iter().filter(|resource| {
        let is_patchable = resource.verbs.iter().any(|verb| verb == "patch");
        resource.is_preferred && resource.is_namespaced && is_patchable && Kind::from_name(&resource.kind).is_none()
    });
    let built_in = HOLDER_KINDS.iter().map(|kind| (*kind, HttpResource::of(*kind)));
    built_in.chain(custom.map(|resource| (Kind::Custom, resource))).collect()
}

/// `None` if the user may not list them.
async fn objects(
    connection: &Connection,
    kind: Kind,
    resource: &HttpResource,
    namespace: &str,
) -> Result<Option<Vec<Object>>, CliError> {
    let response = if kind == Kind::Custom {
        let list = resource.send(connection, "list", "", &HttpRequest::get(resource.path(namespace, "", &[]))).await;
        list.map(|list| elements(&list["items"]).iter().filter_map(|item| resources::object(item).ok()).collect())
    } else {
        let query = Query::namespace(if kind.namespaced() { namespace } else { "" });
        connection.client.list_objects(kind, &query).await.map(|list| list.items)
    };

    match response {
        Ok(objects) => Ok(Some(objects)),
        Err(ClientError::Denied { .. }) => Ok(None),
        Err(error) => Err(error.into()),
    }
}

fn silences_of(kind: Kind, resource: &HttpResource, meta: &ObjectMeta, now: Time) -> Vec<ListedSilence> {
    let mut listed = Vec::new();
    for (key, value) in &meta.annotations {
        let Some((scope, problem_kind)) = parse_key(key).filter(|(scope, _)| scope.is_valid_on(kind, meta)) else {
            continue;
        };

        match Silence::parse(problem_kind, value) {
            Ok(silence) => listed.push(ListedSilence {
                scope,
                object_kind: resource.kind.clone(),
                namespace: meta.namespace.clone(),
                name: meta.name.clone(),
                kind: problem_kind.to_owned(),
                state: silence.state(now.unix_ms()),
                silence,
            }),
            Err(wanted) => print_warning!("{key} of {} {} has no effect: {wanted}", resource.kind, meta.name),
        }
    }

    listed
}
