//! Adds the empty members that Go writes for every object, such as the `resources` of a container. Webhooks and
//! policies rely on them: a patch adds `resources/limits` without checking whether `resources` is there.

use minipod_proto::{Kind, v1::Object};
use serde_json::{Value as Json, json};

use crate::table::{Message, Shape};

/// The JSON pointers of the members that [`add_empty_members`] has added, each parent before its children.
#[derive(Debug, Default)]
pub struct AddedMembers(Vec<String>);

/// Adds each missing member whose default is the empty object.
pub fn add_empty_members(message: &'static Message, json: &mut Json) -> AddedMembers {
    let mut added = AddedMembers::default();
    added.walk(message, json, "");
    added
}

/// Lists that Go writes as null when they are empty: the kind, the JSON pointer of the parent, and the name. Required
/// lists are not among them, because Python's client rejects null there.
const NULL_LISTS: [(Kind, &str, &str); 3] = [
    (Kind::Role, "", "rules"),
    (Kind::ClusterRole, "", "rules"),
    (Kind::HorizontalPodAutoscaler, "/status", "currentMetrics"),
];

/// Sets an empty or missing list of [`NULL_LISTS`] to null in a response object.
pub fn add_null_lists(object: &mut Object) {
    let Some(document) = object.as_document_mut() else { return };
    let own_kind = document.kind_of();
    let Some((_, parent, name)) = NULL_LISTS.into_iter().find(|(kind, ..)| own_kind == Some(*kind)) else { return };
    let mut json = Json::Object(document.fields().unwrap_or_default());
    if let Some(Json::Object(fields)) = json.pointer_mut(parent)
        && fields.get(name).is_none_or(|list| crate::elements(list).is_empty())
    {
        fields.insert(name.to_owned(), Json::Null);
        document.set_content(json);
    }
}

impl AddedMembers {
    fn walk(&mut self, message: &'static Message, json: &mut Json, pointer: &str) {
        let Json::Object(fields) = json else { return };
        for field in &message.members {
            if field.facts.default == "{}" && !fields.contains_key(field.name) {
                fields.insert(field.name.to_owned(), json!({}));
                self.0.push(format!("{pointer}/{}", field.name));
            }

            let Some(value) = fields.get_mut(field.name) else { continue };
            let Some(inner) = field.message() else { continue };
            match (field.shape, value) {
                (Shape::One, one) => self.walk(inner, one, &format!("{pointer}/{}", field.name)),
                (Shape::List, Json::Array(list)) => {
                    for (index, one) in list.iter_mut().enumerate() {
                        self.walk(inner, one, &format!("{pointer}/{}/{index}", field.name));
                    }
                }
                _ => {}
            }
        }
    }

    /// Removes the added members that are still empty, so that a patch changes only the fields that it sets.
    pub fn remove_unused(&self, json: &mut Json) {
        for (parent, name) in self.0.iter().rev().filter_map(|pointer| pointer.rsplit_once('/')) {
            if let Some(Json::Object(fields)) = json.pointer_mut(parent)
                && fields.get(name).and_then(Json::as_object).is_some_and(|member| member.is_empty())
            {
                fields.swap_remove(name);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_members_that_a_patch_fills_stay() {
        let mut pod = json!({"spec": {"containers": [{"name": "a"}, {"name": "b"}]}});
        let added = add_empty_members(Message::of(Kind::Pod).expect("a message"), &mut pod);
        assert_eq!([&pod["spec"]["containers"][0]["resources"], &pod["spec"]["securityContext"]], [&json!({}); 2]);
        pod["spec"]["containers"][1]["resources"]["limits"] = json!({"cpu": "1"});
        added.remove_unused(&mut pod);
        let limited = json!({"name": "b", "resources": {"limits": {"cpu": "1"}}});
        assert_eq!(pod, json!({"spec": {"containers": [{"name": "a"}, limited]}}));
    }

    #[test]
    fn an_empty_list_is_null_where_go_writes_it() {
        for (kind, mut json, pointer, want) in [
            (Kind::Role, json!({"rules": []}), "/rules", Some(Json::Null)),
            (Kind::Role, json!({"rules": [{}]}), "/rules", Some(json!([{}]))),
            (Kind::RoleBinding, json!({}), "/rules", None),
            (Kind::HorizontalPodAutoscaler, json!({"status": {}}), "/status/currentMetrics", Some(Json::Null)),
        ] {
            json["kind"] = kind.name().into();
            let mut object = Object::from_json(kind, json).expect("an object");
            add_null_lists(&mut object);
            assert_eq!(object.to_json().pointer(pointer), want.as_ref(), "{kind}");
        }
    }
}
