//! Finds the definitions of custom kinds, checks their objects, and converts objects between versions.

use std::{sync::Arc, time::Duration};

use minipod_apiserver_custom::{Converter, Definition, Version};
use minipod_apiserver_storage::error::ApiError;
use minipod_kube_schema::{elements, text};
use minipod_proto::{
    Kind,
    v1::{Document, Object},
};
use serde_json::{Value as Json, json};

use super::{Extensions, aside};
use crate::registry::{Changed, admission};

/// Time limit for a webhook that converts objects.
const CONVERSION_TIMEOUT: Duration = Duration::from_secs(30);

/// One version of a custom kind.
#[derive(Debug, Clone)]
pub struct Served {
    /// The definition of the kind.
    pub definition: Arc<Definition>,
    position: usize,
}

impl Served {
    /// The versions of a kind that clients can use.
    pub fn all(definition: &Arc<Definition>) -> impl Iterator<Item = Served> {
        let all =
            (0..definition.versions.len()).map(|position| Served { definition: Arc::clone(definition), position });
        all.filter(|served| served.version().is_served)
    }

    /// The version.
    pub fn version(&self) -> &Version {
        &self.definition.versions[self.position]
    }

    /// The version of the same kind in which objects are stored.
    #[must_use]
    pub fn stored(&self) -> Served {
        Served { definition: Arc::clone(&self.definition), position: self.definition.stored }
    }

    /// The prefix of the keys of this kind's objects: `GROUP/PLURAL/`.
    pub fn collection(&self) -> String {
        format!("{}/{}/", self.definition.group, self.definition.plural())
    }

    /// The name of the CustomResourceDefinition.
    pub fn name(&self) -> String {
        format!("{}.{}", self.definition.plural(), self.definition.group)
    }

    /// Applies the schema's defaults to the new state of an object in this version, and validates the result. `old` is
    /// the object's stored state, converted to this version. The parts that the write must not change are taken from
    /// `old`.
    ///
    /// # Errors
    /// When the object does not fit its schema.
    pub async fn settle(&self, old: Option<&Object>, mut new: Object, part: Changed) -> Result<Object, ApiError> {
        let (old, mut json) = (old.map(Object::to_json), new.to_json());
        if let (Changed::Status, Some(old)) = (part, &old) {
            json = with_status(old.clone(), json.get("status"));
        } else if self.version().has_status {
            json = with_status(json, old.as_ref().and_then(|old| old.get("status")));
        }
        self.version().complete(&mut json);
        let served = self.clone();
        let (problems, json) = aside(move || (served.version().problems(old.as_ref(), &json), json)).await?;
        admission::problems(&problems)?;
        new.as_document_mut().into_iter().zip([json]).for_each(|(document, json)| document.set_content(json));
        Ok(new)
    }
}

fn with_status(mut object: Json, status: Option<&Json>) -> Json {
    if let Json::Object(fields) = &mut object {
        fields.swap_remove("status");
        fields.extend(status.map(|status| ("status".to_owned(), status.clone())));
    }
    object
}

impl Extensions {
    /// All versions of custom kinds that clients can use.
    pub fn all_served(&self) -> Vec<Served> {
        let definitions =
            self.definitions.of_all(&self.registry.cache.all(Kind::CustomResourceDefinition), Definition::read);
        definitions.iter().flat_map(Served::all).collect()
    }

    /// The custom kind with this plural name in this group and version, if there is one.
    ///
    /// # Errors
    /// When the store cannot be read.
    pub async fn served(&self, api_version: &str, plural: &str) -> Result<Option<Served>, ApiError> {
        let Some((group, _)) = api_version.split_once('/').filter(|(group, _)| Kind::is_custom_group(group)) else {
            return Ok(None);
        };
        let find = || {
            let entry = self.registry.cache.get(Kind::CustomResourceDefinition, &format!("{plural}.{group}"))?;
            let definition = self.definitions.of(&entry, Definition::read).filter(|found| found.group == group)?;
            Served::all(&definition).find(|served| served.version().api_version == api_version)
        };
        if let Some(served) = find() {
            return Ok(Some(served));
        }
        // Another API server may have stored the definition a moment ago.
        self.registry.catch_up().await?;
        Ok(find())
    }

    /// Checks that objects of a custom kind may still be created.
    ///
    /// # Errors
    /// When the kind's definition is being deleted, or is gone.
    pub fn check_open(&self, served: &Served) -> Result<(), ApiError> {
        match self.registry.cache.get(Kind::CustomResourceDefinition, &served.name()) {
            Some(entry) if entry.object.meta().deletion_timestamp.is_none() => Ok(()),
            _ => Err(ApiError::Forbidden(format!("the definition {} is being deleted", served.name()))),
        }
    }

    /// As [`Extensions::convert`], for one object. If `to` is `None`, the object is returned unchanged.
    ///
    /// # Errors
    /// As [`Extensions::convert`].
    pub async fn convert_one(&self, to: Option<&Served>, mut object: Object) -> Result<Object, ApiError> {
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
    pub async fn convert(&self, to: &Served, objects: &mut [Object]) -> Result<(), ApiError> {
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
