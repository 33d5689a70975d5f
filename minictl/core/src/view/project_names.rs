//! Names objects as their users know them. A Compose project has services, volumes and mounted folders, where the API
//! has Deployments and PVCs such as `project-paths`. An object outside a project keeps its API name.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use minipod_compose::data_layout::{NODE_CLAIM, PROJECT_PATHS_CLAIM, TREE_CLAIM, anonymous_claim};
use minipod_compose::uploaded_source;
use minipod_proto::host_paths::{HostPaths, WHOLE_ROOT};
use minipod_proto::network_names::PROJECT_LABEL;
use minipod_proto::v1::{Object, ObjectMeta, PersistentVolumeClaim, Pod, Volume, VolumeMount};
use minipod_proto::{Kind, Resource, templates};
use minipod_volume_binding::host_claims::is_host_claim;
use minipod_volume_binding::writers::overlap;

use super::text;

/// The kinds that a project's services have.
pub const SERVICE_KINDS: [Kind; 2] = [Kind::Deployment, Kind::Job];
/// How many paths a name lists.
const MAX_PATHS: usize = 4;

/// An app: a Compose project, or otherwise a namespace. It displays as `project shop` or `namespace shop`.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct AppId {
    /// A project has the name of its namespace.
    pub namespace: String,
    /// False for the objects of the namespace that no project has created.
    pub is_project: bool,
}

impl AppId {
    /// The app of an object. One that was restored into another namespace belongs to no project.
    pub fn of(meta: &ObjectMeta) -> AppId {
        AppId { namespace: meta.namespace.clone(), is_project: meta.labels.get(PROJECT_LABEL) == Some(&meta.namespace) }
    }
}

impl fmt::Display for AppId {
    fn fmt(&self, out: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(out, "{} {}", if self.is_project { "project" } else { "namespace" }, self.namespace)
    }
}

/// What a PVC is to its user.
#[derive(Debug, Clone, Default)]
enum Content {
    /// The user has created the PVC.
    #[default]
    Claim,
    /// A project's volume.
    Volume,
    /// A volume without a name, at this path of its container.
    AnonymousVolume(String),
    /// Files and folders of a node.
    HostPaths(HostPaths),
    /// Copies of these folders of the project. It has none if no service is known to mount one.
    Uploaded(BTreeSet<String>),
    /// It only keeps services on the node that has their host paths.
    NodeBinding,
}

/// The name of a PVC's data.
#[derive(Debug, Clone, Default)]
pub struct DataName {
    /// The app that has it.
    pub app: AppId,
    /// The project's services that mount it.
    pub services: BTreeSet<String>,
    claim: String,
    content: Content,
}

impl DataName {
    /// What the PVC alone says. [`ProjectNames`] also knows its services.
    pub fn of(claim: &PersistentVolumeClaim) -> DataName {
        let app = AppId::of(claim.meta());
        let name = claim.name();

        // Other output reports an unreadable record.
        let content = match claim.host_paths() {
            Err(_) => Content::Claim,
            Ok(_) if !app.is_project && !is_host_claim(claim) => Content::Claim,
            Ok(Some(paths)) => Content::HostPaths(paths),
            Ok(None) if name == NODE_CLAIM => Content::NodeBinding,
            Ok(None) if name.starts_with(TREE_CLAIM) => Content::Uploaded(BTreeSet::new()),
            Ok(None) => Content::Volume,
        };
        DataName { app, services: BTreeSet::new(), claim: name.to_owned(), content }
    }

    /// Whether the user knows it only as a PVC.
    pub fn is_plain(&self) -> bool {
        matches!(self.content, Content::Claim)
    }

    /// Whether the PVC has a directory with data. Otherwise its size limits nothing.
    pub fn holds_data(&self) -> bool {
        !matches!(self.content, Content::HostPaths(_) | Content::NodeBinding)
    }

    /// The absolute paths on the node that the PVC stands for.
    pub fn host_paths(&self) -> Vec<String> {
        if let Content::HostPaths(paths) = &self.content { paths.absolute() } else { Vec::new() }
    }

    /// The name within its app, such as `PVC data`, `volume db` or `./photos, ./postgres`.
    pub fn label(&self) -> String {
        match &self.content {
            Content::Claim => format!("PVC {}", self.claim),
            Content::Volume => format!("volume {}", self.claim),
            Content::AnonymousVolume(path) => format!("volume at {path}"),
            Content::HostPaths(paths) if self.claim == PROJECT_PATHS_CLAIM => {
                text::first_few(paths.outermost().into_iter().map(relative), MAX_PATHS)
            }
            Content::HostPaths(paths) => text::first_few(paths.absolute(), MAX_PATHS),
            Content::Uploaded(folders) if folders.is_empty() => "uploaded files".to_owned(),
            Content::Uploaded(folders) => format!("uploaded {}", text::first_few(folders, MAX_PATHS)),
            Content::NodeBinding => "node binding".to_owned(),
        }
    }

