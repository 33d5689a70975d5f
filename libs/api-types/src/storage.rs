//! Accessors that interpret the fields of PersistentVolumes, StorageClasses and CSIDrivers.

use std::collections::BTreeMap;

use minipod_proto::{claims, v1::ObjectMeta};

use crate::{
    CSIDriverSpec, JsonField, OtherFields, PersistentVolumeSpec, StorageClass, TopologySelectorLabelRequirement,
    VolumeBindingMode,
};

/// The provisioner of a class whose volumes are created manually.
const NO_PROVISIONER: &str = "kubernetes.io/no-provisioner";
/// The annotations that mark a class as the default.
const IS_DEFAULT: [&str; 2] =
    ["storageclass.kubernetes.io/is-default-class", "storageclass.beta.kubernetes.io/is-default-class"];

impl PersistentVolumeSpec {
    /// The volume sources by name, such as `nfs`, including those that minipod cannot mount. A valid volume has exactly
    /// one.
    #[must_use]
    pub fn sources(&self) -> OtherFields {
        let known: [(&str, &dyn JsonField); 4] =
            [("csi", &self.csi), ("hostPath", &self.host_path), ("local", &self.local), ("nfs", &self.nfs)];
        let known = known.into_iter().map(|(name, source)| (name.to_owned(), source.write()));
        known.filter(|(_, source)| !source.is_null()).chain(self.other_fields.clone()).collect()
    }
}

impl StorageClass {
    /// Whether a PVC gets its volume only when its first pod has a node.
    #[must_use]
    pub fn waits_for_pod(&self) -> bool {
        self.volume_binding_mode == VolumeBindingMode::WaitForFirstConsumer
    }

    /// Whether the class captures PVCs that would otherwise get a built-in local directory: it is another default
    /// class, or it has the built-in class's name with a different provisioner.
    #[must_use]
    pub fn displaces_built_in(&self, meta: &ObjectMeta) -> bool {
        if meta.name == claims::CLASS {
            self.provisioner != claims::PROVISIONER
        } else {
            IS_DEFAULT.iter().any(|name| meta.annotations.get(*name).is_some_and(|value| value == "true"))
        }
    }

    /// The class's provisioner, unless it has none or uses minipod's own.
    #[must_use]
    pub fn external_provisioner(&self) -> Option<&str> {
        Some(self.provisioner.as_str()).filter(|name| !["", NO_PROVISIONER, claims::PROVISIONER].contains(name))
    }

    /// Whether `allowedTopologies` admits a node with these labels. An empty term admits no node.
    #[must_use]
    pub fn allows_topology(&self, labels: &BTreeMap<String, String>) -> bool {
        let mut terms = self.allowed_topologies.iter().map(|term| &term.match_label_expressions);
        self.allowed_topologies.is_empty()
            || terms.any(|term| !term.is_empty() && term.iter().all(|wanted| has_label(labels, wanted)))
    }
}

fn has_label(labels: &BTreeMap<String, String>, wanted: &TopologySelectorLabelRequirement) -> bool {
    labels.get(&wanted.key).is_some_and(|value| wanted.values.contains(value))
}

impl CSIDriverSpec {
    /// Whether the driver supports volumes of this mode: `Persistent`, or `Ephemeral` for inline volumes.
    #[must_use]
    pub fn offers(&self, mode: &str) -> bool {
        match self.volume_lifecycle_modes.as_slice() {
            [] => mode == "Persistent",
            modes => modes.iter().any(|offered| offered == mode),
        }
    }
}
