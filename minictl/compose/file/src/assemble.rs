//! Combines all files of a Compose project into one YAML tree. For each document it interpolates variables, resolves
//! `extends` and `include`, and merges the result into the earlier documents.

use std::{
    collections::{BTreeMap, BTreeSet},
    path::{Path, PathBuf},
    rc::Rc,
};

use crate::{
    find,
    interpolate::interpolate,
    load_context::{LoadContext, ProjectVariables, describe_read_error},
    merge::{apply_merge_tags, merge, normalize},
    problem::{quoted, suggestion},
    read::{FieldReader, KeyOwner},
    syntax::paths,
    tree::{FileOrigin, MAX_DEPTH, YamlMap, YamlNode, YamlValue},
    yaml,
};

/// The top-level keys whose entries `include` imports.
const INCLUDED_KEYS: [&str; 6] = ["services", "volumes", "networks", "configs", "secrets", "models"];

/// The cached text of a file. It is parsed twice, first for the project name, but standard input can be read only once.
pub(crate) struct ComposeText {
    path: PathBuf,
    text: String,
}

impl ComposeText {
    /// Reads a file given on the command line, or referenced by the field `named_by`.
    pub fn read(loading: &LoadContext, path: &Path, named_by: Option<&FieldReader>) -> Option<Self> {
        let text = loading.read_text(path).unwrap_or_else(|error| match named_by {
            Some(field) => field.fail(format!("cannot read {}: {}", field.node.shown(), describe_read_error(&error))),
            None => {
                loading.error(
                    &loading.location_of(path),
                    "",
                    format!("cannot read the file: {}", describe_read_error(&error)),
                );
                None
            }
        });
        Some(Self { path: path.to_owned(), text: text? })
    }

    /// Parses the YAML documents without interpolation.
    pub fn documents(
        &self,
        loading: &LoadContext,
        directory: &Path,
        variables: &Rc<ProjectVariables>,
    ) -> Option<Vec<YamlNode>> {
        let location = loading.location_of(&self.path);
        let origin = Rc::new(FileOrigin { location, directory: directory.to_owned(), variables: variables.clone() });
        let documents = yaml::read_documents(loading, &origin, &self.text)?;
        if let Some(other) = documents.iter().find(|document| document.map().is_none()) {
            // The file may be a `.env` passed by mistake, so the message does not show its content.
            loading.error(&other.location(), "", "want a map with keys such as services and volumes");
            return None;
        }
        Some(documents)
    }
}

/// Follows the references between files.
pub(crate) struct TreeAssembler<'a> {
    loading: &'a LoadContext<'a>,
    /// The files whose `include` is being read.
    including: Vec<PathBuf>,
}

impl<'a> TreeAssembler<'a> {
    pub fn new(loading: &'a LoadContext<'a>) -> Self {
        Self { loading, including: Vec::new() }
    }

    /// Returns the merged tree, or `None` if a part is missing, because validating the rest would report false errors.
    pub fn assemble(
        &mut self,
        texts: &[ComposeText],
        directory: &Path,
        variables: ProjectVariables,
    ) -> Option<YamlNode> {
        let loading = self.loading;
        let variables = Rc::new(variables);
        let location = loading.location_of(&texts.first()?.path);
        let origin = Rc::new(FileOrigin { location, directory: directory.to_owned(), variables: variables.clone() });
        let mut tree = YamlNode::new(&origin, 0, YamlValue::Map(YamlMap::new()));
        let mut is_complete = true;

        for text in texts {
            let documents = text.documents(loading, directory, &variables);
            is_complete &= documents.is_some();
            self.including.push(text.path.clone());
            for mut document in documents.unwrap_or_default() {
                prepare(loading, &mut document);
                is_complete &= ServiceExtender::extend_all(loading, &text.path, &mut document);
                is_complete &= self.include_all(&mut document);
                merge(loading, &mut tree, document, &[]);
            }
            self.including.pop();
        }

        apply_merge_tags(&mut tree);
        is_complete.then_some(tree)
    }

    fn include_all(&mut self, document: &mut YamlNode) -> bool {
        let Some(includes) = document.map_mut().and_then(|map| map.remove("include")) else { return true };
        let owner = KeyOwner::new(self.loading, &[]);
        let mut overrides = entry_names(document);
        let mut is_complete = true;
        for item in owner.reader(&includes, "include").items() {
            match self.included_tree(&item) {
                Some(included) => import(self.loading, included, document, &mut overrides),
                None => is_complete = false,
            }
        }

        is_complete
    }

