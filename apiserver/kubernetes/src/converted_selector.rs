//! Field selectors for custom kinds with a conversion webhook. Such a selector refers to fields in the client's API
//! version, which the stored objects may lack. So the cache cannot apply it, and this module applies it after the
//! conversion.

use std::collections::HashMap;

use minipod_apiserver_cache::{Filter, wire::EncodedList};
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    Kind,
    selector::FieldSelector,
    v1::{ListRequest, Object, watch_event::Type},
};

use crate::{
    KubernetesApi,
    read::{chunk_length, objects},
    scope::RequestScope,
};

/// A field selector that needs converted objects.
pub struct ConvertedSelector {
    fields: FieldSelector,
    /// For a watch: the objects that the client has, by key.
    shown: HashMap<String, Object>,
}

impl ConvertedSelector {
    /// Takes the field selector out of a filter, if it needs converted objects.
    pub fn take(scope: &RequestScope, filter: &mut Filter) -> Option<ConvertedSelector> {
        scope.resource.custom()?.definition.converter.as_ref()?;
        let of_metadata = ["metadata.name", "metadata.namespace"].iter().filter_map(|name| filter.fields.exact(name));
        if of_metadata.count() == filter.fields.comparisons() {
            return None;
        }
        // This selects all objects. Unlike an empty selector, it keeps a list from counting the remaining ones.
        let all = FieldSelector::parse(Kind::Custom, "metadata.name!=").ok()?;
        Some(ConvertedSelector { fields: std::mem::replace(&mut filter.fields, all), shown: HashMap::new() })
    }

    /// Removes non-matching objects from a list page. Returns the others in the client's version.
    async fn select(
        &self,
        api: &KubernetesApi,
        scope: &RequestScope,
        list: &mut EncodedList,
    ) -> Result<Vec<Object>, ApiError> {
        let entries = std::mem::take(&mut list.items);
        let mut rest = &entries[..];
        let mut selected = Vec::new();
        while !rest.is_empty() {
            let (chunk, tail) = rest.split_at(chunk_length(rest.iter().map(Some)));
            for (entry, object) in chunk.iter().zip(objects(&api.chain.extensions, scope, chunk).await?) {
                if self.fields.matches(&object) {
                    list.items.push(entry.clone());
                    selected.push(object.into_owned());
                }
            }
            rest = tail;
        }

        Ok(selected)
    }

    /// Determines which objects matched at the revision where a watch begins. `revisions` has that revision, and the
    /// one to use if it has expired. A watch from revision 0 starts with no objects.
    pub async fn begin_watch(
        &mut self,
        api: &KubernetesApi,
        scope: &RequestScope,
        filter: &Filter,
        revisions: [i64; 2],
    ) -> Result<(), ApiError> {
        let [first, second] =
            revisions.map(|revision| ListRequest { r#continue: format!("{revision}/"), ..ListRequest::default() });
        if revisions[0] == 0 {
            return Ok(());
        }

        let registry = &api.chain.registry;
        let mut list = match registry.list_page(Kind::Custom, filter, &first, usize::MAX).await {
            Err(ApiError::Expired(_)) => registry.list_page(Kind::Custom, filter, &second, usize::MAX).await?,
            other => other?,
        };
        self.shown = self.select(api, scope, &mut list).await?.into_iter().map(|one| (one.key(), one)).collect();
        Ok(())
    }

    /// Translates a cache event into the event for the client. An object that no longer matches is shown as deleted, in
    /// the last state that matched.
    pub fn event(&mut self, kind: Type, object: Object) -> Option<(Type, Object)> {
        if kind != Type::Deleted && self.fields.matches(&object) {
            let is_new = self.shown.insert(object.key(), object.clone()).is_none();
            return Some((if is_new { Type::Added } else { Type::Modified }, object));
        }
        let mut last = self.shown.remove(&object.key())?;
        last.meta_mut()?.resource_version.clone_from(&object.meta().resource_version);
        Some((Type::Deleted, last))
    }
}

impl KubernetesApi {
    /// A page of the objects that a filter selects. It may have fewer objects than its limit.
    pub(super) async fn page(
        &self,
        scope: &RequestScope,
        mut filter: Filter,
        request: &ListRequest,
    ) -> Result<EncodedList, ApiError> {
        let selector = ConvertedSelector::take(scope, &mut filter);
        let mut list = self.chain.registry.list_page(scope.resource.kind(), &filter, request, usize::MAX).await?;
        if let Some(selector) = selector {
            Box::pin(selector.select(self, scope, &mut list)).await?;
        }
        Ok(list)
    }
}
