//! Gives a new Ingress the default IngressClass, because some ingress controllers skip an Ingress without a class. Also
//! validates the classes of the gateway (the built-in ingress proxy).

use std::{cmp::Reverse, sync::Arc};

use minipod_api_types::{IngressClass, IngressSpec};
use minipod_apiserver_cache::{Cache, entry::CachedObject};
use minipod_apiserver_gateway_rules::settings::HSTS_BY_DEFAULT;
use minipod_apiserver_http::notes;
use minipod_apiserver_kinds::ObjectDraft;
use minipod_apiserver_storage::error::ApiError;
use minipod_proto::{
    Kind,
    v1::{Document, Object, ObjectMeta},
};
use minipod_routing::{
    CLASS, CONTROLLER,
    class::{ADDRESSES, IS_DEFAULT, parse_addresses},
};
use serde_json::json;

/// The IngressClass of the gateway.
#[must_use]
pub fn built_in_ingress_class(is_new_cluster: bool) -> Object {
    let mut class = Document::empty(Kind::IngressClass);
    CLASS.clone_into(&mut class.meta_mut().name);
    if is_new_cluster {
        class.meta_mut().annotations = [IS_DEFAULT, HSTS_BY_DEFAULT].map(|name| (name.into(), "true".into())).into();
    }
    class.set_content(json!({"spec": {"controller": CONTROLLER}}));
    class.into()
}

/// Rejects invalid addresses in one of the gateway's classes, and warns about a class that looks internal but is not.
pub fn check(cache: &Cache, old: Option<&ObjectDraft>, new: &ObjectDraft) -> Result<(), ApiError> {
    let name = &new.meta().name;
    let spec = new.typed::<IngressClass>().spec;
    if spec.controller != CONTROLLER {
        return Ok(());
    }

    let mut warnings = Vec::new();
    let is_additional_class = |other: &Arc<CachedObject>| {
        let is_ours = other.typed::<IngressClass>().is_some_and(|class| class.spec.controller == CONTROLLER);
        is_ours && other.key != *name && other.key != CLASS
    };

    match new.meta().annotations.get(ADDRESSES) {
        Some(text) if old.is_some_and(|old| old.meta().annotations.get(ADDRESSES) == Some(text)) => {}
        Some(text) => {
            parse_addresses(text)
                .map_err(|cause| ApiError::invalid_field(format!("metadata.annotations[{ADDRESSES}]"), cause))?;
        }
        None if ![CLASS, "nginx", "traefik"].contains(&name.as_str())
            || cache.all(Kind::IngressClass).iter().any(is_additional_class) =>
        {
            warnings.push(format!(
                "the sites of the class {name} answer at all addresses of the nodes. An internal class needs the \
                 annotation {ADDRESSES}"
            ));
        }
        None => {}
    }

    if spec.parameters.is_some() {
        warnings.push("the gateway ignores spec.parameters: see minictl gateway settings".to_owned());
    }

    notes::add(|notes| notes.warnings.extend(warnings));
    Ok(())
}

/// Gives an Ingress without a class the default class.
pub fn set_default(cache: &Cache, new: &mut ObjectDraft) {
    choose(new, cache.all(Kind::IngressClass).iter().map(|class| class.object.meta()));
}

/// Any other default class wins over the built-in one. Among several, the newest wins, with ties broken by name.
fn choose<'a>(ingress: &mut ObjectDraft, classes: impl Iterator<Item = &'a ObjectMeta>) {
    let defaults = classes.filter(|class| class.annotations.get(IS_DEFAULT).is_some_and(|value| value == "true"));
    let newest = defaults.min_by_key(|class| {
        (class.name == CLASS, Reverse(class.creation_timestamp.map(|time| time.seconds)), &class.name)
    });
    let Some(class) = newest.filter(|_| !ingress.meta().annotations.contains_key(IngressSpec::CLASS_ANNOTATION)) else {
        return;
    };

    ingress.edit_content(|content| {
        if let Some(spec) = content.get_mut("spec").and_then(|spec| spec.as_object_mut()) {
            spec.entry("ingressClassName").or_insert_with(|| class.name.as_str().into());
        }
    });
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
            (json!({IngressSpec::CLASS_ANNOTATION: "own"}), json!({}), json!(null)),
        ] {
            let ingress = json!({"kind": "Ingress", "metadata": {"annotations": annotations}, "spec": spec});
            let mut ingress = ObjectDraft::from(Object::from(Document::from_json(ingress).expect("an object")));
            choose(&mut ingress, classes.iter());
            assert_eq!(ingress.to_json()["spec"]["ingressClassName"], want);
        }
    }
}
