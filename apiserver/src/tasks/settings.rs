//! Stores the cluster-wide settings (such as the pod and Service CIDRs) when this server starts, and then watches for
//! changes that other servers make. The rules are in `minipod_apiserver_write::settings`.

use std::{collections::HashMap, sync::Arc, time::Duration};

use minipod_apiserver_runtime::retry::retry;
use minipod_apiserver_storage::{
    CommitOutcome, Guard, Item, KeyWrite, Storage, StoreError,
    keys::{self, ParsedKey},
};
use minipod_apiserver_tunnels::sessions::{CloseReason, Sessions};
use minipod_apiserver_write::{
    events::Recorder,
    registry::{Registry, addresses::API_SERVICE},
    settings::{AddressesInUse, ConfiguredSettings, NodeSubnet, Setting, Settings, decide},
};
use minipod_proto::{Kind, v1::Object};

/// The retry delay while the datastore is full. Each attempt reads all nodes.
const FULL_STORE_RETRY_DELAY: Duration = Duration::from_secs(30);

/// Proposes the settings of this server's command line, `own`, and keeps `registry.settings` up to date.
pub async fn run(registry: Arc<Registry>, sessions: Arc<Sessions>, recorder: Recorder, own: ConfiguredSettings) {
    let task = SettingsTask { registry, sessions, recorder, own };
    let waiting = "the cluster's settings and the secure port wait for the datastore";
    while retry(waiting, || task.propose()).await == Proposal::StoreIsFull {
        tracing::warn!("the cluster's settings are not stored yet, because the datastore is full");
        tokio::time::sleep(FULL_STORE_RETRY_DELAY).await;
    }
    loop {
        task.registry.cache.settings_changed().await;
        retry("this server is behind with the cluster's settings", || task.follow()).await;
    }
}

/// The result of a proposal. In both cases this server now works with the chosen settings.
#[derive(PartialEq, Eq)]
enum Proposal {
    Stored,
    StoreIsFull,
}

struct SettingsTask {
    registry: Arc<Registry>,
    sessions: Arc<Sessions>,
    recorder: Recorder,
    own: ConfiguredSettings,
}

impl SettingsTask {
    async fn propose(&self) -> Result<Proposal, StoreError> {
        let storage = &self.registry.storage;
        loop {
            let (item, _) = storage.get(keys::SETTINGS).await?;
            let stored = item.as_ref().and_then(decode);
            let agrees = stored.as_ref().is_some_and(|stored| self.ignored(&stored.values).next().is_none());

            // A normal startup reads no nodes or Services.
            let in_use = if agrees { AddressesInUse::default() } else { read_in_use(storage).await? };
            let chosen = decide(stored.as_ref(), &self.own, &in_use);
            if stored.as_ref() != Some(&chosen) {
                let unchanged = Guard::new(keys::SETTINGS, item.map_or(0, |item| item.revision));
                match storage.txn(vec![unchanged], vec![KeyWrite::Put(keys::SETTINGS.into(), chosen.encode())]).await {
                    Ok(CommitOutcome::Done { .. }) => {}
                    Ok(CommitOutcome::Conflict { .. }) => continue,
                    Err(StoreError::Full { .. }) => {
                        // The server must work anyway, because users need it to free up space.
                        self.adopt(chosen.values);
                        return Ok(Proposal::StoreIsFull);
                    }
                    Err(error) => return Err(error),
                }
            }

            self.adopt(chosen.values);
            self.report(stored.as_ref(), &chosen.values, &in_use);
            return Ok(Proposal::Stored);
        }
    }

    async fn follow(&self) -> Result<(), StoreError> {
        let (item, _) = self.registry.storage.get(keys::SETTINGS).await?;
        if let Some(stored) = item.as_ref().and_then(decode) {
            self.adopt(stored.values);
        }
        Ok(())
    }

