//! Sends node agents the list of virtual IPs (`MovingAddresses`), for which the nodes elect owners.

use minipod_apiserver_cache::wire::EncodedMessage;
use minipod_proto::v1::{MovingAddresses, ServerMessage, server_message};
use tokio::sync::watch;

use crate::vip_site::SiteLimit;

/// The newest list; `None` until this server knows it.
pub type VirtualIpLists = watch::Receiver<Option<VirtualIpList>>;

/// The cluster's virtual IPs, and who may own them. Has no `Debug`, because it contains a secret key.
#[derive(Clone, Default, PartialEq)]
pub struct VirtualIpList {
    /// The list for the nodes of the site.
    pub all: MovingAddresses,
    /// `None`: every node.
    pub site: Option<SiteLimit>,
}

impl VirtualIpList {
    /// The list without the addresses of another site.
    fn for_node(&self, node: &str) -> MovingAddresses {
        let mut list = self.all.clone();
        let Some(site) = self.site.as_ref().filter(|site| !site.nodes.contains(node)) else { return list };

        list.of_services.retain(|_, address| site.unlimited.contains(address));
        list.of_classes.retain(|address| site.unlimited.contains(address));
        for address in [&mut list.of_gateway, &mut list.of_api] {
            if !site.unlimited.contains(address) {
                address.clear();
            }
        }
        list
    }
}

/// The lists for one session.
pub(super) struct AgentVirtualIps<'a> {
    node: &'a str,
    lists: VirtualIpLists,
    sent: Option<MovingAddresses>,
}

impl<'a> AgentVirtualIps<'a> {
    pub fn new(node: &'a str, mut lists: VirtualIpLists) -> Self {
        lists.mark_changed();
        Self { node, lists, sent: None }
    }

    /// Waits for a list that the agent does not have, and returns the message for it. Cancel safe.
    pub async fn next(&mut self) -> EncodedMessage {
        // The sender is dropped only when the server shuts down.
        while self.lists.changed().await.is_ok() {
            let list = self.lists.borrow_and_update().as_ref().map(|list| list.for_node(self.node));
            if let Some(list) = list.filter(|list| self.sent.as_ref() != Some(list)) {
                self.sent = Some(list.clone());
                let message = Some(server_message::Message::MovingAddresses(list));
                return EncodedMessage::Plain(Box::new(ServerMessage { message }));
            }
        }
        std::future::pending().await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_of_another_site_gets_only_the_unlimited_addresses() {
        let all = MovingAddresses {
            of_gateway: "1".into(),
            of_api: "2".into(),
            of_classes: vec!["3".into()],
            of_services: [("n/a".into(), "4".into()), ("n/b".into(), "5".into())].into(),
            ..MovingAddresses::default()
        };
        let site = SiteLimit { nodes: ["home".to_owned()].into(), unlimited: ["5".to_owned()].into() };
        let list = VirtualIpList { all: all.clone(), site: Some(site) };

        let rest = MovingAddresses { of_services: [("n/b".into(), "5".into())].into(), ..MovingAddresses::default() };
        assert_eq!(list.for_node("home"), all);
        assert_eq!(list.for_node("cabin"), rest);
        assert_eq!(VirtualIpList { site: None, ..list }.for_node("cabin"), all);
    }
}
