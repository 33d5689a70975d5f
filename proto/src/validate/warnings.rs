//! Finds probable mistakes in valid objects, as Kubernetes does. The API server accepts such objects, and minictl
//! prints the warnings.

use std::collections::{BTreeMap, HashSet};

use super::validator::Validator;
use crate::{
    Kind, claims,
    problem::Problem,
    quantity::Quantity,
    resources::{EPHEMERAL_STORAGE, MEMORY},
    v1::{EnvVar, Object, PodSpec, ResourceRequirements, object},
};

/// Minimum memory limit with which a container can start, in bytes.
const MIN_MEMORY_BYTES: i64 = 1 << 20;

/// The probable mistakes in an object. Call this before the defaults are applied. Defaulting copies limits to requests,
/// so afterwards a mistake in a limit would be reported twice.
pub fn warnings(object: &Object) -> Vec<Problem> {
    let mut validator = Validator::default();
    match &object.kind {
        Some(object::Kind::Pod(pod)) => validator.within("spec", |validator| self::pod(validator, pod.spec())),
        Some(object::Kind::PersistentVolumeClaim(claim)) => {
            if let Some(size) = claims::size(claim) {
                bytes(&mut validator, "spec.resources.requests.storage", size);
            }
            // Admission decides whether such a PVC gets a directory.
            if !claim.requests_many_writers() {
                validator.problems.extend(claim.why_no_directory().map(|why| Problem::new("", why)));
            }
        }
        _ => {}
    }

    validator.problems.extend(object.kind_of().and_then(Kind::idle_warning).map(|warning| Problem::new("", warning)));
    validator.problems
}

fn pod(validator: &mut Validator, spec: &PodSpec) {
    for (field, containers) in [("initContainers", &spec.init_containers), ("containers", &spec.containers)] {
        validator.each(field, containers, |validator, container| {
            variables(validator, &container.env);
            container.resources.iter().for_each(|resources| requirements(validator, resources));
        });
    }

    validator.each("ephemeralContainers", &spec.ephemeral_containers, |validator, container| {
        variables(validator, &container.env)
    });
    spec.resources.iter().for_each(|resources| requirements(validator, resources));
    amounts(validator, "overhead", &spec.overhead);
    validator.each("volumes", &spec.volumes, |validator, volume| {
        if let Some(source) = &volume.empty_dir {
            bytes(validator, "emptyDir.sizeLimit", &source.size_limit);
        }
    });
}

fn variables(validator: &mut Validator, variables: &[EnvVar]) {
    let mut seen = HashSet::new();
    validator.each("env", variables, |validator, variable| {
        if !seen.insert(variable.name.as_str()) {
            validator.doubtful("name", &variable.name, "is there already, the last one counts");
        }
    });
}

fn requirements(validator: &mut Validator, resources: &ResourceRequirements) {
    validator.within("resources", |validator| {
        amounts(validator, "requests", &resources.requests);
        amounts(validator, "limits", &resources.limits);
        let limit = resources.limits.get(MEMORY).and_then(|text| Some((text, text.parse::<Quantity>().ok()?)));
        if let Some((text, amount)) = limit
            && amount.sign() > 0
            && amount.is_whole_in(1)
            && amount.value_ceil() < MIN_MEMORY_BYTES
        {
            let wanted =
                format!("is {} bytes, too little for any program: want a unit such as Mi", amount.value_ceil());
            validator.doubtful(&format!("limits.{MEMORY}"), text, wanted);
        }
    });
}

fn amounts(validator: &mut Validator, field: &str, amounts: &BTreeMap<String, String>) {
    for name in [MEMORY, EPHEMERAL_STORAGE] {
        if let Some(text) = amounts.get(name) {
            bytes(validator, &format!("{field}.{name}"), text);
        }
    }
}

/// Warns if a quantity is not a whole number of bytes. Often the suffix `m` is the reason: it means thousandths here,
/// but megabytes in Docker's tools.
fn bytes(validator: &mut Validator, field: &str, text: &str) {
    let Ok(amount) = text.parse::<Quantity>() else { return };
    if amount.is_whole_in(1) {
        return;
    }

    match text.strip_suffix('m') {
        Some(number) => validator.doubtful(
            field,
            text,
            format!("means {number} thousandths of a byte: did you mean {number}Mi or {number}M?"),
        ),
        None => validator.doubtful(field, text, "is no whole number of bytes"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_match_the_table() {
        let pod = |container: &str, spec: &str| {
            format!(
                "{{apiVersion: v1, kind: Pod, metadata: {{name: p}}, spec: {{containers: [{{name: c, {container}}}], {spec}}}}}"
            )
        };

        let claim = "{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: c}, spec: {resources: {requests: {storage: 5m}}}}";
        let limit = |memory: &str| pod(&format!("resources: {{limits: {{memory: {memory}}}}}"), "");
        for (manifest, expected) in [
            (pod("env: [{name: A}, {name: B}]", ""), ""),
            (
                pod("env: [{name: A, value: x}, {name: A, value: y}]", ""),
                "spec.containers[0].env[1].name: found \"A\": is there already, the last one counts",
            ),
            (limit("128Mi"), ""),
            // Kubernetes can print 123 MiB in this form after it has added quantities.
            (limit("128974848000m"), ""),
            (limit("0"), ""),
            (
                limit("128m"),
                "spec.containers[0].resources.limits.memory: found \"128m\": means 128 thousandths of a byte: did you mean 128Mi or 128M?",
            ),
            (
                limit("512"),
                "spec.containers[0].resources.limits.memory: found \"512\": is 512 bytes, too little for any program: want a unit such as Mi",
            ),
            (
                pod("image: x", "volumes: [{name: v, emptyDir: {sizeLimit: 1.5}}]"),
                "spec.volumes[0].emptyDir.sizeLimit: found \"1500m\": means 1500 thousandths of a byte: did you mean 1500Mi or 1500M?",
            ),
            (
                claim.to_owned(),
                "spec.resources.requests.storage: found \"5m\": means 5 thousandths of a byte: did you mean 5Mi or 5M?",
            ),
        ] {
            let objects = crate::manifest::parse(&manifest).unwrap_or_else(|problems| panic!("{problems}"));
            let messages: Vec<String> = warnings(&objects[0]).iter().map(ToString::to_string).collect();
            assert_eq!(messages.join("\n"), expected, "{manifest}");
        }
    }
}
