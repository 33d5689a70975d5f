//! Finds the definitions of custom kinds, checks their objects, and converts objects between versions.

use std::time::Duration;

use minipod_apiserver_custom::{Converter, Definition};
use minipod_apiserver_kinds::has_same_content;
use minipod_apiserver_storage::error::ApiError;
use minipod_kube_schema::{elements, text};
use minipod_proto::{
    Kind,
    v1::{Document, Object},
};
use serde_json::{Value as Json, json};

use super::{Extensions, run_blocking};
use crate::resource::{ApiResource, CustomVersion};

/// Time limit for a webhook that converts objects.
const CONVERSION_TIMEOUT: Duration = Duration::from_secs(30);

/// Checks a custom resource against the schema and the rules of its version. `old` is its stored state in that version.
///
/// # Errors
/// [`ApiError::Invalid`] with the problems.
pub(crate) async fn validate_custom(
    custom: &CustomVersion,
    old: Option<&Object>,
    new: &Object,
) -> Result<(), ApiError> {
    // A stored object stays valid, so that a client can always change its metadata.
    if old.is_some_and(|old| has_same_content(old, new)) {
        return Ok(());
    }
    let old = old.map(Object::to_json);
    let new = new.to_json();
    let custom = custom.clone();
    ApiError::unless_valid(run_blocking(move || custom.version().problems(old.as_ref(), &new)).await?)
}

impl Extensions {
    /// All versions of custom kinds that clients can use.
    pub fn custom_versions(&self) -> Vec<CustomVersion> {
        let definitions =
            self.definitions.of_all(&self.registry.cache.all(Kind::CustomResourceDefinition), Definition::read);
        definitions.iter().flat_map(CustomVersion::all).collect()
    }

    /// The custom kind with this plural name in this group and version, if there is one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn custom_version(&self, api_version: &str, plural: &str) -> Result<Option<CustomVersion>, ApiError> {
        let Some((group, _)) = api_version.split_once('/').filter(|(group, _)| Kind::is_custom_group(group)) else {
            return Ok(None);
        };
        let find = || {
            let entry = self.registry.cache.get(Kind::CustomResourceDefinition, &format!("{plural}.{group}"))?;
            let definition = self.definitions.of(&entry, Definition::read).filter(|found| found.group == group)?;
            CustomVersion::all(&definition).find(|served| served.version().api_version == api_version)
        };
        if let Some(served) = find() {
            return Ok(Some(served));
        }
        // Another API server may have stored the definition a moment ago.
        self.registry.catch_up().await?;
        Ok(find())
    }

    /// The resource through which the cluster itself writes a stored object. For a custom resource that is the version
    /// that the object has, so that the write needs no conversion webhook.
    pub fn resource_of(&self, kind: Kind, key: &str) -> ApiResource {
        let own_version = || {
            let (group, rest) = key.split_once('/').filter(|_| kind == Kind::Custom)?;
            let (plural, _) = rest.split_once('/')?;
            let entry = self.registry.cache.get(Kind::CustomResourceDefinition, &format!("{plural}.{group}"))?;
            let definition = self.definitions.of(&entry, Definition::read)?;
            let stored = self.registry.cache.get(kind, key);
            let api_version = stored.as_ref().and_then(|it| it.object.as_document()).map_or("", |it| &it.api_version);
            Some(CustomVersion::named_or_storage(definition, api_version))
        };
        own_version().map_or(ApiResource::BuiltIn(kind), ApiResource::Custom)
    }

    /// Checks that objects of a custom kind may still be created.
    ///
    /// # Errors
    /// When the kind's definition is being deleted, or is gone.
    pub fn check_open(&self, served: &CustomVersion) -> Result<(), ApiError> {
        match self.registry.cache.get(Kind::CustomResourceDefinition, &served.name()) {
            Some(entry) if entry.object.meta().deletion_timestamp.is_none() => Ok(()),
            _ => Err(ApiError::Forbidden(format!("the definition {} is being deleted", served.name()))),
        }
    }

    /// As [`Extensions::convert`], for one object. If `to` is `None`, the object is returned unchanged.
    ///
    /// # Errors
    /// As [`Extensions::convert`].
    pub async fn convert_one(&self, to: Option<&CustomVersion>, mut object: Object) -> Result<Object, ApiError> {
        if let Some(to) = to {
            Box::pin(self.convert(to, std::slice::from_mut(&mut object))).await?;
        }
        Ok(object)
    }

    /// Converts custom resources to the version `to`. Each object first gets the defaults of its present version. After
    /// the conversion it loses the fields that the new version lacks.
    ///
    /// # Errors
    /// When the kind's conversion webhook fails.
    pub async fn convert(&self, to: &CustomVersion, objects: &mut [Object]) -> Result<(), ApiError> {
        let (definition, wanted) = (&to.definition, &to.version().api_version);
        let mut others: Vec<(&mut Document, Json)> = Vec::new();
        for document in objects.iter_mut().filter_map(Object::as_document_mut) {
            let mut json = document.to_json();
            definition
                .position(&document.api_version)
                .into_iter()
                .for_each(|own| definition.versions[own].complete(&mut json));
            if document.api_version == *wanted { document.set_content(json) } else { others.push((document, json)) }
        }
        if let Some(converter) = definition.converter.as_ref().filter(|_| !others.is_empty()) {
            let failed = |why| ApiError::Refused {
                code: 500,
                message: format!("conversion webhook for {} failed: {why}", to.name()),
            };
            let converted = self
                .ask_converter(converter, wanted, others.iter().map(|(_, json)| json).collect())
                .await
                .map_err(failed)?;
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
            to.version().complete(&mut json);
            document.api_version.clone_from(wanted);
            document.set_content(json);
        }
        Ok(())
    }

    async fn ask_converter(
        &self,
        converter: &Converter,
        wanted: &str,
        objects: Vec<&Json>,
    ) -> Result<Vec<Json>, String> {
        let request = json!({"desiredAPIVersion": wanted, "objects": objects});
        let api_version = format!("apiextensions.k8s.io/{}", converter.review_version);
        let response =
            self.ask(&converter.client_config, (&api_version, "ConversionReview"), request, CONVERSION_TIMEOUT).await?;
        if response["result"]["status"] != "Success" {
            return Err(format!("{:.1000}", text(&response["result"]["message"])));
        }
        let converted = elements(&response["convertedObjects"]);
        let is_same = |(old, new): (&&Json, &Json)| {
            new["apiVersion"] == wanted && new["metadata"]["uid"] == old["metadata"]["uid"]
        };
        if converted.len() != objects.len() || !objects.iter().zip(converted).all(is_same) {
            return Err(format!("want the same {} objects back, in the version {wanted}", objects.len()));
        }
        Ok(converted.to_vec())
    }
}
