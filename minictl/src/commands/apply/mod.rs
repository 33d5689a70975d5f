//! `apply`: creates or updates objects, so that they match their manifests.
//!
//! As in kubectl, [`prepared`] makes a patch from the manifest, the object on the server and the manifest of the last
//! `apply`, which the annotation of [`last_applied`] keeps. [`transport`] sends it. With `--server-side`, the server
//! merges instead: see [`server_side`].

mod last_applied;
mod prepared;
mod server_side;
mod transport;

use std::collections::HashSet;

use clap::{ArgAction, Args};
use minipod_client::ClientError;
use minipod_proto::v1::Object;
use minipod_proto::{Kind, helpers, validate};
use serde_json::Value;

use crate::args::{Format, SimpleFormat, dry_run, dry_run_note};
use crate::connection::Connection;
use crate::console::{self, print, print_warning};
use crate::error::CliError;
use crate::resources::Catalog;
use crate::{manifests, objects};
use prepared::PreparedManifest;
use transport::{Api, Transport};

/// Maximum number of times that `apply` tries again because other clients change the object at the same time.
const CONFLICT_RETRIES: usize = 3;
const FIELD_MANAGER: &str = "minictl";

#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// A manifest, a directory of manifests (*.yaml, *.yml, *.json) or - for standard input; may be given several
    /// times.
    #[arg(short, long = "filename", required = true, value_name = "FILE")]
    pub files: Vec<String>,
    /// Directories in directories too.
    #[arg(short = 'R', long)]
    pub recursive: bool,
    /// Let the server check everything, and store nothing.
    #[arg(long, value_parser = dry_run, value_name = "WHERE", num_args = 0..=1, require_equals = true,
        default_value = "none", default_missing_value = "server", hide_default_value = true, action = ArgAction::Set)]
    pub dry_run: bool,
    /// Let the server merge, and refuse to change fields that another client has set.
    #[arg(long)]
    pub server_side: bool,
    /// With --server-side: change such fields anyway.
    #[arg(long, requires = "server_side")]
    pub force_conflicts: bool,
    /// The name under which the server records who has set the fields.
    #[arg(long, value_name = "NAME", default_value = FIELD_MANAGER)]
    pub field_manager: String,
    /// Print the objects as they are afterwards: json, yaml, name or jsonpath=TEMPLATE [default: one line each].
    #[arg(short, long, value_name = "FORMAT", value_parser = format)]
    pub output: Option<Format>,
}

fn format(text: &str) -> Result<Format, String> {
    match text.parse() {
        Err(problem) if text.starts_with("jsonpath=") => Err(problem),
        Err(_) | Ok(Format::Simple(SimpleFormat::Wide) | Format::Columns(_)) => {
            Err("want json, yaml, name or jsonpath=TEMPLATE".to_owned())
        }
        format => format,
    }
}

/// The result for one object.
pub struct Applied {
    /// `created`, `configured` or `unchanged`.
    pub word: &'static str,
    /// The object as the server has it now, or would have it after a dry run.
    pub object: Object,
}

impl Applied {
    pub fn has_changed(&self) -> bool {
        self.word != "unchanged"
    }
}

/// The options of [`built_in`].
#[derive(Clone, Copy)]
pub struct BuiltInApply {
    pub dry_run: bool,
    /// Whether an existing workload keeps its number of replicas, whatever the manifest says.
    pub keeps_replicas: bool,
}

