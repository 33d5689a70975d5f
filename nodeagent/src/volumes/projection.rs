//! Computes the files of volumes that come from the API: configMap, secret, downwardAPI and projected. This module does
//! no I/O: [`super::publish`] writes them.

use std::path::{Component, Path};

use icu_properties::CodePointMapData;
use icu_properties::props::{GeneralCategory, GeneralCategoryGroup};
use minipod_proto::accounts::TokenSpec;
use minipod_proto::references::Reference;
use minipod_proto::v1::{DownwardApiVolumeFile, KeyToPath, Pod, Volume};

use super::publish::{File, Files};
use crate::api::sources::KnownObjects;
use crate::pod_context::{PodContext, field_ref, resource_field_ref};

const DEFAULT_MODE: i32 = 0o644;
/// The reason why the files of a volume cannot be computed.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProjectionError {
    /// The ConfigMap or Secret does not exist.
    #[error("{kind} {name:?} not found")]
    NotFound {
        /// `configmap` or `secret`.
        kind: &'static str,
        /// The name of the ConfigMap or Secret.
        name: String,
    },
    /// The ConfigMap or Secret does not have this key.
    #[error("{kind} {name:?} has no key {key:?}")]
    NoKey {
        /// `configmap` or `secret`.
        kind: &'static str,
        /// The name of the ConfigMap or Secret.
        name: String,
        /// The missing key.
        key: String,
    },
    /// A downwardAPI file refers to a field or a resource that does not exist.
    #[error("file {path:?} refers to unknown field {field:?}")]
    UnknownField {
        /// The file.
        path: String,
        /// The field or resource.
        field: String,
    },
    /// The agent does not have the token for this file.
    #[error("file {0:?}: the API server has made no token: it lacks the cluster's keys")]
    NoToken(String),
    /// A file's path escapes the volume.
    #[error("file path {0:?} must be relative, without `..`")]
    BadPath(String),
}

/// Whether the volume has files from the API.
#[must_use]
pub fn is_projection(volume: &Volume) -> bool {
    volume.config_map.is_some()
        || volume.secret.is_some()
        || volume.downward_api.is_some()
        || volume.projected.is_some()
}

/// Computes the files of the volume.
///
/// # Errors
/// When a value is missing and not optional, or when a path escapes the volume.
pub fn files(pod: &Pod, volume: &Volume, pod_context: &PodContext) -> Result<Files, ProjectionError> {
    let known = &pod_context.sources;
    let mut out = Files::new();
    if let Some(map) = &volume.config_map {
        let keys = SourceKeys::config_map(&map.name, &map.items, map.optional);
        keys.add(known, map.default_mode.unwrap_or(DEFAULT_MODE), &mut out)?;
    }
    if let Some(secret) = &volume.secret {
        let keys = SourceKeys::secret(&secret.secret_name, &secret.items, secret.optional);
        keys.add(known, secret.default_mode.unwrap_or(DEFAULT_MODE), &mut out)?;
    }
    if let Some(downward) = &volume.downward_api {
        downward_files(pod, &downward.items, downward.default_mode.unwrap_or(DEFAULT_MODE), pod_context, &mut out)?;
    }

    if let Some(projected) = &volume.projected {
        let mode = projected.default_mode.unwrap_or(DEFAULT_MODE);
        for source in &projected.sources {
            if let Some(map) = &source.config_map {
                SourceKeys::config_map(&map.name, &map.items, map.optional).add(known, mode, &mut out)?;
            }
            if let Some(secret) = &source.secret {
                SourceKeys::secret(&secret.name, &secret.items, secret.optional).add(known, mode, &mut out)?;
            }

            if let Some(wanted) = &source.service_account_token {
                let token = pod_context.tokens.get(&TokenSpec::of(wanted));
                let token = token.ok_or_else(|| ProjectionError::NoToken(wanted.path.clone()))?;
                out.insert(wanted.path.clone(), File { bytes: token.text.clone().into(), mode: self::mode(mode) });
            }

            if let Some(downward) = &source.downward_api {
                downward_files(pod, &downward.items, mode, pod_context, &mut out)?;
            }
        }
    }

    // The API server already refuses such paths. This check makes sure that the agent writes no file outside of the
    // volume.
    match out.keys().find(|path| !stays_inside(path)) {
        Some(path) => Err(ProjectionError::BadPath(path.clone())),
        None => Ok(out),
    }
}

/// A ConfigMap or Secret with the keys that the volume takes from it.
struct SourceKeys<'a> {
    kind: &'static str,
    reference: Reference,
    name: &'a str,
    items: &'a [KeyToPath],
    optional: bool,
}

impl<'a> SourceKeys<'a> {
    fn config_map(name: &'a str, items: &'a [KeyToPath], optional: Option<bool>) -> Self {
        let reference = Reference::ConfigMap(name.to_owned());
        Self { kind: "configmap", reference, name, items, optional: optional.unwrap_or(false) }
    }

