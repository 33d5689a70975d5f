//! Filters the objects in a list or watch by namespace, label selector and field selector.

use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    Kind,
    selector::{FieldSelector, LabelSelector, SelectorError},
};

use crate::{entry::CachedObject, state::key_prefix};

/// The selection criteria of a list or watch request.
#[derive(Debug, Clone)]
pub struct Filter {
    /// For custom resources, the kind's key prefix `GROUP/PLURAL/`. Otherwise empty.
    pub collection: String,
    /// The namespace; empty means all namespaces.
    pub namespace: String,
    /// The label selector.
    pub labels: LabelSelector,
    /// The field selector.
    pub fields: FieldSelector,
}

impl Filter {
    /// Parses the filter of a request.
    ///
    /// # Errors
    /// When the namespace or a selector is invalid.
    pub fn parse(kind: Kind, namespace: &str, labels: &str, fields: &str) -> Result<Filter, ApiError> {
        Filter::with_fields(kind, namespace, labels, FieldSelector::parse(kind, fields))
    }

    /// Like [`Filter::parse`], with the result of parsing the field selector.
    ///
    /// # Errors
    /// As [`Filter::parse`].
    pub fn with_fields(
        kind: Kind,
        namespace: &str,
        labels: &str,
        fields: Result<FieldSelector, SelectorError>,
    ) -> Result<Filter, ApiError> {
        minipod_apiserver_storage::keys::check_range(kind, namespace)?;
        let labels =
            LabelSelector::parse(labels).map_err(|e| ApiError::invalid_field("labelSelector", e.to_string()))?;
        let fields = fields.map_err(|e| ApiError::invalid_field("fieldSelector", e.to_string()))?;
        Ok(Filter { collection: String::new(), namespace: namespace.to_owned(), labels, fields })
    }

    /// The key prefix of all objects that the filter can select.
    pub fn prefix(&self) -> String {
        format!("{}{}", self.collection, key_prefix(&self.namespace))
    }

    /// Selects all objects of a kind.
    ///
    /// # Errors
    /// Never; the selectors are empty.
    pub fn everything(kind: Kind) -> Result<Filter, ApiError> {
        Filter::parse(kind, "", "", "")
    }

    /// Whether the filter selects an object.
    pub fn matches(&self, entry: &CachedObject) -> bool {
        (self.namespace.is_empty() || self.namespace == entry.namespace())
            && entry.key.starts_with(&self.collection)
            && self.selects_entry(entry)
    }

    /// Whether the selectors match an object. It decodes as little of the object as it can.
    pub(super) fn selects_entry(&self, entry: &CachedObject) -> bool {
        self.fields.exact("metadata.name").is_none_or(|name| entry.key.ends_with(name))
            && (self.labels.is_everything() || self.labels.matches(&entry.object.labels()))
            && self.selects_fields(entry)
    }

    fn selects_fields(&self, entry: &CachedObject) -> bool {
        match self.node() {
            Some(node) if self.fields.comparisons() == 1 => entry.node() == node,
            _ => self.fields.is_everything() || self.fields.matches(&entry.object),
        }
    }

    /// Whether an object with this key is in the selected collection and namespace.
    pub(super) fn has_key(&self, key: &str) -> bool {
        let is_in_namespace = |key: &str| key.split_once('/').is_some_and(|(namespace, _)| namespace == self.namespace);
        key.strip_prefix(&self.collection).is_some_and(|key| self.namespace.is_empty() || is_in_namespace(key))
    }

    /// Whether the filter has selectors, in which case matching needs more than the object's key.
    pub fn selects(&self) -> bool {
        !self.labels.is_everything() || !self.fields.is_everything()
    }

    /// The node, if the filter selects only the pods of one node.
    pub(super) fn node(&self) -> Option<&str> {
        self.fields.exact("spec.nodeName").filter(|node| !node.is_empty())
    }
}
