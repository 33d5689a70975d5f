//! Finds the ValidatingAdmissionPolicies and bindings that an earlier version has stored without effect.

use minipod_kube_schema::admission_policy::is_dormant;
use minipod_proto::Kind;

use crate::check::facts::Facts;
use crate::check::finding::Judgement;

pub(super) fn judge(facts: &Facts, out: &mut Judgement) {
    for kind in [Kind::ValidatingAdmissionPolicy, Kind::ValidatingAdmissionPolicyBinding] {
        for object in facts.objects_of(kind).iter().filter(|it| it.as_document().is_some_and(is_dormant)) {
            let name = &object.meta().name;
            out.warnings.push(format!(
                "{kind} {name} has no effect, because an earlier version has stored it. To enforce it, write it again: \
                 minictl annotate {} {name} reviewed=yes. If this warning stays, the spec is invalid",
                kind.plural(),
            ));
        }
    }
}

#[cfg(test)]
mod tests {
    use minipod_kube_schema::admission_policy::enforce;
    use minipod_proto::v1::Document;

    use super::*;

    #[test]
    fn only_a_policy_that_nobody_has_written_again_is_listed() {
        let kind = Kind::ValidatingAdmissionPolicy;
        let mut all = [Document::empty(kind), Document::empty(kind)];
        all[0].meta_mut().name = "stored".into();
        enforce(&mut all[1]);
        let mut facts = Facts::default();
        facts.objects.insert(kind, Ok(all.map(Into::into).into()));
        let mut out = Judgement::default();
        judge(&facts, &mut out);
        assert!(matches!(&out.warnings[..], [only] if only.contains(" stored has no effect")), "{:?}", out.warnings);
    }
}
