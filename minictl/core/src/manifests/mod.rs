//! Reads the manifests for `minictl apply -f` and similar commands from files, directories and standard input. All of
//! them are parsed and validated before anything is sent.

pub(crate) mod encoding;

use std::io::Read;
use std::path::{Path, PathBuf};

use minipod_kube_schema::{Message, check, rules};
pub use minipod_proto::manifest::for_creation;
use minipod_proto::manifest::{self, MAX_FILE_BYTES, Problem};
use minipod_proto::problem::Reason;
use minipod_proto::v1::{Document, Object};
use minipod_proto::validate;

use crate::connection::Connection;
use crate::console::print_stderr;
use crate::error::CliError;
use crate::objects;

/// Maximum number of manifests that minictl reads from a directory. More are probably a mistake, such as a wrong
/// directory.
const MAX_FILES: usize = 10_000;

/// The contents of a manifest file, before parsing.
struct ManifestText {
    /// The path, or `standard input`, for error messages.
    name: String,
    text: String,
}

/// Reads the objects of all files, in order. A file can also be a directory, or `-` for standard input. `recursive`
/// includes subdirectories. Objects without a namespace get the connection's namespace. A custom resource is an error.
pub(crate) fn read(connection: &Connection, files: &[String], recursive: bool) -> Result<Vec<Object>, CliError> {
    let objects = read_with_custom(connection, files, recursive)?;

    if let Some(custom) = objects.iter().find(|object| object.kind_of().is_none()) {
        let message = format!("{} is a custom resource, which this command does not take", objects::name(custom));
        return Err(CliError::usage(message, "use apply, create or delete"));
    }

    Ok(objects)
}

/// Same as [`read`], and also reads custom resources. minictl does not know their kinds, so this function gives them no
/// default namespace.
pub(crate) fn read_with_custom(
    connection: &Connection,
    files: &[String],
    recursive: bool,
) -> Result<Vec<Object>, CliError> {
    read_in_namespace(files, recursive, &connection.namespace, connection.has_namespace_flag)
}

/// Same as [`read_with_custom`], without a connection. If `is_fixed` is set, an object in a namespace other than
/// `namespace` is an error.
pub fn read_in_namespace(
    files: &[String],
    recursive: bool,
    namespace: &str,
    is_fixed: bool,
) -> Result<Vec<Object>, CliError> {
    let texts = read_texts(files, recursive)?;
    parse_texts(&texts, files, namespace, is_fixed, check_basics)
}

/// Same as [`read_with_custom`], but the manifest of an existing object need not be valid by itself. It may have only a
/// few fields, and the server checks the merged object.
pub(crate) async fn read_for_apply(
    connection: &Connection,
    files: &[String],
    recursive: bool,
) -> Result<Vec<Object>, CliError> {
    let texts = read_texts(files, recursive)?;
    let parse = |check| parse_texts(&texts, files, &connection.namespace, connection.has_namespace_flag, check);

    let validation_error = match parse(check_fields) {
        Ok(objects) => return Ok(objects),
        Err(error) => error,
    };

    // Full validation failed. Accept partial manifests, but only for objects that already exist.
    let Ok(objects) = parse(check_names_and_types) else { return Err(validation_error) };

    for object in &objects {
        if let Some(kind) = object.kind_of()
            && kind.is_open()
            && !check_fields(object).is_empty()
            && connection.client.get_object(kind, &object.meta().namespace, &object.meta().name).await.is_err()
        {
            return Err(validation_error);
        }
    }

    Ok(objects)
}

/// Reads all files without parsing them.
fn read_texts(files: &[String], recursive: bool) -> Result<Vec<ManifestText>, CliError> {
    let mut all = Vec::new();
    for file in files {
        all.extend(read_source(file, recursive)?);
    }
    Ok(all)
}

fn parse_texts(
    texts: &[ManifestText],
    files: &[String],
    namespace: &str,
    is_fixed: bool,
    check: fn(&Object) -> Vec<Problem>,
) -> Result<Vec<Object>, CliError> {
    let mut objects = Vec::new();
    for ManifestText { name, text } in texts {
        if is_compose_file(text) {
            let message = format!("{name} is a compose file, and has no objects");
            return Err(CliError::failed(message, "run it with: minictl compose up -f FILE"));
        }

        let manifest_error = |problems| CliError::Manifest { source_name: name.clone(), problems };
        for mut object in manifest::parse_all(text, check).map_err(manifest_error)? {
            set_namespace(&mut object, namespace, is_fixed).map_err(|problem| manifest_error(problem.into()))?;
            objects.push(object);
        }
    }

    if objects.is_empty() {
        let hint = "an object begins with apiVersion and kind; see deploy/examples";
        return Err(CliError::usage(format!("no objects in {}", files.join(", ")), hint));
    }
    Ok(objects)
}

/// Whether this looks like a Docker Compose file: a top-level `services` key, and no `apiVersion`.
fn is_compose_file(text: &str) -> bool {
    text.lines().any(|line| line.starts_with("services:")) && !text.contains("apiVersion")
}

