//! Looks up CustomResourceDefinitions, validates custom resources, and converts them between versions.

use std::{sync::Arc, time::Duration};

use futures_util::future::BoxFuture;
use minipod_api_types::{JsonField, WebhookClientConfig};
use minipod_apiserver_cache::entry::CachedObject;
use minipod_apiserver_custom::{Converter, Definition, definition, is_undecodable, metadata_problems};
use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_storage::error::ApiError;
use minipod_kube_schema::{elements, text};
use minipod_proto::{
    Kind,
    v1::{Document, Object},
};
use serde_json::{Value as Json, json};

use super::{Extensions, run_blocking};
use crate::resource::{ApiResource, CustomVersion};

/// Timeout for a conversion webhook.
const CONVERSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Checks a custom resource against the schema and the rules of its version. `old` is its stored state in that version.
///
/// # Errors
/// [`ApiError::Invalid`] with the validation errors, or a rejection if Go clients could not read the object.
pub(crate) async fn validate_custom(
    custom: &CustomVersion,
    old: Option<&ObjectDraft>,
    new: &ObjectDraft,
) -> Result<(), ApiError> {
    // A stored object stays valid, so that a client can always change its metadata.
    if old.is_some_and(|old| old.has_same_content(new)) {
        return Ok(());
    }

    let old = old.map(ObjectDraft::to_json);
    let new = new.to_json();
    let custom = custom.clone();
    let problems = run_blocking(move || custom.version().problems(old.as_ref(), &new)).await?;
    match problems.iter().find(|problem| is_undecodable(problem)) {
        Some(problem) => Err(ApiError::Refused { code: 400, message: problem.to_string() }),
        None => ApiError::unless_valid(problems),
    }
}

impl Extensions {
    /// All versions of custom kinds that clients can use.
    pub fn custom_versions(&self) -> Vec<CustomVersion> {
        let definitions =
            self.definitions.of_all(&self.registry.cache.all(Kind::CustomResourceDefinition), Definition::read);
        definitions.iter().flat_map(CustomVersion::all).collect()
    }

    /// The `openAPIV3Schema` of a version as it is stored. Unlike the parsed schema, it has the descriptions.
    pub fn stored_schema(&self, served: &CustomVersion) -> Option<Json> {
        let mut stored =
            self.registry.cache.get(Kind::CustomResourceDefinition, &served.name())?.object.peek().to_json();
        let position = served.definition.position(&served.version().api_version)?;
        let version = stored.pointer_mut(&format!("/spec/versions/{position}"))?;
        Some(version.pointer_mut("/schema/openAPIV3Schema").map(Json::take).unwrap_or_default())
    }

    fn definition(&self, group: &str, plural: &str) -> Option<Arc<Definition>> {
        let entry = self.registry.cache.get(Kind::CustomResourceDefinition, &format!("{plural}.{group}"))?;
        self.definitions.of(&entry, Definition::read)
    }

    /// The other CRDs in the same API group as the CRD `name`.
    fn siblings(&self, name: &str) -> Vec<Arc<CachedObject>> {
        let group = |name: &str| name.split_once('.').map(|(_, group)| group.to_owned());
        let own_group = group(name);
        let all = self.registry.cache.all(Kind::CustomResourceDefinition);
        all.iter().filter(|entry| entry.key != name && group(&entry.key) == own_group).cloned().collect()
    }

    /// Records in a CRD's status those of its names that no other CRD uses.
    pub(crate) fn accept_names(&self, old: Option<&ObjectDraft>, new: &mut ObjectDraft) {
        let siblings = self.siblings(&new.meta().name);
        let siblings: Vec<_> =
            siblings.iter().filter_map(|entry| self.definitions.of(entry, Definition::read)).collect();
        let taken: Vec<&Json> =
            siblings.iter().filter(|sibling| sibling.is_established).map(|sibling| &sibling.names).collect();
        new.edit_json(|json| {
            definition::accept_names(&old.map(ObjectDraft::to_json).unwrap_or_default(), json, &taken)
        });
    }

    /// The CRDs that have a name conflict in the same API group as the CRD `name`.
    pub fn waiting_definitions(&self, name: &str) -> Vec<String> {
        let waits = |entry: &Arc<CachedObject>| definition::waits_for_names(&entry.object.to_json());
        self.siblings(name).into_iter().filter(waits).map(|entry| entry.key.clone()).collect()
    }

    /// The custom kind with this plural name in this group and version, if there is one.
    ///
    /// # Errors
    /// When the datastore cannot be read.
    pub async fn custom_version(&self, api_version: &str, plural: &str) -> Result<Option<CustomVersion>, ApiError> {
        let Some((group, _)) = api_version.split_once('/').filter(|(group, _)| Kind::is_custom_group(group)) else {
            return Ok(None);
        };
        let find = || {
            let definition = self.definition(group, plural).filter(|found| found.group == group)?;
            CustomVersion::all(&definition).find(|served| served.version().api_version == api_version)
        };
        if let Some(served) = find() {
            return Ok(Some(served));
        }

        // Another API server may have stored the definition a moment ago.
        self.registry.catch_up().await?;
        Ok(find())
    }

    /// The resource through which the control plane writes a stored object. For a custom resource that is the version
    /// that the object has, so that the write needs no conversion webhook.
    pub fn resource_of(&self, kind: Kind, key: &str) -> ApiResource {
        let own_version = || {
            let (group, rest) = key.split_once('/').filter(|_| kind == Kind::Custom)?;
            let (plural, _) = rest.split_once('/')?;
            let definition = self.definition(group, plural)?;
            let stored = self.registry.cache.get(kind, key);
            let document = stored.as_ref().and_then(|entry| entry.object.as_document());
            Some(CustomVersion::named_or_storage(definition, document.map_or("", |document| &document.api_version)))
        };
        own_version().map_or(ApiResource::BuiltIn(kind), ApiResource::Custom)
    }

