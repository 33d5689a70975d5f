//! `minictl apply`: creates or updates objects so that they match their manifests.
//!
//! By default this is kubectl's client-side apply. For each object:
//!
//! 1. [`transport`] reads the live object from the API server, or creates it if it does not exist.
//! 2. [`prepared`] computes a three-way patch from the manifest, the live object and the previously applied manifest,
//!    which is recorded in an annotation (see [`last_applied`]).
//! 3. [`transport`] sends the patch. A conflict with another client restarts from step 1.
//!
//! With `--server-side`, the API server does the merge instead: see [`server_side`].

mod last_applied;
mod prepared;
mod server_side;
mod transport;

use std::collections::HashSet;

use clap::{ArgAction, Args};
use minipod_client::ClientError;
use minipod_proto::error_reason::ErrorReason;
use minipod_proto::v1::Object;
use minipod_proto::{Kind, injected_sidecars, validate};
use serde_json::Value;

pub use self::last_applied::LAST_APPLIED;
use crate::args::{Format, SimpleFormat, dry_run, dry_run_note};
use crate::connection::Connection;
use crate::console::{self, print, print_warning};
use crate::error::CliError;
use crate::resources::ResourceCatalog;
use crate::{manifests, objects};
use prepared::PreparedManifest;
use transport::{Api, Transport};

/// How many times `apply` retries after a conflict with another client's concurrent write.
const CONFLICT_RETRIES: usize = 3;
const FIELD_MANAGER: &str = "minictl";

/// The arguments of `minictl apply`.
#[derive(Debug, Args)]
pub struct ApplyArgs {
    /// Manifest file, directory of manifests (*.yaml, *.yml, *.json), or - for stdin. Can be repeated.
    #[arg(short, long = "filename", required = true, value_name = "FILE")]
    pub files: Vec<String>,
    /// Process the directories given with -f recursively.
    #[arg(short = 'R', long)]
    pub recursive: bool,
    /// Validate the request on the server without persisting it.
    #[arg(long, value_parser = dry_run, value_name = "MODE", num_args = 0..=1, require_equals = true,
        default_value = "none", default_missing_value = "server", hide_default_value = true, action = ArgAction::Set)]
    pub dry_run: bool,
    /// Use server-side apply, which rejects changes to fields owned by another field manager.
    #[arg(long)]
    pub(crate) server_side: bool,
    /// With --server-side, force the changes despite conflicts.
    #[arg(long, requires = "server_side")]
    pub(crate) force_conflicts: bool,
    /// Name of the manager used to track field ownership.
    #[arg(long, value_name = "NAME", default_value = FIELD_MANAGER)]
    pub(crate) field_manager: String,
    /// Output format for the resulting objects: json, yaml, name or jsonpath=TEMPLATE [default: one line each].
    #[arg(short, long, value_name = "FORMAT", value_parser = parse_output_format)]
    pub output: Option<Format>,
}

fn parse_output_format(text: &str) -> Result<Format, String> {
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
    pub outcome: &'static str,
    /// The object as the server has it now, or would have it after a dry run.
    pub object: Object,
}

impl Applied {
    /// Whether the object was created or changed.
    pub fn has_changed(&self) -> bool {
        self.outcome != "unchanged"
    }
}

/// The options of [`apply_built_in`].
#[derive(Clone, Copy)]
pub struct ApplyOptions {
    /// Whether the API server only validates the write.
    pub dry_run: bool,
    /// Whether an existing workload keeps its replica count, whatever the manifest says.
    pub keeps_replicas: bool,
}

