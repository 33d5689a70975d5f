//! Gives a new Ingress the default IngressClass. Some ingress controllers skip an Ingress without a class.

use std::cmp::Reverse;

use minipod_apiserver_cache::Cache;
use minipod_kube_schema::INGRESS_CLASS_ANNOTATION;
use minipod_proto::{
    Kind,
    v1::{Document, Object, ObjectMeta},
};

const IS_DEFAULT: &str = "ingressclass.kubernetes.io/is-default-class";

/// Does nothing for other kinds.
pub fn set_default(cache: &Cache, new: &mut Object) {
    if let Some(ingress) = new.as_document_mut().filter(|document| document.kind_of() == Some(Kind::Ingress)) {
        let classes = cache.all(Kind::IngressClass);
        choose(ingress, classes.iter().map(|class| class.object.meta()));
    }
}

/// Of several default classes, the newest one counts, and then the first by name.
fn choose<'a>(ingress: &mut Document, classes: impl Iterator<Item = &'a ObjectMeta>) {
    let defaults = classes.filter(|class| class.annotations.get(IS_DEFAULT).is_some_and(|value| value == "true"));
    let newest = defaults.min_by_key(|class| (Reverse(class.creation_timestamp.map(|it| it.seconds)), &class.name));
    let Some(class) = newest.filter(|_| !ingress.meta().annotations.contains_key(INGRESS_CLASS_ANNOTATION)) else {
        return;
    };
    let Ok(mut content) = ingress.fields() else { return };
    if let Some(spec) = content.get_mut("spec").and_then(|spec| spec.as_object_mut()) {
        spec.entry("ingressClassName").or_insert_with(|| class.name.as_str().into());
        ingress.set_content(content.into());
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::Time;
    use serde_json::json;

    use super::*;

    #[test]
    fn an_ingress_without_a_class_gets_the_newest_default() {
        let classes = [("a", "true", 1), ("c", "true", 2), ("b", "true", 2), ("d", "false", 3)];
        let classes = classes.map(|(name, is_default, seconds)| ObjectMeta {
            name: name.into(),
            annotations: [(IS_DEFAULT.to_owned(), is_default.to_owned())].into(),
            creation_timestamp: Some(Time::from_unix(seconds, 0)),
            ..ObjectMeta::default()
        });
        for (annotations, spec, want) in [
            (json!({}), json!({}), json!("b")),
            (json!({}), json!({"ingressClassName": "own"}), json!("own")),
            (json!({INGRESS_CLASS_ANNOTATION: "own"}), json!({}), json!(null)),
        ] {
            let ingress = json!({"kind": "Ingress", "metadata": {"annotations": annotations}, "spec": spec});
            let mut ingress = Document::from_json(ingress).expect("an object");
            choose(&mut ingress, classes.iter());
            assert_eq!(ingress.to_json()["spec"]["ingressClassName"], want);
        }
    }
}
