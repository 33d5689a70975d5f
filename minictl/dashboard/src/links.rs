//! Links workloads, PVCs, Services and routes to the apps (top-level workloads) that the dashboard shows them with.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;

use minictl_core::view::project_names::ProjectNames;
use minipod_dashboard_html::AppName;
use minipod_proto::v1::PersistentVolumeClaim;

use super::addresses::AddressIndex;
use super::workloads::AppIndex;

/// Identifies an object of any kind.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct ObjectName {
    /// In lowercase.
    kind: String,
    pub namespace: String,
    name: String,
}

impl ObjectName {
    pub fn new(kind: &str, namespace: &str, name: &str) -> ObjectName {
        ObjectName { kind: kind.to_ascii_lowercase(), namespace: namespace.to_owned(), name: name.to_owned() }
    }

    pub fn of_app(app: &AppName) -> ObjectName {
        ObjectName::new(&app.kind, &app.namespace, &app.name)
    }

    pub fn of_claim(namespace: &str, name: &str) -> ObjectName {
        ObjectName::new("persistentvolumeclaim", namespace, name)
    }

    /// Such as `ingress/shop`.
    pub fn with_kind(&self) -> String {
        format!("{}/{}", self.kind, self.name)
    }

    /// Whether this is an Ingress or a route.
    pub fn is_site(&self) -> bool {
        matches!(self.kind.as_str(), "ingress" | "httproute" | "grpcroute" | "tlsroute")
    }

    fn is_service(&self) -> bool {
        self.kind == "service"
    }
}

/// The apps that own, use or serve each object.
#[derive(Default)]
pub struct AppLinks {
    apps: BTreeMap<ObjectName, BTreeSet<AppName>>,
    /// What Compose projects call these objects.
    pub names: ProjectNames,
}

impl AppLinks {
    pub fn new<'a>(
        apps: &AppIndex<'a>,
        addresses: &AddressIndex<'a>,
        claims: &[Rc<PersistentVolumeClaim>],
    ) -> AppLinks {
        let names = ProjectNames::new(claims.iter().map(Rc::as_ref), apps.apps().into_iter().map(|app| &app.object));
        let mut links = AppLinks { names, ..AppLinks::default() };
        for (workload, app) in apps.workloads() {
            links.add(ObjectName::new(workload.kind.name(), &workload.namespace, &workload.name), &app.name);
        }

        for app in apps.apps() {
            let claims = app.claims.iter().map(|claim| ObjectName::of_claim(&app.name.namespace, claim));
            for object in claims.chain(addresses.services_and_routes(app)) {
                links.add(object, &app.name);
            }
        }
        links
    }

    fn add(&mut self, object: ObjectName, app: &AppName) {
        self.apps.entry(object).or_default().insert(app.clone());
    }

    pub fn apps_of(&self, object: &ObjectName) -> Vec<AppName> {
        self.apps.get(object).into_iter().flatten().cloned().collect()
    }

    /// The apps that a problem with these objects concerns. Several apps may share a Service, and even more a site, so
    /// only the most specific objects count.
    pub fn apps_concerned(&self, objects: &[ObjectName]) -> BTreeSet<AppName> {
        let direct = self.apps_where(objects, |object| !object.is_site() && !object.is_service());
        if !direct.is_empty() {
            direct
        } else if objects.iter().any(ObjectName::is_service) {
            self.apps_where(objects, ObjectName::is_service)
        } else {
            self.apps_where(objects, ObjectName::is_site)
        }
    }

    fn apps_where(&self, objects: &[ObjectName], counts: fn(&ObjectName) -> bool) -> BTreeSet<AppName> {
        objects.iter().filter(|object| counts(object)).flat_map(|object| self.apps_of(object)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn objects(names: &str) -> Vec<ObjectName> {
        let names = names.split(' ').filter_map(|name| name.split_once('/'));
        names.map(|(kind, name)| ObjectName::new(kind, "shop", name)).collect()
    }

    #[test]
    fn a_problem_of_one_backend_leaves_the_other_apps_of_a_site_alone() {
        let mut links = AppLinks::default();
        for (name, service) in [("api", "api"), ("canary", "web"), ("web", "web")] {
            let app = AppName { name: name.to_owned(), ..AppName::default() };
            for object in objects(&format!("Ingress/shop Service/{service} Deployment/{name}")) {
                links.add(object, &app);
            }
        }

        for (concerned, expected) in [
            ("Ingress/shop IngressClass/absent", "api canary web"),
            ("Ingress/shop Service/web", "canary web"),
            ("Ingress/shop Service/web Deployment/canary", "canary"),
            ("Ingress/shop Service/absent", ""),
        ] {
            let apps = links.apps_concerned(&objects(concerned));
            assert_eq!(Vec::from_iter(apps.into_iter().map(|app| app.name)).join(" "), expected, "{concerned}");
        }
    }
}