    fn adopt(&self, settings: Settings) {
        let before = self.registry.settings.set(settings);
        if before != Some(settings) {
            tracing::info!(settings = settings.flags().join(" "), "this server works with the cluster's settings");
        }
        // A node agent learns the ranges when it registers, so close its stream (session) to make it register again.
        if before.is_some_and(|before| before.pods != settings.pods || before.services != settings.services) {
            self.sessions.close_all_sessions(CloseReason::NewRanges);
        }
    }

    /// This server's flags whose values differ from `settings`.
    fn ignored(&self, settings: &Settings) -> impl Iterator<Item = Setting> {
        self.own.named.iter().copied().filter(move |setting| self.own.values.flag(*setting) != settings.flag(*setting))
    }

    /// Logs, and records events for, anything that an operator would not expect given this server's flags.
    fn report(&self, stored: Option<&ConfiguredSettings>, now: &Settings, in_use: &AddressesInUse) {
        let server = &self.sessions.identity().address;
        let warn = |reason: &str, message: String| {
            tracing::warn!("{message}");
            self.recorder.of_cluster(("Warning", reason, message));
        };

        for setting in self.ignored(now) {
            let message = format!(
                "the API server at {server} ignores its {} and works with the cluster's {}, because the flag does not \
                 fit the addresses that nodes or Services have: remove the flag",
                self.own.values.flag(setting),
                now.flag(setting)
            );
            warn("SettingIgnored", message);
        }

        for setting in Setting::ALL {
            let flag = now.flag(setting);
            match stored.map(|stored| stored.values.flag(setting)) {
                Some(before) if before != flag => {
                    warn("SettingChanged", format!("the API server at {server} has changed {before} to {flag}"));
                }
                None if !self.own.names(setting) && self.own.values.flag(setting) != flag => {
                    let message = format!(
                        "the cluster had stored no settings, and takes {flag} from the addresses in use; if the range \
                         has another size, start one API server with the right flag"
                    );
                    warn("SettingInferred", message);
                }
                _ => {}
            }
        }

        let outside = in_use.parts.iter().filter(|part| now.pods.index(&part.range).is_none()).count();
        if outside > 0 {
            let message = format!(
                "nodes with pod addresses outside of {}: {outside}; `minictl check` names them, and the remedy",
                now.flag(Setting::ClusterCidr)
            );
            warn("NodesOutsideRange", message);
        }
    }
}

fn decode(item: &Item) -> Option<ConfiguredSettings> {
    let decoded = ConfiguredSettings::decode(&item.value);
    decoded.inspect_err(|error| tracing::error!(%error, "the cluster's settings in the datastore are damaged")).ok()
}

/// Reads the addresses from the datastore rather than the cache, which may need much longer to load all pods.
async fn read_in_use(storage: &Storage) -> Result<AddressesInUse, StoreError> {
    let (reserved, revision) = storage.all(&keys::pod_cidr_prefix(), 0).await?;
    let mut indices: HashMap<&[u8], u32> = HashMap::new();
    for item in &reserved {
        if let ParsedKey::PodCidr(index) = keys::parse(&item.key)
            && let Ok(index) = index.parse()
        {
            indices.insert(&item.value, index);
        }
    }

    let mut in_use = AddressesInUse::default();
    for item in storage.all(&keys::kind_prefix(Kind::Node), revision).await?.0 {
        if let Ok(object) = Object::decode_inner(Kind::Node, &item.value)
            && let Some(node) = object.as_node()
            && let Some(&index) = indices.get(object.meta().name.as_bytes())
        {
            in_use.parts.push(NodeSubnet { range: node.spec().pod_cidr.clone(), index });
        }
    }

    let prefix = keys::service_address("");
    for item in storage.all(&String::from_utf8_lossy(&prefix), revision).await?.0 {
        // Node ports have keys here too.
        let Ok(address) = String::from_utf8_lossy(&item.key[prefix.len()..]).parse() else { continue };
        if item.value == API_SERVICE.as_bytes() {
            in_use.api_address = Some(address);
        } else {
            in_use.services.push(address);
        }
    }

    Ok(in_use)
}