    fn secret(name: &'a str, items: &'a [KeyToPath], optional: Option<bool>) -> Self {
        let reference = Reference::Secret(name.to_owned());
        Self { kind: "secret", reference, name, items, optional: optional.unwrap_or(false) }
    }

    fn add(&self, known: &KnownObjects, default_mode: i32, out: &mut Files) -> Result<(), ProjectionError> {
        let Some(content) = known.get(&self.reference) else {
            let missing = ProjectionError::NotFound { kind: self.kind, name: self.name.to_owned() };
            return if self.optional { Ok(()) } else { Err(missing) };
        };

        if self.items.is_empty() {
            for (key, bytes) in content.binary.iter().chain(&content.data) {
                out.insert(key.clone(), File { bytes: bytes.clone(), mode: mode(default_mode) });
            }
            return Ok(());
        }

        for item in self.items {
            match content.file(&item.key) {
                Some(bytes) => {
                    let file = File { bytes: bytes.clone(), mode: mode(item.mode.unwrap_or(default_mode)) };
                    out.insert(item.path.clone(), file);
                }
                None if self.optional => {}
                None => {
                    let name = self.name.to_owned();
                    let key = item.key.clone();
                    return Err(ProjectionError::NoKey { kind: self.kind, name, key });
                }
            }
        }

        Ok(())
    }
}

fn mode(mode: i32) -> u32 {
    u32::try_from(mode).unwrap_or(0) & 0o777
}

fn downward_files(
    pod: &Pod,
    items: &[DownwardApiVolumeFile],
    default_mode: i32,
    pod_context: &PodContext,
    out: &mut Files,
) -> Result<(), ProjectionError> {
    for item in items {
        let (field, value) = if let Some(field) = &item.field_ref {
            (&field.field_path, pod_field(pod, &field.field_path, pod_context))
        } else if let Some(resource) = &item.resource_field_ref {
            let container = pod.spec().container(&resource.container_name);
            let value = container.and_then(|container| {
                let whose = (pod.spec(), container);
                resource_field_ref(whose, &resource.resource, &resource.divisor, &pod_context.allocatable)
            });
            (&resource.resource, value)
        } else {
            (&item.path, None)
        };

        let unknown = || ProjectionError::UnknownField { path: item.path.clone(), field: field.clone() };
        let bytes = value.ok_or_else(unknown)?.into_bytes();
        out.insert(item.path.clone(), File { bytes, mode: mode(item.mode.unwrap_or(default_mode)) });
    }

    Ok(())
}

/// The value of a pod's field. Labels and annotations have a line `key="value"` for each entry. All other fields have
/// the same values as in environment variables.
fn pod_field(pod: &Pod, path: &str, pod_context: &PodContext) -> Option<String> {
    let meta = pod.metadata.as_ref()?;
    let map = match path {
        "metadata.labels" => &meta.labels,
        "metadata.annotations" => &meta.annotations,
        _ => return field_ref(pod, path, pod_context),
    };
    let mut lines: Vec<String> = map.iter().map(|(key, value)| format!("{key}={}", quoted(value))).collect();
    lines.sort();
    Some(lines.join("\n"))
}

/// Quotes a string like Go's `%q`. The kubelet writes this format, and applications parse it.
fn quoted(text: &str) -> String {
    let mut out = String::from('"');
    for c in text.chars() {
        match c {
            '"' | '\\' => out.extend(['\\', c]),
            '\u{7}' => out.push_str("\\a"),
            '\u{8}' => out.push_str("\\b"),
            '\t' => out.push_str("\\t"),
            '\n' => out.push_str("\\n"),
            '\u{b}' => out.push_str("\\v"),
            '\u{c}' => out.push_str("\\f"),
            '\r' => out.push_str("\\r"),
            c if is_printable(c) => out.push(c),
            c if c.is_ascii() => out.push_str(&format!("\\x{:02x}", u32::from(c))),
            c if c <= '\u{ffff}' => out.push_str(&format!("\\u{:04x}", u32::from(c))),
            c => out.push_str(&format!("\\U{:08x}", u32::from(c))),
        }
    }

    out.push('"');
    out
}

/// Whether `c` needs no escape: it is a letter, mark, number, punctuation mark, symbol or the ASCII space.
fn is_printable(c: char) -> bool {
    use GeneralCategoryGroup as Group;

    let category = CodePointMapData::<GeneralCategory>::new().get(c);
    c == ' ' || !Group::Other.union(Group::Separator).contains(category)
}

