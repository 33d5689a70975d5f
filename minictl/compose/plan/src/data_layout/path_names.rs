//! Recognizes a mounted path in another checkout, on another machine, or after the project directory has moved.

use std::path::{Component, Path, PathBuf};

use serde::{Deserialize, Serialize};

/// The directories of this machine from which a Compose file derives its paths.
#[derive(Debug, Clone, Copy)]
pub struct PathOrigin<'a> {
    /// The project directory.
    pub project: &'a Path,
    /// What `~` stands for.
    pub user_home: Option<&'a Path>,
}

/// The ways in which a Compose file may have named a path. Two paths are the same mount if one of the ways agrees.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PathNames {
    /// The path on the machine that ran `up`.
    pub absolute: PathBuf,
    /// The way from the project directory. It is empty for that directory, and begins with `..` outside of it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_project: Option<PathBuf>,
    /// The way from the user's home directory, for a path outside the project.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub from_user_home: Option<PathBuf>,
}

impl PathNames {
    /// `is_portable` means that the file's text gives other paths on other machines.
    #[must_use]
    pub fn new(path: &Path, origin: PathOrigin, is_portable: bool) -> Self {
        let mut names = PathNames { absolute: path.to_owned(), from_project: None, from_user_home: None };

        if let Ok(inside) = path.strip_prefix(origin.project) {
            names.from_project = Some(inside.to_owned());
        } else if is_portable {
            names.from_project = Some(way_between(origin.project, path));
            names.from_user_home = origin.user_home.and_then(|home| rest_below(path, home));
        }

        names
    }

    /// The path below the project directory. `None` for a path outside of it.
    #[must_use]
    pub fn inside_project(&self) -> Option<&Path> {
        self.from_project.as_deref().filter(|way| !way.starts_with(".."))
    }

    /// The rest of this path below `outer`. It is empty if both are the same.
    #[must_use]
    pub fn below(&self, outer: &PathNames) -> Option<PathBuf> {
        let pairs = [
            self.from_project.as_ref().zip(outer.from_project.as_ref()),
            self.from_user_home.as_ref().zip(outer.from_user_home.as_ref()),
            Some((&self.absolute, &outer.absolute)),
        ];

        let rests = pairs.into_iter().flatten().filter_map(|(inner, outer)| rest_below(inner, outer));
        rests.min_by_key(|rest| rest.components().count())
    }

    /// Whether both name the same mount.
    #[must_use]
    pub fn is_same(&self, other: &PathNames) -> bool {
        self.below(other).is_some_and(|rest| rest.as_os_str().is_empty())
    }

    /// Whether one includes the other.
    #[must_use]
    pub fn overlaps(&self, other: &PathNames) -> bool {
        self.below(other).is_some() || other.below(self).is_some()
    }

    /// The path for messages, such as `./data`.
    #[must_use]
    pub fn shown(&self) -> String {
        match self.inside_project() {
            Some(inside) => format!("./{}", inside.display()),
            None => self.absolute.display().to_string(),
        }
    }
}

fn rest_below(inner: &Path, outer: &Path) -> Option<PathBuf> {
    let rest = inner.strip_prefix(outer).ok()?;

    (!rest.starts_with("..")).then(|| rest.to_owned())
}

fn way_between(from: &Path, to: &Path) -> PathBuf {
    let common = from.components().zip(to.components()).take_while(|(one, other)| one == other).count();
    let upwards = std::iter::repeat_n(Component::ParentDir, from.components().count() - common);

    upwards.chain(to.components().skip(common)).collect()
}

/// Like [`Path::join`], but an empty `rest` adds no slash, which would be wrong after the name of a file.
pub(crate) fn joined(base: &Path, rest: &Path) -> PathBuf {
    base.components().chain(rest.components()).collect()
}

/// Resolves the `..` of an absolute path without following links, as Compose does.
#[must_use]
pub fn normalized(path: &Path) -> PathBuf {
    let mut normal = PathBuf::new();

    for component in path.components() {
        if component == Component::ParentDir {
            normal.pop();
        } else {
            normal.push(component);
        }
    }

    normal
}