    /// Checks that objects of a custom kind may still be created.
    ///
    /// # Errors
    /// When the kind's definition is being deleted, or is gone.
    pub fn check_not_terminating(&self, served: &CustomVersion) -> Result<(), ApiError> {
        let name = served.name();
        let definition = self.registry.cache.get(Kind::CustomResourceDefinition, &name);
        if definition.is_some_and(|entry| entry.object.meta().deletion_timestamp.is_none()) {
            return Ok(());
        }
        let message = format!("create not allowed while custom resource definition is terminating: {name}");
        Err(ApiError::Refused { code: 405, message })
    }

    /// Same as [`Extensions::convert`], for one object. If `to` is `None`, the object is returned unchanged.
    ///
    /// # Errors
    /// Same as [`Extensions::convert`].
    pub async fn convert_one(&self, to: Option<&CustomVersion>, mut object: Object) -> Result<Object, ApiError> {
        if let Some(to) = to {
            self.convert(to, std::slice::from_mut(&mut object)).await?;
        }
        Ok(object)
    }

    /// Same as [`Extensions::convert`]. An object that has the version already is not parsed again.
    pub(crate) async fn convert_draft(&self, to: &CustomVersion, object: &mut ObjectDraft) -> Result<(), ApiError> {
        let version = to.version();
        if object.maybe_without_text().as_document().is_some_and(|own| own.api_version == version.api_version) {
            object.edit_json(|json| version.complete(json));
        } else {
            *object = self.convert_one(Some(to), object.to_object()).await?.into();
        }
        Ok(())
    }

    /// Converts custom resources to the version `to`. Each object first gets the defaults of its current version. After
    /// the conversion it loses the fields that the new version lacks.
    ///
    /// # Errors
    /// When the kind's conversion webhook fails.
    pub fn convert<'a>(
        &'a self,
        to: &'a CustomVersion,
        objects: &'a mut [Object],
    ) -> BoxFuture<'a, Result<(), ApiError>> {
        Box::pin(async move {
            let definition = &to.definition;
            let wanted = &to.version().api_version;
            let mut others: Vec<(&mut Document, Json)> = Vec::new();
            for document in objects.iter_mut().filter_map(Object::as_document_mut) {
                let mut json = document.to_json();
                if let Some(own) = definition.position(&document.api_version) {
                    definition.versions[own].complete(&mut json);
                }
                if document.api_version == *wanted { document.set_content(json) } else { others.push((document, json)) }
            }

            if let Some(converter) = definition.converter.as_ref().filter(|_| !others.is_empty()) {
                let failed = |why| ApiError::Refused {
                    code: 500,
                    message: format!("conversion webhook for {} failed: {why}", to.name()),
                };

                let sent = others.iter().map(|(_, json)| json).collect();
                let converted = self.call_conversion_webhook(converter, wanted, sent).await.map_err(failed)?;
                for ((document, json), new) in others.iter_mut().zip(converted) {
                    // Of the metadata, a webhook may change only these two fields.
                    let [labels, annotations] =
                        ["labels", "annotations"].map(|name| serde_json::from_value(new["metadata"][name].clone()));
                    let meta = document.meta_mut();
                    (meta.labels, meta.annotations, *json) =
                        (labels.unwrap_or_default(), annotations.unwrap_or_default(), new);
                }
            }

            for (document, mut json) in others {
                // As in Kubernetes, a reader of another version gets only the defaults of the stored one.
                if definition.versions[definition.stored].api_version == *wanted {
                    to.version().complete(&mut json);
                } else {
                    to.version().prune(&mut json);
                }
                document.api_version.clone_from(wanted);
                document.set_content(json);
            }
            Ok(())
        })
    }

    async fn call_conversion_webhook(
        &self,
        converter: &Converter,
        wanted: &str,
        objects: Vec<&Json>,
    ) -> Result<Vec<Json>, String> {
        let request = json!({"desiredAPIVersion": wanted, "objects": objects});
        let api_version = format!("apiextensions.k8s.io/{}", converter.review_version);
        let mut config = WebhookClientConfig::default();

        // An invalid value makes the call fail.
        config.read(converter.client_config.clone(), &mut Vec::new());
        let response =
            self.send_review(&config, (&api_version, "ConversionReview"), request, CONVERSION_TIMEOUT).await?;
        if response["result"]["status"] != "Success" {
            return Err(format!("{:.1000}", text(&response["result"]["message"])));
        }

        let converted = elements(&response["convertedObjects"]);
        let is_same = |(old, new): (&&Json, &Json)| {
            let keeps = |name: &&str| text(&new["metadata"][name]) == text(&old["metadata"][name]);
            new["apiVersion"] == wanted && new["kind"] == old["kind"] && ["name", "namespace", "uid"].iter().all(keeps)
        };

        if converted.len() != objects.len() || !objects.iter().zip(converted).all(is_same) {
            let count = objects.len();
            return Err(format!(
                "want the same {count} objects back, with their kinds and names, in the version {wanted}"
            ));
        }

        for (old, new) in objects.iter().zip(converted) {
            let problems = metadata_problems(&new["metadata"]);
            if let Some(problem) =
                problems.iter().find(|problem| !metadata_problems(&old["metadata"]).contains(problem))
            {
                return Err(format!("it returned invalid metadata: {problem}"));
            }
        }

        Ok(converted.to_vec())
    }
}