/// Applies every object. Continues after an error, and fails at the end.
pub async fn run(connection: &Connection, options: &ApplyArgs) -> Result<(), CliError> {
    let connection = &connection.with_field_manager(&options.field_manager)?;
    let objects = manifests::read_for_apply(connection, &options.files, options.recursive).await?;
    let objects: Vec<Object> =
        objects.into_iter().map(manifests::for_creation).map(without_injected_sidecars).collect::<Result<_, _>>()?;
    let total = objects.len();

    // A dry run does not persist ServiceAccounts, so the server rejects a pod whose ServiceAccount is new in the same
    // manifests. The loop below reports such a pod as created.
    let dry_run_accounts = if options.dry_run { service_account_keys(&objects) } else { HashSet::new() };

    let mut errors = Vec::new();
    let mut catalog = ResourceCatalog::default();
    let mut results = Vec::new();

    for group in manifests::creation_groups(objects) {
        let created = if can_create_in_batch(&group, options) {
            create_missing(connection, &group).await
        } else {
            vec![false; group.len()]
        };

        for (object, was_created) in group.into_iter().zip(created) {
            let name = objects::name(&object);

            // Open kinds (those without a Rust type) and custom resources go through the Kubernetes HTTP API.
            let is_http = options.server_side || object.kind_of().is_none_or(Kind::is_open);

            // A very large CustomResourceDefinition does not fit into the last-applied annotation.
            let is_server_side = options.server_side || (is_http && last_applied::exceeds_size_limit(&object));

            let result = if was_created {
                Ok(Applied { outcome: "created", object: object.clone() })
            } else if is_server_side {
                server_side::apply(connection, &mut catalog, &object, options).await
            } else {
                apply_client_side(connection, &mut catalog, &object, options).await
            };

            let applied = match result {
                Ok(applied) => {
                    // Kubernetes' HTTP API sends the warnings about a manifest itself.
                    if applied.has_changed() && !is_http {
                        manifests::warn(&object);
                    }
                    applied
                }
                Err(error)
                    if missing_service_account(&object, &error).is_some_and(|key| dry_run_accounts.contains(&key)) =>
                {
                    Applied { outcome: "created", object }
                }
                Err(error) => {
                    errors.push(if is_http { error } else { with_hint(connection, &object, error).await });
                    continue;
                }
            };

            if options.output.is_some() {
                results.push(applied.object);
            } else {
                print(&format!("{name} {}{}\n", applied.outcome, dry_run_note(options.dry_run)))?;
            }
        }
    }

    if let Some(format) = &options.output {
        console::print_objects(format, &results, total == 1)?;
    }

    console::report_all(errors, total)
}

/// The `namespace/name` of each ServiceAccount among `objects`.
fn service_account_keys(objects: &[Object]) -> HashSet<String> {
    objects.iter().filter(|object| object.kind_of() == Some(Kind::ServiceAccount)).map(Object::key).collect()
}

/// Whether the new pods in `group` can be created in a single request. Only pods form groups of several objects.
///
/// A dry run cannot use this shortcut, because a dry-run create may succeed for a pod that already exists. Neither can
/// `-o`, because the batch request returns only names.
fn can_create_in_batch(group: &[Object], options: &ApplyArgs) -> bool {
    group.len() > 1 && !options.dry_run && options.output.is_none() && !options.server_side
}

/// Removes the injected sidecars (`helpers` in the API) from an exported pod. Otherwise `apply` would merge an old
/// version of a sidecar with the current one, and the result might be invalid.
fn without_injected_sidecars(mut object: Object) -> Result<Object, CliError> {
    if let Some(pod) = object.as_pod_mut() {
        injected_sidecars::hide(pod)?;
    }
    Ok(object)
}

/// `namespace/name` of a pod's service account, if the error says that this account does not exist.
fn missing_service_account(object: &Object, error: &CliError) -> Option<String> {
    let pod = object.as_pod()?;
    if error.reason() != Some(ErrorReason::ServiceAccountMissing) {
        return None;
    }

    Some(format!("{}/{}", object.meta().namespace, pod.spec().service_account_name))
}

/// Creates the pods that do not exist yet, with the annotation for the next `apply`. Returns for each pod whether it
/// was created. The caller passes the other pods to [`apply_client_side`], which updates them or reports their errors.
/// Does nothing if a pod has no name.
async fn create_missing(connection: &Connection, pods: &[Object]) -> Vec<bool> {
    if pods.iter().any(|pod| pod.meta().name.is_empty()) {
        return vec![false; pods.len()];
    }

    let annotated = pods.iter().map(|pod| PreparedManifest::new(pod).annotated()).collect();
    let results = connection.client.create_many(annotated, false).await;
    results.iter().map(Result::is_ok).collect()
}

/// Applies one object with a client-side three-way merge.
async fn apply_client_side(
    connection: &Connection,
    catalog: &mut ResourceCatalog,
    object: &Object,
    options: &ApplyArgs,
) -> Result<Applied, CliError> {
    check_name(object)?;

    let (resource, namespace) = catalog.resource_and_namespace(connection, object).await?;
    let mut object = object.clone();
    if let Some(meta) = object.meta_mut()
        && resource.is_namespaced
    {
        meta.namespace.clone_from(&namespace);
    }

    let api = match object.kind_of() {
        Some(kind) if !kind.is_open() => Api::Grpc(kind),
        _ => Api::Http(resource),
    };
    let transport = Transport {
        connection,
        field_manager: &options.field_manager,
        dry_run: options.dry_run,
        api,
        namespace: &namespace,
        name: &object.meta().name,
    };

    let keeps_replicas = false;
    create_or_patch(&transport, &object, keeps_replicas).await
}

