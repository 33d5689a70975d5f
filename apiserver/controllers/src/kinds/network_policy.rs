//! The spec of a NetworkPolicy. The parts are [`Strict`], because an empty list in a rule allows everything.

use minipod_proto::v1::LabelSelector;
use serde::Deserialize;

use crate::lenient::Strict;

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub(crate) struct Spec {
    pub pod_selector: Strict<LabelSelector>,
    pub policy_types: Strict<Vec<PolicyType>>,
    pub ingress: Vec<Strict<IngressRule>>,
    pub egress: Vec<Strict<EgressRule>>,
}

impl Spec {
    /// Whether the policy limits the traffic in a direction.
    pub fn isolates(&self, direction: PolicyType) -> bool {
        match self.policy_types.0.as_deref() {
            None => true,
            Some([]) => direction == PolicyType::Ingress || !self.egress.is_empty(),
            Some(types) => types.contains(&direction),
        }
    }
}

#[derive(Clone, Copy, Deserialize, PartialEq)]
pub(crate) enum PolicyType {
    Ingress,
    Egress,
    /// Validation accepts the empty word, which names no direction.
    #[serde(rename = "")]
    Empty,
}

#[derive(Deserialize)]
pub(crate) struct IngressRule {
    pub from: Option<Vec<Strict<PolicyPeer>>>,
    pub ports: Option<Vec<PolicyPort>>,
}

#[derive(Deserialize)]
pub(crate) struct EgressRule {
    pub to: Option<Vec<Strict<PolicyPeer>>>,
    pub ports: Option<Vec<PolicyPort>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PolicyPeer {
    pub ip_block: Option<IpBlock>,
    pub namespace_selector: Option<LabelSelector>,
    pub pod_selector: Option<LabelSelector>,
}

#[derive(Deserialize)]
pub(crate) struct IpBlock {
    pub cidr: String,
    pub except: Option<Vec<String>>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct PolicyPort {
    pub protocol: Option<String>,
    pub port: Option<NumberOrName>,
    pub end_port: Option<u16>,
}

#[derive(Deserialize)]
#[serde(untagged)]
pub(crate) enum NumberOrName {
    Number(u16),
    Name(String),
}