/// Applies every object. Continues after an error, and fails at the end.
pub async fn run(connection: &Connection, options: &ApplyArgs) -> Result<(), CliError> {
    let connection = &connection.with_field_manager(&options.field_manager)?;
    let objects = manifests::read_for_apply(connection, &options.files, options.recursive).await?;
    let objects: Vec<Object> = objects.into_iter().map(manifests::for_creation).map(without_helpers).collect();
    let all = objects.len();

    // A dry run stores no service account. So the server refuses a pod whose service account is new in the same
    // manifests. The loop below reports such a pod as created.
    let is_unstored = |object: &&Object| options.dry_run && object.kind_of() == Some(Kind::ServiceAccount);
    let unstored_accounts: HashSet<String> = objects.iter().filter(is_unstored).map(Object::key).collect();
    let mut errors = Vec::new();
    let mut catalog = Catalog::default();
    let mut results = Vec::new();

    for group in manifests::creation_groups(objects) {
        // Several new pods are created in one call. A dry run cannot use this shortcut, because its creation may
        // succeed for a pod that exists already. `apply_one` then reads each object to find out whether it exists.
        // Nor can `-o`, because that call returns only names.
        let created = match options.dry_run || options.output.is_some() {
            false if group.len() > 1 && !options.server_side => create_missing(connection, &group).await,
            _ => vec![false; group.len()],
        };

        for (object, created) in group.into_iter().zip(created) {
            let name = objects::name(&object);
            let is_http = options.server_side || object.kind_of().is_none_or(Kind::is_open);

            // A very large CustomResourceDefinition does not fit into the annotation.
            let is_server_side = options.server_side || (is_http && last_applied::has_too_many_names(&object));
            let done = match created {
                true => Ok(Applied { word: "created", object: object.clone() }),
                false if is_server_side => server_side::apply(connection, &mut catalog, &object, options).await,
                false => apply_one(connection, &mut catalog, &object, options).await,
            };
            let applied = match done {
                Ok(applied) => {
                    // Kubernetes' HTTP API sends the warnings about a manifest itself.
                    if applied.has_changed() && !is_http {
                        manifests::warn(&object);
                    }
                    applied
                }
                Err(error) if missing_account(&object, &error).is_some_and(|key| unstored_accounts.contains(&key)) => {
                    Applied { word: "created", object }
                }
                Err(error) => {
                    errors.push(if is_http { error } else { explain(connection, &object, error).await });
                    continue;
                }
            };
            match options.output {
                Some(_) => results.push(applied.object),
                None => print(&format!("{name} {}{}\n", applied.word, dry_run_note(options.dry_run)))?,
            }
        }
    }

    if let Some(format) = &options.output {
        console::print_objects(format, &results, all == 1)?;
    }
    console::report_all(errors, all)
}

/// Removes the helpers from an exported pod. Otherwise `apply` would merge an old version of a helper with the present
/// one, and the result may be invalid.
fn without_helpers(mut object: Object) -> Object {
    if let Some(pod) = object.as_pod_mut() {
        helpers::hide(pod);
    }
    object
}

/// `namespace/name` of a pod's service account, if the error says that this account does not exist.
fn missing_account(object: &Object, error: &CliError) -> Option<String> {
    let pod = object.as_pod().filter(|_| error.to_string().contains("has no ServiceAccount"))?;
    Some(format!("{}/{}", object.meta().namespace, pod.spec().service_account_name))
}

/// Creates the pods that do not exist yet, with the annotation for the next `apply`. Returns for each pod whether it
/// was created. The caller passes the other pods to [`apply_one`], which updates them or reports their errors. Does
/// nothing if a pod has no name.
async fn create_missing(connection: &Connection, pods: &[Object]) -> Vec<bool> {
    if pods.iter().any(|pod| pod.meta().name.is_empty()) {
        return vec![false; pods.len()];
    }
    let annotated = pods.iter().map(|pod| PreparedManifest::new(pod).annotated()).collect();
    connection.client.create_many(annotated, false).await.iter().map(Result::is_ok).collect()
}

/// Applies one object.
async fn apply_one(
    connection: &Connection,
    catalog: &mut Catalog,
    object: &Object,
    options: &ApplyArgs,
) -> Result<Applied, CliError> {
    check_name(object)?;
    let (resource, namespace) = catalog.place(connection, object).await?;
    let mut object = object.clone();
    if let Some(meta) = object.meta_mut().filter(|_| resource.is_namespaced) {
        meta.namespace.clone_from(&namespace);
    }

    let api = object.kind_of().filter(|kind| !kind.is_open()).map_or(Api::Http(resource), Api::Grpc);
    let field_manager = options.field_manager.as_str();
    let dry_run = options.dry_run;
    let name = &object.meta().name;
    merge(&Transport { connection, field_manager, dry_run, api, namespace: &namespace, name }, &object, false).await
}

/// Applies a complete object of a built-in kind that another command has made.
pub async fn built_in(connection: &Connection, object: &Object, how: BuiltInApply) -> Result<Applied, CliError> {
    let api = Api::Grpc(object.kind_of().unwrap_or(Kind::Custom));
    let meta = object.meta();
    let field_manager = FIELD_MANAGER;
    let dry_run = how.dry_run;
    let transport = Transport { connection, field_manager, dry_run, api, namespace: &meta.namespace, name: &meta.name };
    merge(&transport, object, how.keeps_replicas).await
}

