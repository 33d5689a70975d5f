//! The settings that must be equal on all API servers. They are in the datastore, so a server that joins and a restored
//! snapshot have them. A server's flags are proposals.
//!
//! `decide.rs` has the rules for a proposal, and `ranges.rs` the types of the address ranges. The task
//! `minipod_apiserver::tasks::settings` reads and writes the datastore, and publishes the result through the shared
//! [`SettingsSlot`].

mod decide;
mod ranges;

use std::{collections::BTreeSet, error::Error, time::Duration};

use minipod_apiserver_storage::error::ApiError;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::pod_security::Level;
pub use decide::{AddressesInUse, NodeSubnet, decide};
pub use ranges::{CidrError, ClusterCidr, NODE_BITS, ServiceRange};

/// How long a request waits for the settings while the server starts.
const START_TIMEOUT: Duration = Duration::from_secs(5);

/// The values of all settings.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Settings {
    /// The addresses of all pods, and the size of each node's subnet.
    pub pods: ClusterCidr,
    /// The cluster IPs of Services.
    pub services: ServiceRange,
    /// The Pod Security Standard of namespaces that do not choose one with a label.
    pub pod_security: Level,
    /// Whether the API servers run the controllers.
    pub has_controllers: bool,
}

impl Default for Settings {
    fn default() -> Self {
        Settings {
            pods: ClusterCidr::default(),
            services: ServiceRange::default(),
            pod_security: Level::Privileged,
            has_controllers: true,
        }
    }
}

/// One setting. Each has a flag.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
#[allow(missing_docs)]
pub enum Setting {
    ClusterCidr,
    NodeCidrMaskSize,
    ServiceCidr,
    PodSecurity,
    Controllers,
}

impl Setting {
    /// All settings.
    pub const ALL: [Setting; 5] =
        [Self::ClusterCidr, Self::NodeCidrMaskSize, Self::ServiceCidr, Self::PodSecurity, Self::Controllers];

    fn name(self) -> &'static str {
        match self {
            Self::ClusterCidr => "cluster-cidr",
            Self::NodeCidrMaskSize => "node-cidr-mask-size",
            Self::ServiceCidr => "service-cidr",
            Self::PodSecurity => "pod-security",
            Self::Controllers => "controllers",
        }
    }
}

impl Settings {
    /// A setting with its value, as on the command line: `--cluster-cidr=10.42.0.0/16`.
    #[must_use]
    pub fn flag(&self, setting: Setting) -> String {
        let value = match setting {
            Setting::ClusterCidr => self.pods.to_string(),
            Setting::NodeCidrMaskSize => self.pods.node_bits().to_string(),
            Setting::ServiceCidr => self.services.to_string(),
            Setting::PodSecurity => self.pod_security.to_string(),
            Setting::Controllers => if self.has_controllers { "all" } else { "none" }.to_owned(),
        };
        format!("--{}={value}", setting.name())
    }

    /// All settings, each in the form of [`Settings::flag`].
    #[must_use]
    pub fn flags(&self) -> Vec<String> {
        Setting::ALL.map(|setting| self.flag(setting)).into()
    }
}

/// The settings of a server's command line, or those of the cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ConfiguredSettings {
    /// The values.
    pub values: Settings,
    /// The settings whose value an operator set explicitly. The others have a default, or follow from the addresses in
    /// use.
    pub named: BTreeSet<Setting>,
}

/// The JSON form of [`ConfiguredSettings`] in the datastore.
#[derive(Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
struct Record {
    cluster_cidr: String,
    node_cidr_mask_size: u32,
    service_cidr: String,
    pod_security: String,
    has_controllers: bool,
    named: Vec<String>,
}

impl ConfiguredSettings {
    /// Whether an operator set a setting explicitly.
    #[must_use]
    pub fn names(&self, setting: Setting) -> bool {
        self.named.contains(&setting)
    }

    /// The value for the datastore.
    #[must_use]
    pub fn encode(&self) -> Vec<u8> {
        let record = Record {
            cluster_cidr: self.values.pods.to_string(),
            node_cidr_mask_size: self.values.pods.node_bits(),
            service_cidr: self.values.services.to_string(),
            pod_security: self.values.pod_security.to_string(),
            has_controllers: self.values.has_controllers,
            named: self.named.iter().map(|setting| setting.name().to_owned()).collect(),
        };

        // Serializing strings and numbers cannot fail.
        serde_json::to_vec(&record).unwrap_or_default()
    }

    /// Decodes a value from the datastore.
    ///
    /// # Errors
    /// When the value is corrupt.
    pub fn decode(value: &[u8]) -> Result<ConfiguredSettings, Box<dyn Error + Send + Sync>> {
        let record: Record = serde_json::from_slice(value)?;
        let values = Settings {
            pods: record.cluster_cidr.parse::<ClusterCidr>()?.with_node_bits(record.node_cidr_mask_size)?,
            services: record.service_cidr.parse()?,
            pod_security: record.pod_security.parse()?,
            has_controllers: record.has_controllers,
        };
        let is_named = |setting: &Setting| record.named.iter().any(|name| name == setting.name());
        Ok(ConfiguredSettings { values, named: Setting::ALL.into_iter().filter(is_named).collect() })
    }
}

/// A shared handle through which the server's components get the cluster's settings.
#[derive(Debug, Clone)]
pub struct SettingsSlot {
    /// The values of this server's command line.
    own: Settings,
    /// `None` until this server has read the datastore.
    known: watch::Sender<Option<Settings>>,
}

impl Default for SettingsSlot {
    /// A slot that has the default settings from the start.
    fn default() -> Self {
        SettingsSlot { own: Settings::default(), known: watch::Sender::new(Some(Settings::default())) }
    }
}

impl SettingsSlot {
    /// A slot that waits for the cluster's settings. `own` has the values of this server's command line.
    #[must_use]
    pub fn new(own: Settings) -> SettingsSlot {
        SettingsSlot { own, known: watch::Sender::new(None) }
    }

    /// The cluster's settings, or this server's own until it has read the datastore. Code that allocates addresses must
    /// use [`SettingsSlot::known`].
    #[must_use]
    pub fn get(&self) -> Settings {
        self.known.borrow().unwrap_or(self.own)
    }

    /// The cluster's settings. Waits for them while the server starts.
    ///
    /// # Errors
    /// [`ApiError::Unavailable`] if the datastore has not responded in time.
    pub async fn known(&self) -> Result<Settings, ApiError> {
        let known = *self.known.borrow();
        if let Some(settings) = known {
            return Ok(settings);
        }
        let late = |_| ApiError::Unavailable("the datastore has not responded yet with the cluster's settings".into());
        tokio::time::timeout(START_TIMEOUT, self.until(|_| true)).await.map_err(late)
    }

    /// Waits until the cluster's settings are known and fulfil a condition. Cancel safe.
    pub async fn until(&self, is_wanted: impl Fn(&Settings) -> bool) -> Settings {
        let mut receiver = self.known.subscribe();
        // `self` holds the sender, so the wait never fails.
        let found = receiver.wait_for(|known| known.as_ref().is_some_and(&is_wanted)).await;
        found.ok().and_then(|known| *known).unwrap_or(self.own)
    }

    /// Publishes the settings to all of the server's components. Returns the previous ones, if any.
    pub fn set(&self, settings: Settings) -> Option<Settings> {
        self.known.send_replace(Some(settings))
    }
}
