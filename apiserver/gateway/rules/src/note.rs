//! A *note* is a diagnostic about an Ingress, a Gateway or a route, for events and for `minictl why`.

/// The reason for an ignored annotation that would affect neither requests nor responses.
pub const NEEDLESS: &str = "NeedlessAnnotation";
/// The reason for a TLS Secret that does not exist.
pub const CERTIFICATE_MISSING: &str = "CertificateMissing";
/// The reason of the note on a canary that gets no requests.
pub(crate) const CANARY_UNUSED: &str = "CanaryUnused";

/// Something that the owner of an Ingress should know.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Note {
    /// The stage of request handling that the note is about.
    pub stage: Stage,
    /// The host that it is about; `None`: all hosts of the Ingress.
    pub host: Option<String>,
    /// The name of the backend that it is about.
    pub backend: Option<String>,
    /// The reason of its event, such as `HostTaken`.
    pub reason: &'static str,
    /// What is wrong, and how to fix it. It never mentions another tenant's objects.
    pub message: String,
    /// Whether requests fail because of it.
    pub is_fatal: bool,
}

/// The stages of request handling, in order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// The ports of the nodes.
    Listener,
    /// The certificate of the host.
    Certificate,
    /// The class, the host, the path and the annotations.
    Route,
    /// Access rules: authentication and source ranges.
    Guard,
    /// The Service and its port.
    Service,
    /// The pods behind the Service.
    Endpoints,
}

impl Note {
    /// A note about something that makes requests fail.
    #[must_use]
    pub fn fatal(stage: Stage, reason: &'static str, message: String) -> Note {
        Note { stage, host: None, backend: None, reason, message, is_fatal: true }
    }

    /// A note about something that does not make requests fail.
    #[must_use]
    pub fn warning(stage: Stage, reason: &'static str, message: String) -> Note {
        Note { is_fatal: false, ..Note::fatal(stage, reason, message) }
    }

    pub(crate) fn at_host(self, host: &str) -> Note {
        Note { host: Some(host.to_owned()), ..self }
    }

    pub(crate) fn at_backend(self, backend: &str) -> Note {
        Note { backend: Some(backend.to_owned()), ..self }
    }
}
