//! The addresses at which agents and pods reach the API: those of the running API servers, and the address range of
//! Services (`--service-cidr`).

use std::{collections::BTreeSet, time::Duration};

use super::{Identity, cidr::ClusterCidr};
use crate::{cache::Cache, registry::addresses::ServiceRange};

/// Each API server writes its addresses into the store at least every five seconds. A server counts as gone when it has
/// not done so for this long.
const SILENCE: Duration = Duration::from_secs(15);
/// The default of `--service-cidr`, and a fallback for clusters whose pod addresses overlap the default.
const DEFAULTS: (&str, &str) = ("10.43.0.0/16", "172.30.0.0/16");

/// The addresses of the secure ports of all running API servers. This server's address comes first.
pub(super) fn running(own: &Identity, cache: &Cache) -> Vec<String> {
    let is_other = |address: &String| *address != own.secure;
    let fresh = cache.replicas().into_values().filter(|seen| seen.at.elapsed() < SILENCE);
    let others: BTreeSet<String> = fresh.map(|seen| seen.secure).filter(is_other).collect();
    std::iter::once(own.secure.clone()).chain(others).filter(|address| !address.is_empty()).collect()
}

/// The flag for the addresses of Services.
#[derive(Debug, Clone, clap::Args)]
pub struct ServiceArgs {
    /// The address range of Services, which no machine and no pod uses, the same on all API servers. Pods reach the API
    /// at its first address [default: 10.43.0.0/16, or 172.30.0.0/16 if --cluster-cidr overlaps that].
    #[arg(long, env = "MINIPOD_SERVICE_CIDR")]
    service_cidr: Option<String>,
}

impl ServiceArgs {
    /// The address range of Services. `pods` is the address range of the pods.
    ///
    /// # Errors
    /// When the operator has named a range that is invalid or overlaps that of the pods.
    pub fn range(&self, pods: ClusterCidr) -> Result<ServiceRange, String> {
        match &self.service_cidr {
            Some(given) => parse(given, pods),
            None => parse(DEFAULTS.0, pods).or_else(|_| parse(DEFAULTS.1, pods)),
        }
    }
}

fn parse(range: &str, pods: ClusterCidr) -> Result<ServiceRange, String> {
    let wrong = |wanted: String| format!("--service-cidr: {range:?}, want {wanted}");
    let (base, bits) = super::cidr::network(range, 30)
        .ok_or_else(|| wrong(format!("an IPv4 network of 8 to 30 bits such as {}", DEFAULTS.0)))?;
    if pods.overlaps(base, bits) {
        return Err(wrong(format!("a range outside of --cluster-cidr {pods}")));
    }
    Ok(ServiceRange { base, bits })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_range_that_somebody_gave_is_refused() {
        for (given, pods, expected) in [
            (None, "10.42.0.0/16", "10.43.0.1"),
            (None, "10.0.0.0/8", "172.30.0.1"),
            (None, "10.43.7.0/24", "172.30.0.1"),
            (Some("10.96.0.16/28"), "10.42.0.0/16", "10.96.0.17"),
            (Some("10.43.0.0/16"), "10.0.0.0/8", "outside of --cluster-cidr 10.0.0.0/8"),
            (Some("10.43.0.1/16"), "10.42.0.0/16", "such as 10.43.0.0/16"),
            (Some("10.43.0.0/32"), "10.42.0.0/16", "such as 10.43.0.0/16"),
        ] {
            let found = ServiceArgs { service_cidr: given.map(str::to_owned) }.range(pods.parse().expect("a range"));
            let found = found.map_or_else(|error| error, |range| range.api_address().to_string());
            assert!(found.ends_with(expected), "{given:?} {pods}: {found}");
        }
    }
}
