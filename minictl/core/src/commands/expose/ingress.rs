//! Builds the Ingress for `minictl expose --host`, or adds rules to an existing one.

use minipod_api_types::{HTTPIngressPath, Ingress, IngressRule, IngressSpec, IngressTLS, PathType};
use minipod_proto::Kind;
use minipod_proto::v1::Object;
use minipod_routing::CLASS;
use serde_json::json;

use crate::error::CliError;
use crate::gateway::sites;
use crate::objects;

/// Parses a rule's path. The built-in ingress proxy matches it against the normalized request path.
pub(crate) fn path(text: &str) -> Result<String, String> {
    if !text.bytes().all(|byte| byte.is_ascii_graphic() && !b"?#*".contains(&byte)) {
        return Err("want a path such as /api, in ASCII, without a space, ?, # or *".to_owned());
    }
    match minipod_routing::path::normalise(text) {
        Ok(normal) if normal == text => Ok(text.to_owned()),
        Ok(normal) => Err(format!("want the path in its plain form: {normal}")),
        Err(bad) => Err(bad.text().to_owned()),
    }
}

/// A path on one or more hosts, and the Service port that receives its requests.
pub struct Routes<'a> {
    /// The host names.
    pub hosts: &'a [String],
    /// The path prefix.
    pub path: &'a str,
    /// The Service's name.
    pub service: &'a str,
    /// The Service's port.
    pub port: u16,
}

impl Routes<'_> {
    /// An Ingress with only these routes.
    pub fn new_ingress(&self, namespace: &str, name: &str) -> Result<Object, CliError> {
        let mut spec = IngressSpec { ingress_class_name: Some(CLASS.to_owned()), ..IngressSpec::default() };
        self.add(&mut spec, name)?;
        objects::document(&json!({
            "apiVersion": Kind::Ingress.api_version(),
            "kind": Kind::Ingress.name(),
            "metadata": {"namespace": namespace, "name": name},
            "spec": spec,
        }))
    }

    /// The Ingress with these routes added; `None` if it already has them all.
    pub(crate) fn add_to(&self, stored: &Object) -> Result<Option<Object>, CliError> {
        let name = &stored.meta().name;
        let mut json = objects::json(stored);
        let mut spec = objects::content::<Ingress>(stored)?.spec;
        if spec.ingress_class_name() != CLASS {
            let message = format!("{} exists, and does not have the class {CLASS}", objects::name(stored));
            return Err(CliError::failed(message, "make another Ingress: --name NAME"));
        }
        if !self.add(&mut spec, name)? {
            return Ok(None);
        }

        json["spec"] = json!(spec);
        objects::document(&json).map(Some)
    }

    /// Returns whether the spec has changed.
    fn add(&self, spec: &mut IngressSpec, name: &str) -> Result<bool, CliError> {
        let mut has_changed = false;
        for host in self.hosts {
            let mut new =
                HTTPIngressPath { path: self.path.to_owned(), path_type: PathType::Prefix, ..Default::default() };
            let backend = new.backend.service.insert(Default::default());
            (backend.name, backend.port.number) = (self.service.to_owned(), self.port.into());
            let mut paths = spec.rules.iter().filter(|rule| rule.host == *host).flat_map(|rule| &rule.http().paths);

            match paths.find(|old| old.path == new.path && old.path_type != PathType::Exact) {
                Some(old) if old.backend == new.backend => continue,
                Some(_) => {
                    let message = format!("ingress/{name} leads {host}{} to another backend", self.path);
                    return Err(CliError::failed(message, format!("change that rule: minictl edit ingress {name}")));
                }
                None => has_changed = true,
            }

            if let Some(rule) = spec.rules.iter_mut().find(|rule| rule.host == *host) {
                rule.http.get_or_insert_default().paths.push(new);
                continue;
            }

            let mut rule = IngressRule { host: host.clone(), ..IngressRule::default() };
            rule.http.get_or_insert_default().paths.push(new);
            spec.rules.push(rule);

            // A host in `tls` gets a redirect to port 443. A local cluster does not listen on that port.
            if !sites::is_localhost(host) && !spec.tls.iter().any(|tls| tls.hosts.contains(host)) {
                spec.tls.push(IngressTLS { hosts: vec![host.clone()], ..IngressTLS::default() });
            }
        }

        Ok(has_changed)
    }
}
