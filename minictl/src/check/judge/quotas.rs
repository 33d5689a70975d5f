//! Finds the ResourceQuotas that an earlier version has stored without effect.

use minipod_kube_schema::quota::{CROSS_NAMESPACE, counts_custom, has_custom_count, is_dormant};
use minipod_proto::Kind;

use crate::check::facts::Facts;
use crate::check::finding::Judgement;

pub(super) fn judge(facts: &Facts, out: &mut Judgement) {
    for quota in facts.objects_of(Kind::ResourceQuota) {
        let gap = match quota.as_document() {
            Some(it) if is_dormant(it) => format!("nothing, because it was stored when its scope {CROSS_NAMESPACE}"),
            Some(it) if !counts_custom(it.meta()) && has_custom_count(it) => {
                "no custom resources, because it was stored when their count".to_owned()
            }
            _ => continue,
        };
        out.warnings.push(format!(
            "quota {} limits {gap} had no effect. To enforce it, write it again: minictl annotate quota {} -n {} \
             reviewed=yes",
            quota.key(),
            quota.meta().name,
            quota.meta().namespace,
        ));
    }
}

#[cfg(test)]
mod tests {
    use minipod_kube_schema::quota::enforce;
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
        enforce(&mut written);
        let all = [written, quota("stored", CROSS_NAMESPACE), quota("other", "BestEffort")];
        let mut facts = Facts::default();
        facts.objects.insert(Kind::ResourceQuota, Ok(all.map(Into::into).into()));
        let mut out = Judgement::default();
        judge(&facts, &mut out);
        assert!(matches!(&out.warnings[..], [only] if only.starts_with("quota a/stored ")), "{:?}", out.warnings);
    }
}
