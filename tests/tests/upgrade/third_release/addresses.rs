//! Upgrades two LoadBalancers that request a shared address, a setting that the old release stores but ignores.

use crate::old_user::OldUser;

/// No node is on this network, so none claims the address.
const ADDRESS: &str = "192.0.2.1";
const POOL: &str = "get configmap minipod-addresses -n kube-system -o yaml";

pub fn create(user: &OldUser) {
    user.old(&format!("address set --pool {ADDRESS}"));
    for protocol in ["TCP", "UDP"] {
        let meta = format!("name: {}, annotations: {{metallb.io/allow-shared-ip: dns}}", protocol.to_lowercase());
        let spec =
            format!("type: LoadBalancer, loadBalancerIP: {ADDRESS}, ports: [{{port: 53, protocol: {protocol}}}]");
        user.apply("default", &format!("{{apiVersion: v1, kind: Service, metadata: {{{meta}}}, spec: {{{spec}}}}}"));
        user.await_output(POOL, |pool| pool.contains("default/tcp"));
    }
}

/// The upgrade has opened no port and closed no address. The next writes activate the setting.
pub fn share_and_remove(user: &OldUser) {
    let pool = user.await_output(POOL, |pool| pool.contains("older-services"));
    assert!(!pool.contains("default/udp") && !pool.contains("gateway-at-pool"), "{pool}");
    for name in ["tcp", "udp"] {
        user.old(&format!("label service {name} written=again"));
    }
    user.await_output(POOL, |pool| pool.contains("default/tcp,default/udp"));
    user.old("delete service tcp udp");
    user.old("address set --pool none");
}
