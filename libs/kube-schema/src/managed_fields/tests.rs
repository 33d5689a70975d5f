//! Tests of server-side apply. The differential tests (`cargo xtask judge`) also compare it with a real kube-apiserver.

use super::*;
use crate::Message;

/// A pod and its `managedFields`.
#[derive(Clone, Debug, PartialEq)]
struct Pod(Json, ManagedFields);

fn schema() -> Schema<'static> {
    Schema::Message(Message::of_kind("v1", "Pod").expect("a pod"))
}

fn writer(manager: &str) -> FieldManager {
    FieldManager { manager: manager.into(), api_version: "v1".into(), ..FieldManager::default() }
}

fn containers(list: impl Into<Json>) -> Json {
    json!({"metadata": {"name": "p"}, "spec": {"containers": list.into()}})
}

impl Pod {
    fn new() -> Pod {
        Pod(json!({}), ManagedFields::default())
    }

    fn apply(&self, manager: &str, applied: &Json, force: bool) -> Result<Pod, ApplyError> {
        let mut owners = self.1.clone();
        let merged = owners.apply(schema(), &self.0, applied, &writer(manager), force)?;
        assert_eq!(ManagedFields::parse(&owners.to_text()).as_ref(), Some(&owners));
        Ok(Pod(merged, owners))
    }
}

#[test]
fn a_field_is_owned_by_the_manager_that_changed_it_last() {
    let image = |image: &str| containers([json!({"name": "c", "image": image})]);
    let mut pod = Pod::new().apply("a", &image("1"), false).expect("applied");
    pod.1.update(schema(), &pod.0, &image("2"), &writer("editor"));
    pod.0 = image("2");
    let conflict = Conflict { owner: "\"editor\" using v1".into(), field: ".spec.containers[name=\"c\"].image".into() };
    assert_eq!(pod.apply("a", &image("1"), false), Err(ApplyError::Conflicts(vec![conflict])));
    assert_eq!(pod.apply("a", &image("2"), false).map(|pod| pod.1.0.len()), Ok(2), "an equal value is shared");
    assert_eq!(pod.apply("a", &image("1"), true).map(|pod| (pod.0, pod.1.0.len())), Ok((image("1"), 1)));

    let twice =
        containers([json!({"name": "c", "ports": [{"containerPort": 1}, {"containerPort": 1, "protocol": "TCP"}]})]);
    let path = ".spec.containers[name=\"c\"].ports[containerPort=1,protocol=\"TCP\"]";
    assert_eq!(pod.apply("a", &twice, true), Err(ApplyError::Duplicate(path.into())));
}

#[test]
fn the_record_of_updaters_is_bounded() {
    let mut owners = ManagedFields::default();
    let mut old = json!({"metadata": {"labels": {}}});
    for number in 0..30 {
        let mut new = old.clone();
        new["metadata"]["labels"][number.to_string()] = "".into();
        owners.update(
            schema(),
            &old,
            &new,
            &FieldManager { time: format!("{number:02}"), ..writer(&number.to_string()) },
        );
        old = new;
    }
    assert_eq!((owners.0.len(), owners.0[0].fields.paths("").len()), (MAX_UPDATERS, 21));
}

#[test]
fn an_object_has_exactly_what_its_managers_have_applied_last() {
    let mut random = fastrand::Rng::with_seed(21);
    let mut pod = Pod::new();
    let mut last = [Vec::new(), Vec::new(), Vec::new()];
    let names = |pod: &Json| {
        crate::elements(&pod["spec"]["containers"]).iter().filter_map(|one| one["name"].as_u64()).collect::<Vec<_>>()
    };

    for _ in 0..1_000 {
        let manager = random.usize(..3);
        let mut own = (0..8).collect::<Vec<u64>>();
        random.shuffle(&mut own);
        own.truncate(random.usize(1..5));
        let applied =
            containers(own.iter().map(|name| json!({"name": name, "image": random.u8(..2)})).collect::<Json>());
        pod = pod.apply(&manager.to_string(), &applied, true).expect("forced");
        assert_eq!(pod.apply(&manager.to_string(), &applied, false).as_ref(), Ok(&pod), "the second time");

        let mut present = names(&pod.0);
        assert_eq!(present.iter().copied().filter(|name| own.contains(name)).collect::<Vec<_>>(), own, "the order");
        last[manager] = own;
        let mut wanted = last.concat();
        present.sort_unstable();
        wanted.sort_unstable();
        wanted.dedup();
        assert_eq!(present, wanted);
    }
}

#[test]
fn the_owner_of_a_part_owns_a_map_that_has_become_atomic() {
    let atomic = json!({"properties": {"spec": {"x-kubernetes-map-type": "atomic"}}});
    let writer = |manager: &str| FieldManager { manager: manager.into(), ..FieldManager::default() };
    let mut owners = ManagedFields::default();
    let first = owners.apply(Schema::Resource(&json!({})), &json!({}), &json!({"spec": {"a": 1}}), &writer("a"), false);
    let stored = first.expect("no conflict");
    let second = owners.apply(Schema::Resource(&atomic), &stored, &json!({"spec": {"b": 1}}), &writer("b"), false);
    assert_eq!(second, Err(ApplyError::Conflicts(vec![Conflict { owner: "\"a\"".into(), field: ".spec".into() }])));
}