/// Fully validates an object of a built-in kind against the Kubernetes schema.
fn check_fields(object: &Object) -> Vec<Problem> {
    prepare_for_validation(object).map(|document| rules::problems(None, &document)).unwrap_or_default()
}

/// The subset of [`check_fields`] that also applies to an exported object, which may predate a validation rule.
fn check_basics(object: &Object) -> Vec<Problem> {
    prepare_for_validation(object).map(|document| rules::basic_problems(None, &document)).unwrap_or_default()
}

/// The subset of [`check_fields`] that applies to a partial manifest.
fn check_names_and_types(object: &Object) -> Vec<Problem> {
    let Some(document) = prepare_for_validation(object) else { return Vec::new() };
    let Some(schema) = object.kind_of().and_then(Message::of) else { return Vec::new() };

    let mut problems = check::problems(schema, &document.to_json());
    problems.retain(|problem| problem.violation().reason != Reason::Required);
    problems
}

/// A copy with defaults applied and the status removed. `None` unless the object is JSON-encoded (a `Document`).
fn prepare_for_validation(object: &Object) -> Option<Document> {
    let mut document = object.as_document()?.clone();

    // The status is not checked, because the server ignores the status in a manifest. An export from a newer cluster
    // may have status fields that the schema lacks.
    let mut json = document.to_json();
    objects::remove_field(&mut json, &["status"]);
    document.set_content(json);

    minipod_kube_schema::defaults::apply(&mut document);
    Some(document)
}

/// Splits objects into groups, without changing their order. The objects of a group can be created in one call.
/// Consecutive pods form a group, because no pod depends on the existence of another pod. Every other object is a group
/// of its own.
pub(crate) fn creation_groups(objects: Vec<Object>) -> Vec<Vec<Object>> {
    let are_pods = |first: &Object, second: &Object| first.as_pod().is_some() && second.as_pod().is_some();
    objects.chunk_by(are_pods).map(<[Object]>::to_vec).collect()
}

/// Defaults the object's namespace. Fails if it has a different one and `is_fixed` is set.
fn set_namespace(object: &mut Object, namespace: &str, is_fixed: bool) -> Result<(), Problem> {
    let Some(kind) = object.kind_of() else { return Ok(()) };
    let key = object.key();
    let Some(meta) = object.meta_mut() else { return Ok(()) };
    if !kind.namespaced() {
        return Ok(());
    }

    if meta.namespace.is_empty() {
        namespace.clone_into(&mut meta.namespace);
    } else if is_fixed && meta.namespace != namespace {
        let message = format!("found {:?} in {kind} {key}, but --namespace says {namespace:?}", meta.namespace);
        return Err(Problem::new("metadata.namespace", message));
    }

    Ok(())
}

/// Reads one `-f` argument: a file, a directory, or `-` for standard input.
fn read_source(source: &str, recursive: bool) -> Result<Vec<ManifestText>, CliError> {
    if source == "-" {
        let name = "standard input".to_owned();
        let text = read_text(&name, Path::new("-"), std::io::stdin().lock())?;
        return Ok(vec![ManifestText { name, text }]);
    }

    if ["http://", "https://"].iter().any(|scheme| source.starts_with(scheme)) {
        let hint = format!("have it on standard input: curl -fsSL {source} | minictl apply -f -");
        return Err(CliError::usage(format!("{source}: minictl reads files and fetches nothing"), hint));
    }

    let path = Path::new(source);
    let files = if path.is_dir() { list_manifests(path, recursive)? } else { vec![path.to_owned()] };
    files.iter().map(PathBuf::as_path).map(read_file).collect()
}

fn read_file(path: &Path) -> Result<ManifestText, CliError> {
    let file = std::fs::File::open(path).map_err(CliError::file("read", path))?;
    let name = path.display().to_string();
    let text = read_text(&name, path, file)?;

    Ok(ManifestText { name, text })
}

fn has_manifest_extension(path: &Path) -> bool {
    path.extension().is_some_and(|extension| ["yaml", "yml", "json"].iter().any(|known| extension == *known))
}

/// The manifests in a directory, sorted by path.
fn list_manifests(path: &Path, recursive: bool) -> Result<Vec<PathBuf>, CliError> {
    let mut files = Vec::new();
    let mut directories = vec![path.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in std::fs::read_dir(&directory).map_err(CliError::file("read directory", &directory))? {
            let entry = entry.map_err(CliError::file("read directory", &directory))?;
            let file = entry.path();

            // This does not follow symbolic links to directories, because they could form a loop.
            if recursive && entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                directories.push(file);
                continue;
            }

            if has_manifest_extension(&file) && file.is_file() {
                files.push(file);
            }
            if files.len() > MAX_FILES {
                let message = format!("{} has more than {MAX_FILES} manifests", path.display());
                return Err(CliError::usage(message, "name the files"));
            }
        }
    }

    if files.is_empty() {
        let hint = "manifests are files whose names end in .yaml, .yml or .json; -R looks into directories below too";
        return Err(CliError::usage(format!("directory {} has no manifests", path.display()), hint));
    }

    files.sort();
    Ok(files)
}