    fn included_tree(&mut self, item: &FieldReader) -> Option<YamlNode> {
        let (path, directory, env_file) = match item.node.map() {
            None => (Some(item.clone()), None, None),
            Some(_) => item.fields(|fields| {
                Some((fields.required("path"), fields.get("project_directory"), fields.get("env_file")))
            })?,
        };

        let mut texts = Vec::new();
        for field in path?.one_or_more() {
            let path = local_file(&field)?;
            if self.including.contains(&path) {
                return field.fail(format!("{} includes this file, so the files form a circle", field.node.shown()));
            } else if self.including.len() > MAX_DEPTH {
                return field.fail(format!("found more than {MAX_DEPTH} files that include each other"));
            }
            texts.push(ComposeText::read(self.loading, &path, Some(&field))?);
        }

        let Some(first) = texts.first() else { return item.fail("want at least one path") };
        let directory = match directory {
            Some(directory) => directory.path()?,
            None => first.path.parent()?.to_owned(),
        };

        let env_files: Vec<_> =
            env_file.iter().flat_map(FieldReader::one_or_more).filter_map(|file| file.path()).collect();
        let inherited = &item.node.origin.variables;
        let bytes = inherited.of_files.iter().map(|(name, value)| name.len() + value.len()).sum();
        self.loading.charge(&item.node.location(), inherited.of_files.len(), bytes)?;

        let mut variables = ProjectVariables::clone(inherited);
        find::add_variables(self.loading, &mut variables, &env_files, env_files.is_empty().then_some(&directory));
        self.assemble(&texts, &directory, variables)
    }
}

fn prepare(loading: &LoadContext, document: &mut YamlNode) {
    interpolate(loading, document, &mut Vec::new());
    normalize(loading, document, &mut Vec::new());
}

fn local_file(field: &FieldReader) -> Option<PathBuf> {
    if paths::is_address(field.node.text().unwrap_or_default()) {
        return field.fail("found an address, want a file on this machine: download it, and name its path");
    }
    field.path()
}

/// The top-level key and the name of each entry that a document defines.
fn entry_names(document: &YamlNode) -> BTreeSet<(String, String)> {
    let mut names = BTreeSet::new();
    for key in INCLUDED_KEYS {
        let entries = document.get(key).and_then(YamlNode::map).into_iter().flatten();
        names.extend(entries.map(|(name, _)| (key.to_owned(), name.clone())));
    }

    names
}

/// Adds the entries of an included project to a document. The document's own entries, the `overrides`, are merged into
/// them. An entry that two included projects define must be identical.
fn import(
    loading: &LoadContext,
    included: YamlNode,
    document: &mut YamlNode,
    overrides: &mut BTreeSet<(String, String)>,
) {
    let (YamlValue::Map(included), Some(own)) = (included.value, document.map_mut()) else { return };
    for (key, section) in included {
        if !INCLUDED_KEYS.contains(&key.as_str()) {
            // An unknown key is reported when the tree is read. The project keeps its own name and extensions.
            if key == "x-minipod" {
                loading.warn(&section.location(), &key, "this key has no effect in an included file");
            } else if !key.starts_with("x-") && key != "name" && key != "version" {
                own.entry(key).or_insert(section);
            }
            continue;
        }

        let target = own.entry(key.clone()).or_insert_with(|| section.with(YamlValue::Null));
        if target.is_null() || (section.map().is_none() && !section.is_null()) {
            target.value = section.value;
        } else if let (Some(entries), YamlValue::Map(more)) = (target.map_mut(), section.value) {
            for (name, mut entry) in more {
                if overrides.remove(&(key.clone(), name.clone()))
                    && let Some(own) = entries.remove(&name)
                    && !is_same_entry(&key, &own, &entry)
                {
                    merge(loading, &mut entry, own, &[&key, &name]);
                }

                match entries.get(&name) {
                    None => drop(entries.insert(name, entry)),
                    Some(first) if is_same_entry(&key, first, &entry) => {}
                    Some(first) => {
                        let message = format!(
                            "{} has this name too, want another name; an override file can change an included entry",
                            entry.location()
                        );
                        loading.error(&first.location(), &format!("{key}.{name}"), message);
                    }
                }
            }
        }
    }
}

/// Compares two entries, taking into account that equal relative paths differ between directories.
fn is_same_entry(section: &str, first: &YamlNode, second: &YamlNode) -> bool {
    let may_have_paths = section == "services" || first.get("file").is_some();
    first.equals_ignoring_location(second) && (!may_have_paths || first.origin.directory == second.origin.directory)
}

