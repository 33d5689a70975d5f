//! Reads the annotations of ingress-nginx. docs/ingress-nginx.md lists them.
//!
//! | file | what it reads |
//! |---|---|
//! | `reader.rs` | hands out the annotations, and notes the invalid and the unknown ones |
//! | `guards.rs` | source ranges, rate limits and authentication |
//! | `actions.rs` | redirects, and the way to a backend |
//! | `cors.rs` | the headers for the pages of other sites |

mod actions;
mod cors;
mod guards;
mod reader;

use std::collections::BTreeMap;

pub(crate) use actions::Redirect;
pub(crate) use guards::{AuthServer, GuardOptions};
use minipod_routing::route::{Canary, Cors, Forward, Protocol};
pub(crate) use reader::REFUSED;
use reader::{Reader, boolean};

use crate::note::Note;

/// The meaning of an Ingress's annotations.
#[derive(Debug)]
pub(crate) struct Options {
    /// Whether the Ingress is not safe to serve.
    pub is_refused: bool,
    /// Whether its paths may be regular expressions.
    pub has_patterns: bool,
    /// Whether the hosts of `spec.tls` redirect to HTTPS.
    pub redirects_tls_hosts: bool,
    /// Whether all hosts do.
    pub redirects_all_hosts: bool,
    pub guards: GuardOptions,
    pub cors: Option<Cors>,
    pub redirect: Option<Redirect>,
    /// The target of the redirect for the path `/`.
    pub app_root: Option<String>,
    /// `None`: the Service's port decides.
    pub protocol: Option<Protocol>,
    /// It lacks the backend, the protocol and the canary. The path of its cookie may be empty.
    pub forward: Forward,
    /// Set if the Ingress is a canary. It lacks the source and the backend.
    pub canary: Option<Canary>,
}

impl Options {
    pub(crate) fn read(namespace: &str, annotations: &BTreeMap<String, String>) -> (Options, Vec<Note>) {
        let mut reader = Reader::new(annotations);
        let forward = actions::forward(&mut reader);
        let mut options = Options {
            is_refused: false,
            has_patterns: reader.essential("use-regex", boolean).unwrap_or(false) || forward.rewrite.is_some(),
            redirects_tls_hosts: reader.option("ssl-redirect", boolean).unwrap_or(true),
            redirects_all_hosts: reader.essential("force-ssl-redirect", boolean).unwrap_or(false),
            guards: guards::read(&mut reader, namespace),
            cors: cors::read(&mut reader),
            redirect: actions::redirect(&mut reader),
            app_root: reader.option("app-root", actions::app_root),
            protocol: reader.essential("backend-protocol", actions::protocol),
            forward,
            canary: actions::canary(&mut reader),
        };
        let notes = reader.finish();
        options.is_refused = notes.iter().any(|note| note.is_fatal);
        (options, notes)
    }

    /// Whether the owner wants to keep some clients out.
    pub(crate) fn is_guarded(&self) -> bool {
        self.is_refused || self.guards != GuardOptions::default()
    }

    /// About the bytes that the options take in each route, without the users' passwords.
    pub(crate) fn route_bytes(&self) -> usize {
        let external = self.guards.external.as_ref().map(|external| &external.question);
        let realm = self.guards.basic.as_ref().map(|basic| &basic.realm);
        let location = self.redirect.as_ref().map(|redirect| &redirect.location);
        let guards = (&self.guards.plain, external, realm);
        let parts = (guards, &self.cors, location, &self.app_root, &self.forward, &self.canary);
        serde_json::to_vec(&parts).map_or(0, |json| json.len())
    }
}

/// The notes on the unknown and the invalid annotations of an Ingress.
#[must_use]
pub fn check(namespace: &str, annotations: &BTreeMap<String, String>) -> Vec<Note> {
    Options::read(namespace, annotations).1
}