    /// The label with the name that commands need, such as `./photos (PVC project-paths)`.
    pub fn title(&self) -> String {
        match self.content {
            Content::Claim | Content::Volume => self.label(),
            _ => format!("{} (PVC {})", self.label(), self.claim),
        }
    }

    /// The singular subject of a sentence, such as `PVC shop/data` or `the data in ./photos of project shop`.
    pub fn subject(&self) -> String {
        match self.content {
            Content::Claim => format!("PVC {}/{}", self.app.namespace, self.claim),
            Content::HostPaths(_) | Content::Uploaded(_) => format!("the data in {} of {}", self.label(), self.app),
            _ => format!("{} of {}", self.label(), self.app),
        }
    }

    /// Such as `service db`. Empty if no service is known to mount it.
    pub fn users(&self) -> String {
        match Vec::from_iter(self.services.iter().map(String::as_str)).as_slice() {
            [] => String::new(),
            [only] => format!("service {only}"),
            several => format!("services {}", several.join(", ")),
        }
    }

    /// Such as `volume data of service db`.
    pub fn label_with_users(&self) -> String {
        if self.services.is_empty() { self.label() } else { format!("{} of {}", self.label(), self.users()) }
    }

    /// Notes the services of a pod template that mount this data.
    fn add_users(&mut self, template: &Pod) {
        let spec = template.spec();

        for container in spec.all_containers() {
            for mount in &container.volume_mounts {
                if spec.volumes.iter().any(|volume| volume.name == mount.name && self.is_source_of(volume)) {
                    self.add_mount(&container.name, mount);
                }
            }
        }
    }

    fn is_source_of(&self, volume: &Volume) -> bool {
        if let Some(source) = &volume.host_path {
            return self.host_paths().iter().any(|path| overlap(path, &source.path));
        }

        volume.persistent_volume_claim.as_ref().is_some_and(|source| source.claim_name == self.claim)
    }

    fn add_mount(&mut self, service: &str, mount: &VolumeMount) {
        self.services.insert(service.to_owned());

        if let Content::Uploaded(folders) = &mut self.content {
            folders.extend(uploaded_source(&mount.sub_path).map(relative));
        } else if self.claim == anonymous_claim(service, &mount.mount_path) {
            self.content = Content::AnonymousVolume(mount.mount_path.clone());
        }
    }
}

/// A path below the project directory, as a Compose file writes it.
fn relative(path: &str) -> String {
    format!("./{}", if path == WHOLE_ROOT { "" } else { path })
}

/// The names of some namespaces' PVCs and services.
#[derive(Debug, Default)]
pub struct ProjectNames {
    /// By namespace, and then by PVC.
    data: BTreeMap<String, BTreeMap<String, DataName>>,
    /// The kind, the namespace and the name of each service's workload.
    services: BTreeSet<(Kind, String, String)>,
}

impl ProjectNames {
    /// Workloads outside projects are ignored.
    pub fn new<'a>(
        claims: impl IntoIterator<Item = &'a PersistentVolumeClaim>,
        workloads: impl IntoIterator<Item = &'a Object>,
    ) -> ProjectNames {
        let mut names = ProjectNames::default();
        for claim in claims {
            let of_namespace = names.data.entry(claim.namespace().to_owned()).or_default();
            of_namespace.insert(claim.name().to_owned(), DataName::of(claim));
        }

        for workload in workloads.into_iter().filter(|workload| is_service(workload)) {
            let ObjectMeta { namespace, name, .. } = workload.meta();
            names.services.extend(workload.kind_of().map(|kind| (kind, namespace.clone(), name.clone())));

            let template = templates::pod_of(workload).unwrap_or_default();
            for data in names.data.get_mut(namespace).into_iter().flat_map(BTreeMap::values_mut) {
                data.add_users(&template);
            }
        }

        names
    }

    /// An unknown PVC has its plain name.
    pub fn data(&self, namespace: &str, claim: &str) -> DataName {
        let known = self.data.get(namespace).and_then(|of_namespace| of_namespace.get(claim));

        known.cloned().unwrap_or_else(|| DataName {
            app: AppId { namespace: namespace.to_owned(), is_project: false },
            claim: claim.to_owned(),
            ..DataName::default()
        })
    }

    /// Lists PVCs of one namespace, such as `volume db, ./photos`. A plain PVC has only its name.
    pub fn list(&self, namespace: &str, claims: impl IntoIterator<Item = impl AsRef<str>>) -> String {
        let all = claims.into_iter().map(|claim| self.data(namespace, claim.as_ref()));

        Vec::from_iter(all.map(|data| if data.is_plain() { data.claim } else { data.label() })).join(", ")
    }

    /// Names PVCs of one namespace together, such as `project shop (volume db, ./photos)`. `None` if all are plain.
    pub fn group(&self, namespace: &str, claims: impl IntoIterator<Item = impl AsRef<str>>) -> Option<String> {
        let all = Vec::from_iter(claims.into_iter().map(|claim| self.data(namespace, claim.as_ref())));
        let named = all.iter().filter(|data| !data.is_plain()).max_by_key(|data| data.app.is_project)?;

        Some(format!("{} ({})", named.app, Vec::from_iter(all.iter().map(DataName::label)).join(", ")))
    }

    /// The data of all PVCs.
    pub fn all_data(&self) -> impl Iterator<Item = &DataName> {
        self.data.values().flat_map(BTreeMap::values)
    }

    /// An object's name within its app, such as `service db`, and that app. `None` if its API name is the only one.
    pub fn title(&self, kind: &str, namespace: &str, name: &str) -> Option<(String, AppId)> {
        let kind = Kind::from_name(kind)?;
        if kind == Kind::PersistentVolumeClaim {
            let data = self.data(namespace, name);
            return if data.is_plain() { None } else { Some((data.title(), data.app)) };
        }

        let is_known = self.services.contains(&(kind, namespace.to_owned(), name.to_owned()));
        is_known.then(|| (format!("service {name}"), AppId { namespace: namespace.to_owned(), is_project: true }))
    }
}

