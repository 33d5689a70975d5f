//! Refuses an admission policy or binding whose author may not read its parameters. A mutation can copy a parameter,
//! such as a Secret, into any object. A validation can show it in its message.

use minipod_api_types::{
    MutatingAdmissionPolicy, MutatingAdmissionPolicyBinding, ParamKind, ParamRef, ValidatingAdmissionPolicy,
    ValidatingAdmissionPolicyBinding,
};
use minipod_apiserver_auth::permissions::Permission;
use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_storage::error::ApiError;
use minipod_identity::User;
use minipod_proto::Kind;

use super::Extensions;

impl Extensions {
    /// Checks a valid policy or binding, and accepts all other kinds. `old` is the stored object of an update. An
    /// update that keeps the parameters needs no permission.
    pub(crate) fn check_param_permissions(
        &self,
        user: &User,
        old: Option<&ObjectDraft>,
        new: &ObjectDraft,
    ) -> Result<(), ApiError> {
        let (field, permission) = match new.kind_of() {
            Some(Kind::MutatingAdmissionPolicy | Kind::ValidatingAdmissionPolicy) => {
                ("spec.paramKind", self.permission_for_policy(old, new))
            }
            Some(Kind::MutatingAdmissionPolicyBinding | Kind::ValidatingAdmissionPolicyBinding) => {
                ("spec.paramRef", self.permission_for_binding(old, new))
            }
            _ => return Ok(()),
        };
        let Some(permission) = permission else { return Ok(()) };
        let checked = self.access.check(user, &[permission]);
        checked.map_err(|denied| ApiError::Forbidden(format!("{field}: {}", denied.message())))
    }

    fn permission_for_policy(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Option<Permission> {
        let wanted = param_kind_of(new)?;
        (old.and_then(param_kind_of).as_ref() != Some(&wanted)).then(|| self.permission_on("get", Some(&wanted)))
    }

    fn permission_for_binding(&self, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Option<Permission> {
        let bound = policy_and_params_of(new)?;
        if old.and_then(policy_and_params_of).as_ref() == Some(&bound) {
            return None;
        }

        let (policy_name, reference) = bound;
        let wanted = if new.kind_of() == Some(Kind::MutatingAdmissionPolicyBinding) {
            let policy = self.registry.cache.get(Kind::MutatingAdmissionPolicy, &policy_name);
            policy.and_then(|entry| MutatingAdmissionPolicy::of(&entry.object).spec.param_kind)
        } else {
            let policy = self.registry.cache.get(Kind::ValidatingAdmissionPolicy, &policy_name);
            policy.and_then(|entry| ValidatingAdmissionPolicy::of(&entry.object).spec.param_kind)
        };
        let permission = self.permission_on(if reference.name.is_empty() { "list" } else { "get" }, wanted.as_ref());
        Some(Permission { namespace: reference.namespace, name: reference.name, ..permission })
    }

    /// The permission on all objects of a kind. If the kind is not known yet, the permission on all kinds that it may
    /// become.
    fn permission_on(&self, verb: &'static str, wanted: Option<&ParamKind>) -> Permission {
        let Some(wanted) = wanted else { return Permission::new(verb, "*", "*") };
        let group = wanted.api_version.split_once('/').unwrap_or_default().0;
        let resource = self.resource_of_params(wanted);
        Permission::new(verb, group, resource.as_ref().map_or("*", |resource| resource.plural()))
    }
}

fn param_kind_of(policy: &ObjectDraft) -> Option<ParamKind> {
    if policy.kind_of() == Some(Kind::MutatingAdmissionPolicy) {
        policy.typed::<MutatingAdmissionPolicy>().spec.param_kind
    } else {
        policy.typed::<ValidatingAdmissionPolicy>().spec.param_kind
    }
}

/// The `policyName` and the `paramRef` of a binding that has parameters.
fn policy_and_params_of(binding: &ObjectDraft) -> Option<(String, ParamRef)> {
    if binding.kind_of() == Some(Kind::MutatingAdmissionPolicyBinding) {
        let spec = binding.typed::<MutatingAdmissionPolicyBinding>().spec;
        Some((spec.policy_name, spec.param_ref?))
    } else {
        let spec = binding.typed::<ValidatingAdmissionPolicyBinding>().spec;
        Some((spec.policy_name, spec.param_ref?))
    }
}