/// Applies a complete object of a built-in kind on behalf of another command, such as `compose up`.
pub async fn apply_built_in(
    connection: &Connection,
    object: &Object,
    options: ApplyOptions,
) -> Result<Applied, CliError> {
    let meta = object.meta();
    let transport = Transport {
        connection,
        field_manager: FIELD_MANAGER,
        dry_run: options.dry_run,
        api: Api::Grpc(object.kind_of().unwrap_or(Kind::Custom)),
        namespace: &meta.namespace,
        name: &meta.name,
    };

    create_or_patch(&transport, object, options.keeps_replicas).await
}

/// The patch that [`apply_built_in`] would send for the stored object `live`. `None` if it would send none.
pub fn patch_for(object: &Object, live: &Object) -> Option<Value> {
    PreparedManifest::new(object).patch(&objects::json(live), FIELD_MANAGER)
}

/// Creates the object, or patches the stored one.
async fn create_or_patch(
    transport: &Transport<'_>,
    object: &Object,
    keeps_replicas: bool,
) -> Result<Applied, CliError> {
    let manifest = PreparedManifest::new(object);

    let mut attempt = 0;
    loop {
        attempt += 1;
        let may_retry = attempt <= CONFLICT_RETRIES;

        let Some(live) = transport.get().await? else {
            match transport.create(&manifest).await {
                // Another client has created the object in between.
                Err(CliError::Client(error)) if error.is_already_exists() && may_retry => continue,
                created => return Ok(Applied { outcome: "created", object: created?.object }),
            }
        };

        if live.object.meta().deletion_timestamp.is_some() && attempt == 1 {
            let name = objects::name(&live.object);
            print_warning!("{name} is being deleted, and nothing will make it anew: apply it again when it is gone");
        }

        let Some(mut patch) = manifest.patch(&live.json, transport.field_manager) else {
            return Ok(Applied { outcome: "unchanged", object: live.object });
        };
        if keeps_replicas {
            objects::remove_field(&mut patch, &["spec", "replicas"]);
        }

        match transport.patch(&manifest, &live, patch).await {
            Ok(patched) => return Ok(Applied { outcome: outcome(live.json, patched.json), object: patched.object }),
            Err(CliError::Client(error)) if (error.is_conflict() || error.is_not_found()) && may_retry => {}
            Err(error) => return Err(error),
        }
    }
}

/// Returns `configured` or `unchanged`. A patch has no effect if it only restates values in a different notation or
/// omits defaults.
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

/// Adds a hint to a server error. It suggests deleting and reapplying only if the server would accept the manifest as a
/// new object. Otherwise the manifest itself is invalid, and the user would lose the object for nothing.
async fn with_hint(connection: &Connection, object: &Object, error: CliError) -> CliError {
    let name = objects::name(object);
    match error {
        CliError::Client(ClientError::Invalid { .. }) if last_applied::exceeds_size_limit(object) => {
            let message = format!(
                "{name}: apply keeps the names of all values in an annotation, and they are longer than the {} bytes that annotations may have",
                validate::MAX_ANNOTATION_BYTES
            );
            CliError::usage(message, "create it by `minictl create -f`, and change it by `minictl replace -f`")
        }
        CliError::Client(ClientError::Invalid { operation, problems })
            if operation.verb() == "patch" && is_valid_as_new_object(connection, object).await =>
        {
            let namespace = &object.meta().namespace;
            let namespace_flag = if namespace.is_empty() { String::new() } else { format!(" -n {namespace}") };
            let message = format!("{name} cannot become what the manifest says:\n  {}", problems.join("\n  "));
            let hint = match object.as_pod() {
                Some(_) => format!(
                    "replace it: minictl delete {name}{namespace_flag}, then apply again; files outside of its persistent volumes are lost"
                ),
                None if object.as_claim().is_some() => format!(
                    "write the present values into the manifest: minictl get {name}{namespace_flag} -o yaml. A PVC with \
                     another name would start empty"
                ),
                None => "give the object in the manifest another name: the present one keeps its data".to_owned(),
            };
            CliError::usage(message, hint)
        }
        other => other,
    }
}

/// Whether the server accepts the manifest as a new object. This is a dry run, in which the server may or may not
/// report that the name is taken. Both responses mean yes.
async fn is_valid_as_new_object(connection: &Connection, object: &Object) -> bool {
    match connection.client.create_object(object.clone(), true).await {
        Ok(_) => true,
        Err(error) => error.is_already_exists(),
    }
}