/// Whether an object is the workload of a project's service.
pub fn is_service(object: &Object) -> bool {
    object.kind_of().is_some_and(|kind| SERVICE_KINDS.contains(&kind)) && AppId::of(object.meta()).is_project
}

#[cfg(test)]
mod tests {
    use minipod_proto::manifest;
    use minipod_volume_binding::anchor::AUTOMATIC;

    use super::*;

    /// `paths` is the root, and then the entries.
    fn claim(name: &str, (label, value): (&str, &str), paths: &[&str]) -> PersistentVolumeClaim {
        let mut claim = PersistentVolumeClaim::default();
        claim.meta_mut().namespace = "shop".into();
        claim.meta_mut().name = name.into();
        claim.meta_mut().labels.insert(label.into(), value.into());

        if let [root, entries @ ..] = paths {
            let entries = entries.iter().copied().map(str::to_owned).collect();
            let paths = HostPaths { root: (*root).to_owned(), entries };
            claim.change_data(|data| data.host_paths = Some(paths)).expect("no record yet");
        }
        claim
    }

    fn service(name: &str, source: &str, sub_path: &str) -> Object {
        let text = format!(
            "{{apiVersion: apps/v1, kind: Deployment,
              metadata: {{namespace: shop, name: {name}, labels: {{{PROJECT_LABEL}: shop}}}},
              spec: {{template: {{spec: {{volumes: [{{name: v, {source}}}], containers: [
                {{name: {name}, volumeMounts: [{{name: v, mountPath: /var/lib, subPath: '{sub_path}'}}]}}]}}}}}}}}"
        );
        Object::from_json(Kind::Deployment, manifest::parse_value(&text).expect("YAML")).expect("an object")
    }

    #[test]
    fn data_has_the_name_that_its_user_has_written() {
        let in_project = (PROJECT_LABEL, "shop");
        let anonymous = anonymous_claim("cache", "/var/lib");
        let cases = [
            (claim("db", in_project, &[]), "volume db", "service db"),
            (claim(&anonymous, in_project, &[]), "volume at /var/lib", "service cache"),
            (claim("project-paths", in_project, &["/shop", "pg", "img"]), "./img, ./pg", "services thumbs, web"),
            (claim("host-path-a-1", in_project, &["/shop", "img2"]), "/shop/img2", ""),
            (
                claim("host-paths-a", (AUTOMATIC, "true"), &["/", "a", "b", "c", "d", "e"]),
                "/a, /b, /c, /d and 1 more",
                "",
            ),
            (claim("project-files", in_project, &[]), "uploaded ./site/html", "service site"),
            (claim("node-paths", in_project, &[]), "node binding", ""),
            (claim("restored", (PROJECT_LABEL, "original"), &[]), "PVC restored", ""),
            (claim("own", ("app", "web"), &["/srv", "own"]), "PVC own", ""),
        ];
        let workloads = [
            service("db", "persistentVolumeClaim: {claimName: db}", ""),
            service("cache", &format!("persistentVolumeClaim: {{claimName: {anonymous}}}"), ""),
            service("web", "hostPath: {path: /shop/img}", ""),
            service("thumbs", "hostPath: {path: /shop/img/small}", ""),
            service("site", "persistentVolumeClaim: {claimName: project-files}", "project/site/html"),
        ];

        let names = ProjectNames::new(cases.iter().map(|(claim, ..)| claim), &workloads);
        for (claim, label, users) in &cases {
            let data = names.data("shop", claim.name());
            assert_eq!([data.label(), data.users()], [*label, *users]);
        }

        assert_eq!(names.data("shop", "project-paths").subject(), "the data in ./img, ./pg of project shop");
        assert_eq!(names.data("bank", "db").subject(), "PVC bank/db");
        assert_eq!(names.group("shop", ["db", "own"]).as_deref(), Some("project shop (volume db, PVC own)"));
        assert_eq!(names.group("shop", ["own", "restored"]), None);
        assert!(names.title("Deployment", "shop", "db").is_some() && names.title("Job", "shop", "db").is_none());
    }
}
