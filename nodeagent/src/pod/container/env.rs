//! Builds a container's environment variables: first the defaults for `PATH` and `HOSTNAME`, then the image's
//! variables, those of Services, the `KUBERNETES_*` variables, and the manifest's variables. A later value replaces an
//! earlier one.

use std::collections::{BTreeMap, HashMap};

use minipod_proto::references::Reference;
use minipod_proto::v1::{Container, EnvVarSource, FileKeySelector, Pod};

use super::expand::expand;
use super::{ConfigError, env_file, service_links};
use crate::api::sources::KnownObjects;
use crate::pod_context::{PodContext, field_ref, resource_field_ref};

/// The PATH of a container if neither the image nor the manifest sets one.
const DEFAULT_PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// An environment. Each name occurs once, at the position where it was first set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Environment {
    /// The variables of the image and of the manifest. The process gets all of these.
    pub all: Vec<(String, String)>,
    /// The variables to which `$(NAME)` can refer: those of the manifest, and those with the addresses of the API and
    /// of Services.
    pub own: BTreeMap<String, String>,
}

/// Builds the environment.
///
/// # Errors
/// When a reference cannot be resolved. The container then cannot be created as the manifest describes it.
pub fn environment(
    pod: &Pod,
    container: &Container,
    image_env: &[String],
    pod_context: &PodContext,
) -> Result<Environment, ConfigError> {
    let mut out = Environment::default();
    // The position of each name in `out.all`. A linear search would be too slow, because an image or a manifest can
    // have several hundred thousand variables.
    let mut positions: HashMap<String, usize> = HashMap::new();
    let mut set = |name: &str, value: String| match positions.get(name) {
        Some(index) => out.all[*index].1 = value,
        None => {
            positions.insert(name.to_owned(), out.all.len());
            out.all.push((name.to_owned(), value));
        }
    };
    set("PATH", DEFAULT_PATH.to_owned());
    set("HOSTNAME", pod_context.hostname.clone());
    for pair in image_env {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        set(name, value.to_owned());
    }
    for (name, value) in &pod_context.device_variables {
        set(name, value.clone());
    }

    let addresses = service_links::variables(&pod_context.services, pod_context.api);
    for (name, value) in addresses.into_iter().chain(from_sources(container, &pod_context.sources)?) {
        set(&name, value.clone());
        out.own.insert(name, value);
    }

    for var in &container.env {
        let value = match &var.value_from {
            Some(source) => match resolve_value_from(pod, container, &var.name, source, pod_context)? {
                Some(value) => value,
                None => continue,
            },
            // `$(NAME)` can refer to earlier entries of `env` and to all variables of `envFrom`.
            None => expand(&var.value, |name| out.own.get(name).map(String::as_str)),
        };
        out.own.insert(var.name.clone(), value.clone());
        set(&var.name, value);
    }

    Ok(out)
}

