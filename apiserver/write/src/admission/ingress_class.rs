//! Gives a new Ingress the default IngressClass, because some ingress controllers skip an Ingress without a class. Also
//! warns of the annotations that the gateway cannot follow.

use std::cmp::Reverse;

use minipod_apiserver_cache::Cache;
use minipod_apiserver_http::notes;
use minipod_apiserver_ingress::annotations;
use minipod_kube_schema::INGRESS_CLASS_ANNOTATION;
use minipod_proto::{
    Kind,
    v1::{Document, Object, ObjectMeta},
};
use minipod_routing::{
    CLASS, CONTROLLER,
    class::{Classes, IS_DEFAULT, class_of},
};
use serde_json::json;

/// The IngressClass of the gateway.
#[must_use]
pub fn built_in_ingress_class(is_default: bool) -> Object {
    let mut class = Document::empty(Kind::IngressClass);
    CLASS.clone_into(&mut class.meta_mut().name);
    class.meta_mut().annotations.extend(is_default.then(|| (IS_DEFAULT.to_owned(), "true".to_owned())));
    class.set_content(json!({"spec": {"controller": CONTROLLER}}));
    class.into()
}

/// Does nothing for other kinds, and for the Ingresses of other controllers.
pub fn warn_of_annotations(cache: &Cache, new: &Object) {
    let Some(ingress) = new.as_document().filter(|document| document.kind_of() == Some(Kind::Ingress)) else { return };
    let mut classes = Classes::default();
    for class in cache.all(Kind::IngressClass).iter().filter_map(|class| class.object.as_document()) {
        classes.add(&class.meta().name, &class.meta().annotations, &class.content);
    }
    let meta = ingress.meta();
    if classes.serves(class_of(&meta.annotations, &ingress.content).as_deref()) {
        let found = annotations::check(&meta.namespace, &meta.annotations);
        // An answer has room for only a few warnings, so each sort of note gets one.
        for is_fatal in [true, false] {
            let messages: Vec<&str> =
                found.iter().filter(|it| it.is_fatal == is_fatal).map(|it| &*it.message).collect();
            notes::add(|notes| notes.warnings.extend((!messages.is_empty()).then(|| messages.join("; "))));
        }
    }
}

/// Does nothing for other kinds.
pub fn set_default(cache: &Cache, new: &mut Object) {
    if let Some(ingress) = new.as_document_mut().filter(|document| document.kind_of() == Some(Kind::Ingress)) {
        let classes = cache.all(Kind::IngressClass);
        choose(ingress, classes.iter().map(|class| class.object.meta()));
    }
}

/// Any other default class wins over the built-in one. Of several, the newest counts, and then the first by name.
fn choose<'a>(ingress: &mut Document, classes: impl Iterator<Item = &'a ObjectMeta>) {
    let defaults = classes.filter(|class| class.annotations.get(IS_DEFAULT).is_some_and(|value| value == "true"));
    let newest = defaults
        .min_by_key(|class| (class.name == CLASS, Reverse(class.creation_timestamp.map(|it| it.seconds)), &class.name));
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

    use super::*;

    #[test]
    fn an_ingress_without_a_class_gets_the_newest_default_other_than_the_built_in_one() {
        let classes = [("a", "true", 1), ("c", "true", 2), ("b", "true", 2), ("d", "false", 3), (CLASS, "true", 4)];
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
