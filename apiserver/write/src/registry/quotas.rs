//! Applies the LimitRanges and ResourceQuotas of a namespace. The crate minipod-controllers has their rules.

use std::borrow::Cow;

use minipod_apiserver_storage::error::ApiError;
use minipod_controllers::{SharedObject, View, limits, quota};
use minipod_proto::{Kind, v1::Object};

use super::{Registry, Verdict, admission, documents, namespace::DEFAULT_NAMESPACE};

impl Registry {
    /// The objects of a kind in the namespace of `object`, which need not have its defaults yet.
    fn beside(&self, object: &Object, kind: Kind) -> Vec<SharedObject> {
        let namespace = Some(object.meta().namespace.as_str()).filter(|name| !name.is_empty());
        let is_namespaced = object.kind_of().is_some_and(|kind| kind.namespaced() && kind != Kind::Custom);
        if is_namespaced { View::list(&*self.cache, kind, namespace.unwrap_or(DEFAULT_NAMESPACE)) } else { Vec::new() }
    }

    pub(super) fn apply_limit_ranges(&self, object: &mut Object) -> Result<(), ApiError> {
        let ranges = self.beside(object, Kind::LimitRange);
        if ranges.is_empty() {
            return Ok(());
        }
        admission::set_defaults(object);
        limits::apply(object, &ranges).map_err(ApiError::Forbidden)
    }

    /// Whether a quota may limit this object.
    pub(crate) fn has_quota(&self, object: &Object) -> bool {
        !self.beside(object, Kind::ResourceQuota).is_empty()
    }

    /// Adds what `new` needs beyond `old` to the quotas of its namespace.
    ///
    /// # Errors
    /// When it does not fit one of them.
    pub(crate) async fn charge_quotas(
        &self,
        old: Option<&Object>,
        new: &Object,
        dry_run: bool,
    ) -> Result<(), ApiError> {
        let new = &*with_kept_fields(old, new);
        let charged = |quota: &Object| {
            let status = quota::charge(quota, (old, new), &*self.cache).map_err(ApiError::Forbidden)?;
            let Some((status, mut quota)) = status.zip(quota.as_document().cloned()) else { return Ok(Verdict::Keep) };
            documents::set_status(&mut quota, status);
            Ok(Verdict::put(quota))
        };
        let mut concerned = Vec::new();
        // No quota is charged for an object that another one refuses.
        for quota in self.beside(new, Kind::ResourceQuota) {
            concerned.extend(matches!(charged(&quota)?, Verdict::Put(_)).then(|| quota.key()));
        }
        for key in concerned.iter().filter(|_| !dry_run) {
            let _one_at_a_time = self.writers.take(key).await;
            match self.modify(Kind::ResourceQuota, key, charged).await {
                Ok(_) | Err(ApiError::NotFound { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }
}

/// The object as an update would store it. A Service keeps the node ports that its new manifest leaves out.
fn with_kept_fields<'a>(old: Option<&Object>, new: &'a Object) -> Cow<'a, Object> {
    let Some(old) = old.and_then(Object::as_document) else { return Cow::Borrowed(new) };
    let mut new = new.clone();
    admission::set_defaults(&mut new);
    if let Some(document) = new.as_document_mut() {
        documents::carry_over(old, document);
    }
    Cow::Owned(new)
}
