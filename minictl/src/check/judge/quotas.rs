//! Finds the ResourceQuotas that an earlier version has stored without effect.

use minipod_kube_schema::quota::{CROSS_NAMESPACE, is_dormant};
use minipod_proto::Kind;

use crate::check::facts::Facts;
use crate::check::finding::Judgement;

pub(super) fn judge(facts: &Facts, out: &mut Judgement) {
    for quota in facts.objects_of(Kind::ResourceQuota).iter().filter(|it| it.as_document().is_some_and(is_dormant)) {
        out.warnings.push(format!(
            "quota {} limits nothing, because it was stored when its scope {CROSS_NAMESPACE} had no effect. To enforce \
             it, write it again: minictl annotate quota {} -n {} reviewed=yes",
            quota.key(),
            quota.meta().name,
            quota.meta().namespace,
        ));
    }
}

#[cfg(test)]
mod tests {
    use minipod_kube_schema::quota::enforce_scopes;
    use minipod_proto::v1::Document;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_quota_that_nobody_has_written_again_is_listed() {
        let quota = |name: &str, scope: &str| {
            let meta = json!({"namespace": "a", "name": name});
            Document::from_json(json!({"kind": "ResourceQuota", "metadata": meta, "spec": {"scopes": [scope]}}))
                .expect("JSON")
        };
        let mut written = quota("written", CROSS_NAMESPACE);
        enforce_scopes(&mut written);
        let all = [written, quota("stored", CROSS_NAMESPACE), quota("other", "BestEffort")];
        let mut facts = Facts::default();
        facts.objects.insert(Kind::ResourceQuota, Ok(all.map(Into::into).into()));
        let mut out = Judgement::default();
        judge(&facts, &mut out);
        assert!(matches!(&out.warnings[..], [only] if only.starts_with("quota a/stored ")), "{:?}", out.warnings);
    }
}
