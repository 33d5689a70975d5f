//! Finds the namespaces whose `spec.finalizers` an earlier version has stored without effect.

use minipod_kube_schema::namespace::is_dormant;
use minipod_proto::Kind;

use crate::check::facts::Facts;
use crate::check::finding::Judgement;

pub(super) fn judge(facts: &Facts, out: &mut Judgement) {
    for namespace in facts.objects_of(Kind::Namespace).iter().filter(|it| is_dormant(it)) {
        let name = &namespace.meta().name;
        out.warnings.push(format!(
            "spec.finalizers of namespace {name} have no effect, because an earlier version has stored them. To enforce \
             them, write it again: minictl annotate namespace {name} reviewed=yes"
        ));
    }
}
