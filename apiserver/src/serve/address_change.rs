//! Detects that this machine no longer has the address that its API server is known by, and logs how to fix that.

use std::time::Duration;

use minipod_apiserver_members::joining;
use minipod_apiserver_tunnels::sessions::Identity;
use minipod_component_base::ip;
use minipod_identity::kubeconfig::Kubeconfig;
use minipod_store::members::host_and_port;

use super::{Config, StoreBackend};

/// Interval of the checks. Each check logs again, so that the remedy is among the last lines of the log.
const CHECK_EVERY: Duration = Duration::from_secs(20);

const AS_MEMBER: &str = "the other members of the datastore cannot reach it: make a token on another API server \
    (minictl token create --for=apiserver), and run `minictl join TOKEN` here";
const AS_ONLY_SERVER: &str = "nodes that know no other API server cannot reach it: run `minictl init` here, and \
    `minictl join TOKEN` on each other node";

/// The host at which this server is reached now, if the machine no longer has the address in `url`. `advertise` is the
/// flag `--advertise`.
pub(super) fn new_host(url: &str, advertise: &str) -> Option<String> {
    let (host, _) = host_and_port(url)?;
    let advertised = advertised_host(advertise);
    // An advertised address may belong to a router. A host name may already resolve to the new address.
    if advertised == Some(host) || ip::is_own(host.parse().ok()?) {
        return None;
    }
    let of_machine = || ip::default_addresses().first().map_or_else(|| "no address".to_owned(), ToString::to_string);
    Some(advertised.map_or_else(of_machine, str::to_owned))
}

/// Whether the datastore's only member must change its peer `url`, because `--advertise` specifies another host or the
/// machine has lost the address.
pub(super) fn is_outdated(url: &str, advertise: &str) -> bool {
    match advertised_host(advertise) {
        Some(advertised) => host_and_port(url).is_some_and(|(host, _)| host != advertised),
        None => new_host(url, advertise).is_some(),
    }
}

fn advertised_host(advertise: &str) -> Option<&str> {
    advertise.rsplit_once(':').map(|(host, _)| host.trim_matches(['[', ']']))
}

/// Returns the task that checks the address. Call it before the server writes `admin.conf`, which still has the address
/// from the previous run.
pub(super) fn watch(config: &Config, identity: &Identity) -> impl Future<Output = ()> + use<> {
    let advertise = config.advertise.clone();
    let admin = config.pki.dir.join("admin.conf");
    if let Ok(login) = Kubeconfig::read(&admin).and_then(|file| file.login(None, &admin))
        && let Some(now) = new_host(&login.server, &advertise)
        && member_url(&config.store).is_none()
    {
        tracing::warn!("this API server was at {} and is now at {now}; {AS_ONLY_SERVER}", login.server);
    }

    let store = config.store.clone();
    let own_url = format!("https://{}", identity.secure);
    async move {
        loop {
            let (url, remedy) = member_url(&store).map_or((own_url.clone(), AS_ONLY_SERVER), |url| (url, AS_MEMBER));
            if let Some(now) = new_host(&url, &advertise) {
                tracing::error!("this API server is known as {url}, but its machine now has {now}; {remedy}");
            }
            tokio::time::sleep(CHECK_EVERY).await;
        }
    }
}

/// This server's datastore peer URL, if it has joined other members.
fn member_url(store: &StoreBackend) -> Option<String> {
    let StoreBackend::Embedded(dir) = store else { return None };
    let is_alone = joining::saved_peer_urls(dir).is_some_and(|others| others.is_empty());
    joining::MemberRecord::read(dir).ok()?.map(|record| record.url).filter(|_| !is_alone)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lone_member_keeps_its_url_while_the_host_is_right() {
        for (url, advertise, want) in [
            ("https://192.0.2.13:7660", "192.0.2.13:6443", false),
            ("https://[2001:db8::1]:7660", "[2001:db8::1]:6443", false),
            ("https://127.0.0.1:7660", "", false),
            ("https://127.0.0.1:7660", "192.0.2.23:6443", true),
            ("https://192.0.2.13:7660", "", true),
        ] {
            assert_eq!(is_outdated(url, advertise), want, "{url} {advertise}");
        }
    }

    #[test]
    fn only_an_address_that_the_machine_has_lost_counts() {
        // 192.0.2.0/24 is reserved for documentation, so no machine has these addresses.
        for (url, advertise, expected) in [
            ("https://192.0.2.13:7660", "192.0.2.23:6443", Some("192.0.2.23")),
            ("https://192.0.2.13:7660", "192.0.2.13:6443", None),
            ("https://127.0.0.1:7660", "192.0.2.23:6443", None),
            ("https://api.example:7660", "", None),
            ("https://", "", None),
        ] {
            assert_eq!(new_host(url, advertise).as_deref(), expected, "{url} {advertise}");
        }
    }
}
