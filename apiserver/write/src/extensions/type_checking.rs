//! Checks the expressions of a ValidatingAdmissionPolicy against the schemas of the kinds that it matches, and writes
//! the result into the policy's status. Type errors are only warnings, because a CRD may change later.

use minipod_apiserver_cel::on_large_stack;
use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_policies::{CheckedKind, Policy, type_warnings};
use minipod_apiserver_storage::error::ApiError;
use minipod_kube_schema::inlined;
use minipod_proto::Kind;
use serde_json::{Value as Json, json};

use super::{Extensions, run_blocking};
use crate::resource::ApiResource;

/// Maximum number of kinds that are checked, as in Kubernetes.
const MAX_KINDS: usize = 10;

impl Extensions {
    /// Sets `status.typeChecking` and `status.observedGeneration` of a valid policy.
    pub(crate) async fn check_types(&self, document: &mut ObjectDraft) -> Result<(), ApiError> {
        let mut json = document.to_json();
        let Ok(policy) = Policy::read(&json) else { return Ok(()) };
        let built_in = Kind::ALL.into_iter().flat_map(|kind| ApiResource::from(kind).with_equivalents());
        let served: Vec<_> = built_in.chain(self.custom_versions().into_iter().map(ApiResource::Custom)).collect();
        let is_named = |kind: &&ApiResource| policy.requests.names(kind.group(), kind.version(), kind.plural());
        let checked = |resource: &ApiResource| CheckedKind {
            name: format!("{}/{}, Kind={}", resource.group(), resource.version(), resource.kind_name()),
            schema: self.schema_of(resource),
        };
        let kinds: Vec<CheckedKind> = served.iter().filter(is_named).take(MAX_KINDS).map(checked).collect();
        let params = policy.spec.param_kind.as_ref().and_then(|wanted| {
            served.iter().find(|kind| kind.api_version() == wanted.api_version && kind.kind_name() == wanted.kind)
        });
        let params = params.map(|resource| self.schema_of(resource)).unwrap_or_default();
        let warnings = run_blocking(move || on_large_stack(|| type_warnings(&policy, &kinds, &params))).await?;
        let warnings = warnings.map_err(|message| ApiError::Refused { code: 500, message })?;
        let mut status = json["status"].take();
        status["observedGeneration"] = document.meta().generation.into();
        status["typeChecking"] = json!({"expressionWarnings": warnings});
        document.set_status(status);
        Ok(())
    }

    /// The schema of a whole object; null if its fields are not known.
    fn schema_of(&self, resource: &ApiResource) -> Json {
        let Some(custom) = resource.custom() else {
            return resource.built_in_schema().map(inlined::of_built_in).unwrap_or_default();
        };
        let schema = self.stored_schema(custom).filter(|schema| schema["properties"].is_object());
        schema.map(inlined::with_common_fields).unwrap_or_default()
    }
}