/// Creates the object, or patches the stored one.
async fn merge(transport: &Transport<'_>, object: &Object, keeps_replicas: bool) -> Result<Applied, CliError> {
    let manifest = PreparedManifest::new(object);
    let mut retries = 0;
    loop {
        let may_retry = retries < CONFLICT_RETRIES;
        retries += 1;
        let Some(live) = transport.get().await? else {
            match transport.create(&manifest).await {
                // Another client has created the object in between.
                Err(CliError::Client(error)) if error.is_already_exists() && may_retry => continue,
                created => return Ok(Applied { word: "created", object: created?.object }),
            }
        };

        if live.object.meta().deletion_timestamp.is_some() && retries == 1 {
            let name = objects::name(&live.object);
            print_warning!("{name} is being deleted, and nothing will make it anew: apply it again when it is gone");
        }

        let Some(mut patch) = manifest.patch(&live.json, transport.field_manager) else {
            return Ok(Applied { word: "unchanged", object: live.object });
        };
        if keeps_replicas {
            objects::remove_field(&mut patch, &["spec", "replicas"]);
        }

        match transport.patch(&manifest, &live, patch).await {
            Ok(patched) => return Ok(Applied { word: outcome(live.json, patched.json), object: patched.object }),
            Err(CliError::Client(error)) if (error.is_conflict() || error.is_not_found()) && may_retry => {}
            Err(error) => return Err(error),
        }
    }
}

/// The word for the result of a patch. A patch has no effect if it only repeats values in another spelling, or leaves
/// out defaults.
fn outcome(mut before: Value, mut after: Value) -> &'static str {
    // These fields can change without an apply.
    for path in [&["status"][..], &["metadata", "resourceVersion"], &["metadata", "managedFields"]] {
        objects::remove_field(&mut before, path);
        objects::remove_field(&mut after, path);
    }
    if before == after { "unchanged" } else { "configured" }
}

fn check_name(object: &Object) -> Result<(), CliError> {
    if object.meta().name.is_empty() {
        let hint = "apply needs metadata.name; with metadata.generateName use: minictl create -f FILE";
        return Err(CliError::usage(format!("a {} has no name", object.kind_of().unwrap_or(Kind::Custom)), hint));
    }
    Ok(())
}

/// Adds advice to an error of the server. The advice to delete the object and apply again is right only if the server
/// accepts the manifest as a new object. Otherwise the manifest itself is wrong, and the user would lose the object for
/// nothing.
async fn explain(connection: &Connection, object: &Object, error: CliError) -> CliError {
    let name = objects::name(object);
    match error {
        CliError::Client(ClientError::Invalid { .. }) if last_applied::has_too_many_names(object) => {
            let message = format!(
                "{name}: apply keeps the names of all values in an annotation, and they are longer than the {} bytes that annotations may have",
                validate::MAX_ANNOTATION_BYTES
            );
            CliError::usage(message, "create it by `minictl create -f`, and change it by `minictl replace -f`")
        }
        CliError::Client(ClientError::Invalid { operation, problems })
            if operation.to_string().starts_with("patch") && could_be_new(connection, object).await =>
        {
            let namespace = &object.meta().namespace;
            let flag = if namespace.is_empty() { String::new() } else { format!(" -n {namespace}") };
            let message = format!("{name} cannot become what the manifest says:\n  {}", problems.join("\n  "));
            let hint = match object.as_pod() {
                Some(_) => format!(
                    "replace it: minictl delete {name}{flag}, then apply again; files outside of its persistent volumes are lost"
                ),
                None => "give the object in the manifest another name: the present one keeps its data".to_owned(),
            };
            CliError::usage(message, hint)
        }
        other => other,
    }
}

/// Whether the server accepts the manifest as a new object. This is a dry run, in which the server may or may not
/// report that the name is taken. Both answers mean yes.
async fn could_be_new(connection: &Connection, object: &Object) -> bool {
    match connection.client.create_object(object.clone(), true).await {
        Ok(_) => true,
        Err(error) => error.is_already_exists(),
    }
}
