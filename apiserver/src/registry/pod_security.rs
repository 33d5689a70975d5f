//! Checks new and changed pods against the Pod Security Standard of their namespace. Also warns about the pod templates
//! of workloads, and validates the Pod Security labels of namespaces.

use std::sync::Arc;

use minipod_proto::{
    Kind, Resource,
    v1::{Object, Pod},
};

use super::{Registry, admission};
use crate::{
    error::ApiError,
    notes::{self, Violation},
    pod_security::{Level, Outcome, Policy, decide, is_significant},
};

impl Registry {
    /// The level of namespaces without the label `pod-security.kubernetes.io/enforce`.
    fn default_level(&self) -> Level {
        self.settings.get().pod_security
    }

    /// Checks a new object: a pod against the standard of its namespace, and a namespace for wrong labels.
    ///
    /// # Errors
    /// [`ApiError::Forbidden`] for a pod that its namespace does not allow, [`ApiError::Invalid`] for wrong labels.
    pub(super) async fn check_pod_security(&self, object: &Object) -> Result<(), ApiError> {
        if object.kind_of() == Some(Kind::Namespace) {
            return admission::problems(&Policy::of(&object.meta().labels, self.default_level()).1);
        }
        self.warn_of_template(object);
        let Some(pod) = object.as_pod() else { return Ok(()) };
        // A server that has just started must not judge by its own flags.
        self.settings.known().await?;
        let namespace = match self.cache.get(Kind::Namespace, pod.namespace()) {
            Some(known) => Some(known),
            // Another API server may have created the namespace a moment ago.
            None => self.read(Kind::Namespace, pod.namespace()).await?.map(Arc::new),
        };
        // A missing namespace is no error here, because the creation of the pod will report it.
        namespace.map_or(Ok(()), |namespace| self.check_in(&namespace.object, pod))
    }

    /// Checks a change of an object: a pod with a new image or a new debug container, and a namespace with new labels.
    ///
    /// # Errors
    /// As [`Registry::check_pod_security`]. Wrong labels that the namespace had before are no error.
    pub(super) fn check_pod_security_change(&self, old: &Object, new: &Object) -> Result<(), ApiError> {
        if new.kind_of() == Some(Kind::Namespace) {
            let wrong = |object: &Object| Policy::of(&object.meta().labels, self.default_level()).1;
            let known: Vec<String> = wrong(old).iter().map(ToString::to_string).collect();
            let added: Vec<String> = wrong(new).iter().map(ToString::to_string).collect();
            return admission::problems(&added.into_iter().filter(|wrong| !known.contains(wrong)).collect::<Vec<_>>());
        }
        if old.meta().generation != new.meta().generation {
            self.warn_of_template(new);
        }
        let (Some(old), Some(new)) = (old.as_pod(), new.as_pod()) else { return Ok(()) };
        if !is_significant(old.spec(), new.spec()) {
            return Ok(());
        }
        let namespace = self.cache.get(Kind::Namespace, new.namespace());
        namespace.map_or(Ok(()), |namespace| self.check_in(&namespace.object, new))
    }

    /// Warns if the pods of a workload would violate the standard. A controller creates these pods, so the workload's
    /// author would not get their errors.
    fn warn_of_template(&self, workload: &Object) {
        let Some(example) = workload.as_document().and_then(minipod_kube_schema::rules::example_pod) else { return };
        if let (Some(pod), Some(namespace)) =
            (example.as_pod(), self.cache.get(Kind::Namespace, &workload.meta().namespace))
        {
            let (policy, _) = Policy::of(&namespace.object.meta().labels, self.default_level());
            let Outcome { refuse, warnings, .. } = decide(&policy, pod);
            notes::add(|notes| {
                notes
                    .warnings
                    .extend(warnings.into_iter().chain(refuse.map(|why| format!("its pods are refused: {why}"))))
            });
        }
    }

    fn check_in(&self, namespace: &Object, pod: &Pod) -> Result<(), ApiError> {
        let (policy, _) = Policy::of(&namespace.meta().labels, self.default_level());
        let outcome = decide(&policy, pod);
        notes::add(|notes| {
            let violation =
                |text| Violation { namespace: pod.namespace().to_owned(), pod: pod.name().to_owned(), text };
            notes.violations.extend(outcome.audit.into_iter().map(violation));
            notes.warnings.extend(outcome.warnings);
        });
        match outcome.refuse {
            Some(why) => Err(ApiError::Forbidden(format!("pods {:?} is forbidden: {why}", pod.name()))),
            None => Ok(()),
        }
    }
}
