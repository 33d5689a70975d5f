//! Makes the packet rules for NetworkPolicies.

mod table;

use minipod_proto::v1::PodPolicy;

use crate::{NetError, Network, firewall};

/// The rules that this agent has given to the kernel. The kernel keeps them when the agent ends.
#[derive(Debug)]
pub struct PolicyRules {
    bridge: String,
    /// `None`: the kernel's table is not known, and has to be replaced.
    text: Option<String>,
}

impl PolicyRules {
    /// Changes nothing in the kernel yet.
    #[must_use]
    pub fn new(bridge: &str) -> Self {
        Self { bridge: bridge.to_owned(), text: None }
    }

    /// Makes the kernel's rules match these policies, in one transaction.
    ///
    /// # Errors
    /// An error of nft. The old rules stay.
    pub fn apply(&mut self, network: &Network, policies: &[PodPolicy]) -> Result<(), NetError> {
        let text = table::table(&self.bridge, network.ranges().0, policies.iter());
        let name = firewall::table_name(&self.bridge) + firewall::POLICIES;
        let is_gone = text.contains("chain") && !firewall::table_exists(&name).map_err(NetError::Rules)?;
        if is_gone || self.text.as_ref() != Some(&text) {
            firewall::nft(&text).map_err(NetError::Rules)?;
        }
        self.text = Some(text);
        Ok(())
    }
}