/// Reads the text of one file. `name` and `path` are only used in error messages.
fn read_text(name: &str, path: &Path, input: impl Read) -> Result<String, CliError> {
    // Reads only as much as the parser needs to notice an oversized file. That is a little more than twice the limit,
    // because UTF-16 can take twice the bytes of UTF-8.
    let mut bytes = Vec::new();
    input.take(2 * MAX_FILE_BYTES as u64 + 4).read_to_end(&mut bytes).map_err(CliError::file("read", path))?;

    match encoding::decode_named(name, &bytes) {
        // The file is larger than the part that was read, which may end in the middle of a character. The parser will
        // report that the file is too large.
        Err(_) if bytes.len() > 2 * MAX_FILE_BYTES => Ok(String::from_utf8_lossy(&bytes).into_owned()),
        text => text,
    }
}

/// Warns about things in a manifest that the server accepts but that are probably mistakes.
pub(crate) fn warn(object: &Object) {
    for problem in validate::warnings(object) {
        print_stderr!("warning: {}: {problem}", objects::name(object));
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::{Kind, Resource};

    use super::*;

    fn files(files: &[(&str, &str)]) -> tempfile::TempDir {
        let dir = tempfile::tempdir().expect("a directory");
        for (name, content) in files {
            std::fs::write(dir.path().join(name), content).expect("written");
        }
        dir
    }

    fn names(objects: &[Object]) -> Vec<String> {
        objects.iter().map(|object| format!("{} {}", object.kind_of().map_or("?", Kind::name), object.key())).collect()
    }

    #[test]
    fn directories_in_order_and_namespaces() {
        let map = |name: &str| format!("apiVersion: v1\nkind: ConfigMap\nmetadata: {{name: {name}}}\n");
        let node = "apiVersion: v1\nkind: Node\nmetadata: {name: n}\n";
        let dir = files(&[("b.yaml", &map("b")), ("a.yml", &(map("a") + "---\n" + node)), ("notes.txt", "{")]);
        let source = [dir.path().display().to_string()];
        std::fs::create_dir(dir.path().join("more")).expect("made");
        std::fs::write(dir.path().join("more/c.yaml"), map("c")).expect("written");
        let objects = ["ConfigMap ns/a", "Node n", "ConfigMap ns/b", "ConfigMap ns/c"];
        assert_eq!(names(&read_in_namespace(&source, false, "ns", false).unwrap()), objects[..3]);
        assert_eq!(names(&read_in_namespace(&source, true, "ns", false).unwrap()), objects);
    }

    #[test]
    fn an_export_can_be_recreated_and_a_manifest_is_unchanged() {
        for (metadata, node) in [("{name: a, uid: u, resourceVersion: \"7\"}", ""), ("{name: a}", "node-a")] {
            let spec = "{nodeName: node-a, containers: [{name: a, image: x}]}";
            let text = format!("{{apiVersion: v1, kind: Pod, metadata: {metadata}, spec: {spec}}}");
            let mut objects = manifest::parse(&text).unwrap_or_else(|problems| panic!("{problems}"));
            let object = for_creation(objects.pop().expect("an object"));
            let pod = object.as_pod().expect("a pod");
            assert_eq!((pod.meta().resource_version.as_str(), pod.spec().node_name.as_str()), ("", node), "{metadata}");
        }
    }

    #[test]
    fn consecutive_pods_are_created_in_one_batch() {
        let kinds =
            [Kind::Pod, Kind::Pod, Kind::Namespace, Kind::Pod, Kind::ConfigMap, Kind::ConfigMap, Kind::Pod, Kind::Pod];
        let groups = creation_groups(kinds.into_iter().map(Object::empty).collect());
        let lengths: Vec<usize> = groups.iter().map(Vec::len).collect();
        assert_eq!(lengths, [2, 1, 1, 1, 1, 2]);
        assert!(creation_groups(Vec::new()).is_empty());
    }

    #[test]
    fn unreadable_manifests_give_errors() {
        let other = "apiVersion: v1\nkind: ConfigMap\nmetadata: {name: a, namespace: other}\n";
        let dir = files(&[("empty.yaml", "# nothing\n"), ("other.yaml", other), ("x.txt", "")]);
        std::fs::write(dir.path().join("latin.yaml"), b"a: b\nc: \xe4\n").expect("written");
        std::fs::create_dir(dir.path().join("none")).expect("made");
        let url = read_in_namespace(&["https://example.org/pod.yaml".to_owned()], false, "default", false)
            .expect_err("a URL");
        assert!(url.hint().is_some_and(|hint| hint.contains("curl -fsSL https://example.org/pod.yaml |")), "{url}");

        for (file, says) in [
            ("empty.yaml", "no objects"),
            ("other.yaml", "\"other\""),
            ("latin.yaml", "line 2"),
            ("missing.yaml", "missing.yaml"),
            ("none", "no manifests"),
        ] {
            let source = [dir.path().join(file).display().to_string()];
            let error = read_in_namespace(&source, false, "default", true).expect_err(file).message_with_causes();
            assert!(error.contains(says), "{file}: {error}");
        }
    }
}