fn stays_inside(path: &str) -> bool {
    !path.is_empty()
        && !path.starts_with("..")
        && !path.contains('\0')
        && Path::new(path).components().all(|part| matches!(part, Component::Normal(_)))
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use minipod_proto::v1::ObjectMeta;

    use super::*;
    use crate::api::sources::Content;

    fn pod_context() -> PodContext {
        let map = Content {
            data: [("a".to_owned(), b"1".to_vec()), ("b".to_owned(), b"2".to_vec())].into(),
            binary: [("bin".to_owned(), vec![0xff])].into(),
        };
        let secret = Content { data: [("key".to_owned(), b"s".to_vec())].into(), ..Content::default() };
        let sources =
            [(Reference::ConfigMap("map".into()), Arc::new(map)), (Reference::Secret("sec".into()), Arc::new(secret))];
        PodContext { sources: sources.into(), ..PodContext::default() }
    }

    fn pod(volume: &str) -> Pod {
        let yaml = format!(
            "apiVersion: v1\nkind: Pod\nmetadata: {{name: p}}\nspec:\n  containers: [{{name: c, image: x}}]\n  volumes:\n  - {volume}\n"
        );
        let objects = minipod_proto::manifest::parse(&yaml).unwrap_or_else(|problems| panic!("{problems:?}"));
        let mut pod = objects.first().and_then(|object| object.as_pod()).cloned().expect("a pod");
        let labels = [("b".to_owned(), "two \"2\"".to_owned()), ("a".to_owned(), "1".to_owned())].into();
        pod.metadata = Some(ObjectMeta { name: "p".into(), labels, ..ObjectMeta::default() });
        pod
    }

    fn shown(volume: &str) -> Result<Vec<String>, String> {
        let pod = pod(volume);
        let files = files(&pod, &pod.spec().volumes[0], &pod_context()).map_err(|error| error.to_string())?;
        let text = |file: &File| String::from_utf8_lossy(&file.bytes).into_owned();
        Ok(files.iter().map(|(path, file)| format!("{path} {:o} {}", file.mode, text(file))).collect())
    }

    #[test]
    fn projected_volumes_contain_the_expected_files() {
        let table: &[(&str, Result<&[&str], &str>)] = &[
            ("{name: v, configMap: {name: map}}", Ok(&["a 644 1", "b 644 2", "bin 644 \u{fffd}"])),
            (
                "{name: v, configMap: {name: map, defaultMode: 0400, items: [{key: a, path: d/x}, {key: b, path: y, mode: 0600}]}}",
                Ok(&["d/x 400 1", "y 600 2"]),
            ),
            ("{name: v, configMap: {name: none}}", Err("configmap \"none\" not found")),
            ("{name: v, configMap: {name: none, optional: true}}", Ok(&[])),
            (
                "{name: v, configMap: {name: map, items: [{key: z, path: z}]}}",
                Err("configmap \"map\" has no key \"z\""),
            ),
            ("{name: v, configMap: {name: map, optional: true, items: [{key: z, path: z}]}}", Ok(&[])),
            ("{name: v, secret: {secretName: sec, defaultMode: 0440}}", Ok(&["key 440 s"])),
            ("{name: v, secret: {secretName: map}}", Err("secret \"map\" not found")),
            (
                "{name: v, downwardAPI: {items: [{path: l, fieldRef: {fieldPath: metadata.labels}}, {path: n, fieldRef: {fieldPath: metadata.name}}]}}",
                Ok(&["l 644 a=\"1\"\nb=\"two \\\"2\\\"\"", "n 644 p"]),
            ),
            (
                "{name: v, projected: {defaultMode: 0444, sources: [{configMap: {name: map, items: [{key: a, path: m/a}]}}, {secret: {name: sec}}, {downwardAPI: {items: [{path: n, fieldRef: {fieldPath: metadata.name}}]}}]}}",
                Ok(&["key 444 s", "m/a 444 1", "n 444 p"]),
            ),
        ];

        for (volume, expected) in table {
            let found = shown(volume);
            match expected {
                Ok(lines) => assert_eq!(
                    found.as_deref(),
                    Ok(&lines.iter().map(|l| (*l).to_owned()).collect::<Vec<_>>()[..]),
                    "{volume}"
                ),
                Err(text) => assert_eq!(found, Err((*text).to_owned()), "{volume}"),
            }
        }
    }

    #[test]
    fn values_are_quoted_as_the_kubelet_does_it() {
        for (text, want) in [
            ("two 'words'", "two 'words'"),
            ("\"\\\n\t\u{1b}\u{7f}", r#"\"\\\n\t\x1b\x7f"#),
            ("e\u{301} हिन्दी ❤\u{fe0f}", "e\u{301} हिन्दी ❤\u{fe0f}"),
            ("\u{a0}\u{200d}\u{e0001}", r"\u00a0\u200d\U000e0001"),
        ] {
            assert_eq!(quoted(text), format!("\"{want}\""), "{text}");
        }
    }

    #[test]
    fn no_path_escapes_the_volume() {
        for bad in ["", "..", "/etc/passwd", "a/../../b", "..data/x", "a/..", "x\0"] {
            assert!(!stays_inside(bad), "{bad:?}");
        }
        assert!(stays_inside("a/b.c"));
    }
}
