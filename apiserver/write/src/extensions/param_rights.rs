//! Refuses a mutating policy or binding whose author may not read its parameters. A mutation can copy a parameter, such
//! as a Secret, into any object.

use minipod_api_types::{MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, ParamKind};
use minipod_apiserver_auth::table::Right;
use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_storage::error::ApiError;
use minipod_identity::User;
use minipod_proto::Kind;

use super::Extensions;

impl Extensions {
    /// Checks a valid MutatingAdmissionPolicy or binding. `old` is the stored object of an update. An update that keeps
    /// the parameters needs no right.
    pub(crate) fn check_param_rights(
        &self,
        user: &User,
        old: Option<&ObjectDraft>,
        new: &ObjectDraft,
    ) -> Result<(), ApiError> {
        let (field, right) = if new.kind_of() == Some(Kind::MutatingAdmissionPolicy) {
            ("spec.paramKind", self.right_for_policy(old, new))
        } else {
            ("spec.paramRef", self.right_for_binding(old, new))
        };
        let Some(right) = right else { return Ok(()) };
        let checked = self.access.check(user, &[right]);
        checked.map_err(|denied| ApiError::Forbidden(format!("{field}: {}", denied.message())))
    }

    fn right_for_policy(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Option<Right> {
        let kind_of = |policy: &ObjectDraft| policy.typed::<MutatingAdmissionPolicy>().spec.param_kind;
        let wanted = kind_of(new)?;
        (old.and_then(kind_of).as_ref() != Some(&wanted)).then(|| self.right_on("get", Some(&wanted)))
    }

    fn right_for_binding(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Option<Right> {
        let spec_of = |binding: &ObjectDraft| binding.typed::<MutatingAdmissionPolicyBinding>().spec;
        let spec = spec_of(new);
        if old.map(spec_of).is_some_and(|old| old.param_ref == spec.param_ref && old.policy_name == spec.policy_name) {
            return None;
        }
        let reference = spec.param_ref?;
        let policy = self.registry.cache.get(Kind::MutatingAdmissionPolicy, &spec.policy_name);
        let wanted = policy.and_then(|entry| MutatingAdmissionPolicy::of(&entry.object).spec.param_kind);
        let right = self.right_on(if reference.name.is_empty() { "list" } else { "get" }, wanted.as_ref());
        Some(Right { namespace: reference.namespace, name: reference.name, ..right })
    }

    /// The right on all objects of a kind. If the kind is not known yet, the right on all kinds that it may become.
    fn right_on(&self, verb: &'static str, wanted: Option<&ParamKind>) -> Right {
        let Some(wanted) = wanted else { return Right::new(verb, "*", "*") };
        let group = wanted.api_version.split_once('/').unwrap_or_default().0;
        let resource = self.resource_of_params(wanted);
        Right::new(verb, group, resource.as_ref().map_or("*", |resource| resource.plural()))
    }
}