fn resolve_value_from(
    pod: &Pod,
    container: &Container,
    name: &str,
    source: &EnvVarSource,
    pod_context: &PodContext,
) -> Result<Option<String>, ConfigError> {
    if let Some(field) = &source.field_ref {
        return field_ref(pod, &field.field_path, pod_context)
            .map(Some)
            .ok_or_else(|| ConfigError::UnknownField { variable: name.to_owned(), path: field.field_path.clone() });
    }

    if let Some(field) = &source.resource_field_ref {
        let other =
            if field.container_name.is_empty() { Some(container) } else { pod.spec().container(&field.container_name) };
        return other
            .and_then(|other| {
                resource_field_ref((pod.spec(), other), &field.resource, &field.divisor, &pod_context.allocatable)
            })
            .map(Some)
            .ok_or_else(|| ConfigError::UnknownField { variable: name.to_owned(), path: field.resource.clone() });
    }

    if let Some(file) = &source.file_key_ref {
        return from_file(name, file, pod_context);
    }

    let (kind, reference, object, key, optional) = match (&source.config_map_key_ref, &source.secret_key_ref) {
        (Some(map), _) => ("configmap", Reference::ConfigMap(map.name.clone()), &map.name, &map.key, map.optional),
        (None, Some(secret)) => {
            ("secret", Reference::Secret(secret.name.clone()), &secret.name, &secret.key, secret.optional)
        }
        (None, None) => return Err(ConfigError::Unsupported(format!("env[{name}].valueFrom"))),
    };

    let found = match pod_context.sources.get(&reference) {
        None => Err(ConfigError::SourceNotFound { kind, name: object.clone() }),
        Some(content) => {
            content.data.get(key).ok_or_else(|| ConfigError::NoKey { kind, name: object.clone(), key: key.clone() })
        }
    };
    match found {
        Ok(bytes) => text(name, bytes).map(Some),
        Err(_) if optional == Some(true) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads a value from a file that a previously started container has written (`fileKeyRef`, KEP-3721). If the file
/// exists it must be valid, even if the reference is optional.
fn from_file(name: &str, file: &FileKeySelector, pod_context: &PodContext) -> Result<Option<String>, ConfigError> {
    let volume = file.volume_name.clone();
    let path = file.path.clone();
    let wrong = |why: String| ConfigError::EnvFile { variable: name.to_owned(), volume, path, why };
    let dir = pod_context.volumes.get(&file.volume_name);
    let Some(dir) = dir else { return Err(wrong("the pod has no such volume".to_owned())) };
    let value = match env_file::read(dir, &file.path) {
        Err(why) => return Err(wrong(why)),
        Ok(None) => Err("there is no such file".to_owned()),
        Ok(Some(mut values)) => values.remove(&file.key).ok_or_else(|| format!("has no key {:?}", file.key)),
    };
    match value {
        Ok(value) => text(name, value.as_bytes()).map(Some),
        Err(_) if file.optional == Some(true) => Ok(None),
        Err(why) => Err(wrong(why)),
    }
}

fn text(name: &str, bytes: &[u8]) -> Result<String, ConfigError> {
    let text = std::str::from_utf8(bytes).ok().filter(|text| !text.contains('\0'));
    text.map(str::to_owned).ok_or_else(|| ConfigError::NotText(name.to_owned()))
}

/// The variables of `envFrom`, in order. If a name occurs twice, the later value wins.
fn from_sources(container: &Container, sources: &KnownObjects) -> Result<Vec<(String, String)>, ConfigError> {
    let mut out = Vec::new();
    for from in &container.env_from {
        let (kind, reference, object, optional) = match (&from.config_map_ref, &from.secret_ref) {
            (Some(map), _) => ("configmap", Reference::ConfigMap(map.name.clone()), &map.name, map.optional),
            (None, Some(secret)) => ("secret", Reference::Secret(secret.name.clone()), &secret.name, secret.optional),
            (None, None) => return Err(ConfigError::Unsupported("envFrom without a reference".to_owned())),
        };
        let Some(content) = sources.get(&reference) else {
            if optional == Some(true) {
                continue;
            }
            return Err(ConfigError::SourceNotFound { kind, name: object.clone() });
        };

        for (key, bytes) in &content.data {
            let name = format!("{}{key}", from.prefix);
            // Kubernetes allows all printable characters except `=` since version 1.34. The API server already rejects
            // keys and prefixes with other characters.
            if name.is_empty() || !name.chars().all(|c| (c.is_ascii_graphic() || c == ' ') && c != '=') {
                return Err(ConfigError::BadName(name));
            }
            out.push((name.clone(), text(&name, bytes)?));
        }
    }

    Ok(out)
}

#[cfg(test)]
mod tests {
    use minipod_proto::quantity::Quantity;
    use minipod_proto::v1::{
        EnvVar, ObjectFieldSelector, ObjectMeta, PodSpec, ResourceFieldSelector, ResourceRequirements,
    };

    use super::*;

    fn literal(name: &str, value: &str) -> EnvVar {
        EnvVar { name: name.into(), value: value.into(), value_from: None }
    }

    fn field(path: &str) -> EnvVar {
        let field_ref = Some(ObjectFieldSelector { field_path: path.into(), ..ObjectFieldSelector::default() });
        let value_from = Some(Box::new(EnvVarSource { field_ref, ..EnvVarSource::default() }));
        EnvVar { name: "V".into(), value_from, ..EnvVar::default() }
    }

    fn pod() -> Pod {
        Pod {
            metadata: Some(ObjectMeta {
                name: "p".into(),
                namespace: "ns".into(),
                uid: "u-1".into(),
                labels: [("app".to_owned(), "web".to_owned())].into(),
                annotations: [("example.com/a.b".to_owned(), "note".to_owned())].into(),
                ..ObjectMeta::default()
            }),
            spec: Some(PodSpec { service_account_name: "default".into(), ..PodSpec::default() }),
            ..Pod::default()
        }
    }

    fn sources() -> KnownObjects {
        use std::sync::Arc;
        let content = |pairs: &[(&str, &[u8])]| {
            let data = pairs.iter().map(|(key, value)| ((*key).to_owned(), value.to_vec())).collect();
            Arc::new(crate::api::sources::Content { data, ..Default::default() })
        };
        let map = content(&[("mode", b"fast"), ("a.b", b"$(V)")]);
        let secret = content(&[("pass", b"geheim"), ("blob", &[0xff])]);
        [(Reference::ConfigMap("map".into()), map), (Reference::Secret("sec".into()), secret)].into()
    }

    fn from_yaml(text: &str) -> Result<Vec<String>, String> {
        let yaml = format!("apiVersion: v1\nkind: Pod\nmetadata: {{name: p}}\nspec:\n  containers:\n  - {text}\n");
        let objects = minipod_proto::manifest::parse(&yaml).unwrap_or_else(|problems| panic!("{problems:?}"));
        let pod = objects.first().and_then(|object| object.as_pod()).cloned().expect("a pod");
        let built =
            environment(&pod, &pod.spec().containers[0], &[], &pod_context()).map_err(|error| error.to_string())?;
        Ok(built.all.into_iter().skip(2).map(|(name, value)| format!("{name}={value}")).collect())
    }

    #[test]
    fn env_values_come_from_config_maps_and_secrets() {
        let table: &[(&str, Result<&[&str], &str>)] = &[
            ("env: [{name: V, valueFrom: {configMapKeyRef: {name: map, key: mode}}}]", Ok(&["V=fast"])),
            (
                "env: [{name: V, valueFrom: {secretKeyRef: {name: sec, key: pass}}}, {name: W, value: is $(V)}]",
                Ok(&["V=geheim", "W=is geheim"]),
            ),
            (
                "env: [{name: V, valueFrom: {configMapKeyRef: {name: map, key: none}}}]",
                Err("couldn't find key none in configmap \"map\""),
            ),
            ("env: [{name: V, valueFrom: {configMapKeyRef: {name: map, key: none, optional: true}}}]", Ok(&[])),
            ("env: [{name: V, valueFrom: {secretKeyRef: {name: map, key: x}}}]", Err("secret \"map\" not found")),
            ("env: [{name: V, valueFrom: {secretKeyRef: {name: map, key: x, optional: true}}}]", Ok(&[])),
            (
                "env: [{name: V, valueFrom: {secretKeyRef: {name: sec, key: blob}}}]",
                Err("env V: the value is not text without NUL bytes"),
            ),
            // Values of `envFrom` are not expanded. `env` can refer to them and override them.
            ("envFrom: [{configMapRef: {name: map}}]", Ok(&["a.b=$(V)", "mode=fast"])),
            (
                "{envFrom: [{configMapRef: {name: map}, prefix: P_}], env: [{name: W, value: $(P_mode)}, {name: P_mode, value: x}, {name: Y, value: $(P_a.b) $(P_mode)}]}",
                Ok(&["P_a.b=$(V)", "P_mode=x", "W=fast", "Y=$(V) x"]),
            ),
            ("envFrom: [{secretRef: {name: none}}]", Err("secret \"none\" not found")),
            ("envFrom: [{secretRef: {name: none, optional: true}}]", Ok(&[])),
        ];

        for (text, expected) in table {
            let fields = text.strip_prefix('{').and_then(|text| text.strip_suffix('}')).unwrap_or(text);
            let found = from_yaml(&format!("{{name: c, image: x, {fields}}}"));
            let expected = expected.map(|lines| lines.iter().map(|line| (*line).to_owned()).collect::<Vec<_>>());
            assert_eq!(found, expected.map_err(str::to_owned), "{text}");
        }
    }

    fn pod_context() -> PodContext {
        PodContext {
            node_name: "node-a".into(),
            host_ip: "192.0.2.1".into(),
            pod_ip: "10.0.0.5".into(),
            hostname: "p".into(),
            allocatable: [("cpu".to_owned(), Quantity::from_units(2))].into(),
            sources: sources(),
            volumes: BTreeMap::new(),
            ..PodContext::default()
        }
    }

    fn built(env: Vec<EnvVar>, image: &[&str]) -> Result<Vec<String>, ConfigError> {
        let limits = [("memory".to_owned(), "64Mi".to_owned())].into();
        let resources = Some(ResourceRequirements { limits, ..ResourceRequirements::default() });
        let container = Container { env, resources, ..Container::default() };
        let image: Vec<String> = image.iter().map(|pair| (*pair).to_owned()).collect();
        let environment = environment(&pod(), &container, &image, &pod_context())?;
        Ok(environment.all.into_iter().skip(2).map(|(name, value)| format!("{name}={value}")).collect())
    }

    #[test]
    fn the_manifest_overrides_the_image_in_place() {
        let env = vec![literal("B", "manifest"), literal("C", "see $(B) and $(A)")];
        let all = built(env, &["A=image", "B=image"]).expect("builds");
        assert_eq!(all, ["A=image", "B=manifest", "C=see manifest and $(A)"]);
        assert_eq!(built(vec![literal("A", "$(B)"), literal("B", "late")], &[]).expect("builds"), ["A=$(B)", "B=late"]);
    }

    #[test]
    fn the_path_has_a_default_that_image_and_manifest_replace() {
        let get = |env: Vec<EnvVar>, image: &[String]| {
            let container = Container { env, ..Container::default() };
            environment(&pod(), &container, image, &pod_context()).expect("builds").all[0].clone()
        };
        assert_eq!(get(vec![], &[]), ("PATH".into(), DEFAULT_PATH.into()));
        assert_eq!(get(vec![], &["PATH=/a".into()]), ("PATH".into(), "/a".into()));
        assert_eq!(get(vec![literal("PATH", "/b")], &["PATH=/a".into()]), ("PATH".into(), "/b".into()));
    }

    #[test]
    fn env_values_come_from_pod_fields() {
        for (path, expected) in [
            ("metadata.name", "p"),
            ("metadata.namespace", "ns"),
            ("metadata.uid", "u-1"),
            ("metadata.labels['app']", "web"),
            ("metadata.labels['none']", ""),
            ("metadata.annotations['example.com/a.b']", "note"),
            ("spec.nodeName", "node-a"),
            ("spec.serviceAccountName", "default"),
            ("status.podIP", "10.0.0.5"),
            ("status.podIPs", "10.0.0.5"),
            ("status.hostIP", "192.0.2.1"),
            ("status.hostIPs", "192.0.2.1"),
        ] {
            assert_eq!(built(vec![field(path)], &[]).expect(path), [format!("V={expected}")]);
        }

        let error = built(vec![field("spec.nonsense")], &[]).expect_err("unknown");
        assert_eq!(error.to_string(), "env V refers to unknown field spec.nonsense");
    }

    #[test]
    fn resource_fields_and_unsupported_sources() {
        let resource = |resource: &str, divisor: &str, container: &str| {
            let selector = ResourceFieldSelector {
                container_name: container.into(),
                resource: resource.into(),
                divisor: divisor.into(),
            };
            let value_from = EnvVarSource { resource_field_ref: Some(selector), ..EnvVarSource::default() };
            vec![EnvVar { name: "V".into(), value_from: Some(Box::new(value_from)), ..EnvVar::default() }]
        };
        assert_eq!(built(resource("limits.memory", "1Mi", ""), &[]).expect("builds"), ["V=64"]);
        assert_eq!(built(resource("limits.cpu", "1", ""), &[]).expect("builds"), ["V=2"]);
        assert!(built(resource("limits.memory", "1Mi", "other"), &[]).is_err());

        let env = vec![EnvVar { name: "V".into(), value_from: Some(Box::default()), ..EnvVar::default() }];
        assert!(built(env, &[]).expect_err("unsupported").to_string().contains("env[V].valueFrom"));
    }

    #[test]
    fn env_values_come_from_a_file_that_a_container_wrote() {
        let dir = tempfile::tempdir().expect("a directory");
        std::fs::write(dir.path().join("env"), "A='a $(V)'\n").expect("written");
        std::fs::write(dir.path().join("bad"), "A=a\n").expect("written");
        let pod_context = PodContext { volumes: [("v".to_owned(), dir.path().to_owned())].into(), ..pod_context() };
        let value = |path: &str, key: &str, optional| {
            let file = FileKeySelector { volume_name: "v".into(), path: path.into(), key: key.into(), optional };
            let value_from = Some(Box::new(EnvVarSource { file_key_ref: Some(file), ..EnvVarSource::default() }));
            let env = vec![literal("V", "x"), EnvVar { name: "F".into(), value_from, ..EnvVar::default() }];
            let container = Container { env, ..Container::default() };
            let built = environment(&pod(), &container, &[], &pod_context);
            built.map(|all| all.own.get("F").cloned()).map_err(|error| error.to_string())
        };

        let wrong = |path: &str, why: &str| Err(format!("env F: file {path:?} of volume \"v\": {why}"));
        // `$(V)` is not expanded in values from files.
        assert_eq!(value("env", "A", None), Ok(Some("a $(V)".to_owned())));
        assert_eq!(value("env", "B", None), wrong("env", "has no key \"B\""));
        assert_eq!(value("none", "A", Some(false)), wrong("none", "there is no such file"));
        assert_eq!((value("env", "B", Some(true)), value("none", "A", Some(true))), (Ok(None), Ok(None)));
        assert_eq!(value("bad", "A", Some(true)), wrong("bad", "line 1: want the value of A in single quotes"));
    }

    #[test]
    fn a_very_large_environment_is_built_quickly() {
        let image: Vec<String> = (0..300_000).map(|number| format!("A{}=x", number / 2)).collect();
        let began = std::time::Instant::now();
        let built = environment(&pod(), &Container::default(), &image, &PodContext::default()).expect("built");
        // Every container has PATH and HOSTNAME.
        assert_eq!(built.all.len(), 150_002);
        assert!(began.elapsed() < std::time::Duration::from_secs(20), "{:?}", began.elapsed());
    }
}