/// Resolves the `extends` of one document.
struct ServiceExtender<'a> {
    loading: &'a LoadContext<'a>,
    /// The services of each file that was read. A service loses its `extends` when that is resolved. `None` stands for
    /// a file with an error.
    files: BTreeMap<PathBuf, Option<YamlMap>>,
    /// The chain of services whose base is still being resolved.
    waiting: Vec<(PathBuf, String)>,
    is_complete: bool,
}

impl<'a> ServiceExtender<'a> {
    /// Returns whether every `extends` target was found.
    fn extend_all(loading: &'a LoadContext<'a>, path: &Path, document: &mut YamlNode) -> bool {
        let Some(services) = services_of(document) else { return true };
        let names: Vec<String> = services.keys().cloned().collect();
        let files = [(path.to_owned(), Some(std::mem::take(services)))].into();
        let mut extender = Self { loading, files, waiting: Vec::new(), is_complete: true };
        for name in names {
            extender.extend(path, &name);
        }
        *services = extender.files.remove(path).flatten().unwrap_or_default();
        extender.is_complete
    }

    fn service(&mut self, path: &Path, name: &str) -> Option<&mut YamlNode> {
        self.files.get_mut(path)?.as_mut()?.get_mut(name)
    }

    fn extend(&mut self, path: &Path, name: &str) {
        let extends = self.service(path, name).and_then(|service| service.map_mut()?.remove("extends"));
        let Some(extends) = extends.filter(|extends| !extends.is_null()) else { return };
        let loading = self.loading;
        let owner = KeyOwner::new(self.loading, &[]);
        self.waiting.push((path.to_owned(), name.to_owned()));

        let base = self.base(path, &owner.reader(&extends, &format!("services.{name}.extends")));
        self.waiting.pop();
        match (base, self.service(path, name)) {
            (Some(base), Some(service)) => {
                let merged = YamlNode { tag: service.tag.take(), ..service.with(base.value) };
                let own = std::mem::replace(service, merged);
                merge(loading, service, own, &["services", name]);
            }
            _ => self.is_complete = false,
        }
    }

    /// A copy of the service that an `extends` refers to.
    fn base(&mut self, own_path: &Path, extends: &FieldReader) -> Option<YamlNode> {
        let (service, file) = match extends.node.map() {
            None => (extends.clone(), None),
            Some(_) => extends.fields(|fields| {
                let file = fields.get("file");
                Some((fields.required("service")?, file))
            })?,
        };

        let name = service.text()?;
        let path = file.as_ref().map_or_else(|| Some(own_path.to_owned()), local_file)?;
        if self.waiting.iter().any(|(file, waiting)| *file == path && *waiting == name) {
            return service
                .fail(format!("{} extends this service, so the services form a circle", service.node.shown()));
        } else if self.waiting.len() > MAX_DEPTH {
            return service.fail(format!("found more than {MAX_DEPTH} services that extend each other"));
        }

        if !self.files.contains_key(&path) {
            let services = self.read_services(&path, file.as_ref()?);
            self.files.insert(path.clone(), services);
        }

        self.extend(&path, &name);
        let services = self.files.get(&path)?.as_ref()?;
        let Some(base) = services.get(&name) else {
            let hint = suggestion(&name, services.keys().map(String::as_str)).unwrap_or_default();
            let file = quoted(&self.loading.location_of(&path).file);
            return service.fail(format!("found {}, want a service of {file}{hint}", service.node.shown()));
        };

        let (values, bytes) = base.size();
        self.loading.charge(&extends.node.location(), values, bytes)?;
        let mut base = base.clone();
        apply_merge_tags(&mut base);
        Some(base)
    }

    /// Reads the services of another file. Its paths are relative to its own directory.
    fn read_services(&self, path: &Path, named_by: &FieldReader) -> Option<YamlMap> {
        let text = ComposeText::read(self.loading, path, Some(named_by))?;
        let mut tree = named_by.node.with(YamlValue::Null);
        for mut document in text.documents(self.loading, path.parent()?, &named_by.node.origin.variables)? {
            prepare(self.loading, &mut document);
            merge(self.loading, &mut tree, document, &[]);
        }
        Some(services_of(&mut tree).map(std::mem::take).unwrap_or_default())
    }
}

fn services_of(document: &mut YamlNode) -> Option<&mut YamlMap> {
    document.map_mut()?.get_mut("services")?.map_mut()
}
