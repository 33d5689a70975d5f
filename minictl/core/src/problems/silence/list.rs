//! `minictl silence list`.

use clap::Args;
use minipod_client::{ClientError, HttpRequest};
use minipod_kube_schema::elements;
use minipod_proto::Kind;
use minipod_proto::silences::{HOLDER_KINDS, Silence, SilenceScope, SilenceState, parse_key};
use minipod_proto::v1::{ObjectMeta, Time};
use serde::Serialize;

use super::holder::display_name;
use super::server_time;
use crate::args::JsonArgs;
use crate::connection::Connection;
use crate::console::{print_json_items, print_note, print_table_or, print_warning};
use crate::error::CliError;
use crate::resources::{self, HttpResource};
use crate::view::table::Table;

const METADATA_ONLY: &str = "application/json;as=PartialObjectMetadataList;v=v1;g=meta.k8s.io";
const PAGE_SIZE: &str = "500";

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
    if namespace.is_empty() && list_metadata(connection, Kind::Deployment, &deployments, "").await?.is_none() {
        namespace = &connection.namespace;
        print_note!("you may not list all namespaces, so this shows only {namespace}");
    }

    let mut listed = Vec::new();
    for (kind, resource) in holder_resources(connection).await {
        for meta in list_metadata(connection, kind, &resource, namespace).await?.unwrap_or_default() {
            listed.extend(silences_of(kind, &resource, &meta, now));
        }
    }
    if !namespace.is_empty() {
        // A tenant may get its Namespace, but not list them.
        listed.retain(|entry| {
            entry.object_kind != Kind::Namespace.name()
                || (entry.scope == SilenceScope::Cluster && entry.name != namespace)
        });
        if let Ok(own) = connection.get(Kind::Namespace, namespace).await {
            listed.extend(silences_of(Kind::Namespace, &HttpResource::of(Kind::Namespace), own.meta(), now));
        }
    }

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

/// `None` if the user may not list the objects.
async fn list_metadata(
    connection: &Connection,
    kind: Kind,
    resource: &HttpResource,
    namespace: &str,
) -> Result<Option<Vec<ObjectMeta>>, CliError> {
    match read_metadata_pages(connection, resource, namespace).await {
        Ok(found) => Ok(Some(found)),
        Err(ClientError::Denied { .. }) => Ok(None),
        Err(error) if matches!(kind, Kind::Secret | Kind::Custom) => {
            print_warning!("the silences of {} are not shown: {error}", resource.plural);
            Ok(None)
        }
        Err(error) => Err(error.into()),
    }
}

async fn read_metadata_pages(
    connection: &Connection,
    resource: &HttpResource,
    namespace: &str,
) -> Result<Vec<ObjectMeta>, ClientError> {
    let mut found = Vec::new();
    let mut token = String::new();
    loop {
        let path = resource.path(namespace, "", &[("limit", PAGE_SIZE), ("continue", &token)]);
        let request = HttpRequest { media_type: METADATA_ONLY, ..HttpRequest::get(path) };
        let page = resource.send(connection, "list", "", &request).await?;
        let objects = elements(&page["items"]).iter().filter_map(|item| resources::object(item).ok());
        found.extend(objects.map(|object| object.meta().clone()));

        page["metadata"]["continue"].as_str().unwrap_or_default().clone_into(&mut token);
        if token.is_empty() {
            return Ok(found);
        }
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
