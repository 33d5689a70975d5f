//! The API server's flags for cluster-wide settings. See `minipod_apiserver_write::settings`.

use minipod_apiserver_write::{
    pod_security::Level,
    settings::{ClusterCidr, ConfiguredSettings, NODE_BITS, ServiceRange, Setting, Settings},
};

/// These flags have no `default_value`, because a default must not replace the cluster's value.
#[derive(Debug, Default, clap::Args)]
#[command(about = None, next_help_heading = "Cluster settings (set them on one API server, and they apply to all)")]
pub struct ClusterFlags {
    /// CIDR for pod IPs. Each node gets a subnet of it, so it can only grow while the cluster has nodes [default:
    /// 10.42.0.0/16].
    #[arg(long, env = "MINIPOD_CLUSTER_CIDR")]
    cluster_cidr: Option<ClusterCidr>,
    /// Prefix length of each node's subnet of --cluster-cidr. A /24 has 253 addresses for pods. It cannot change while
    /// the cluster has nodes [default: 24].
    #[arg(long, env = "MINIPOD_NODE_CIDR_MASK_SIZE")]
    node_cidr_mask_size: Option<u32>,
    /// CIDR for Service cluster IPs. It must not overlap host or pod addresses. Pods reach the API at its first address
    /// [default: 10.43.0.0/16, or 172.30.0.0/16 if --cluster-cidr overlaps that].
    #[arg(long, env = "MINIPOD_SERVICE_CIDR")]
    service_cidr: Option<ServiceRange>,
    /// The Pod Security Standard of namespaces without the label pod-security.kubernetes.io/enforce: privileged,
    /// baseline or restricted [default: privileged].
    #[arg(long, env = "MINIPOD_POD_SECURITY")]
    pod_security: Option<Level>,
    /// Whether the API servers run the controllers of Deployments, Jobs, Services and so on. Choose `none` if a
    /// kube-controller-manager does that work [default: all].
    #[arg(long, env = "MINIPOD_CONTROLLERS", value_parser = ["all", "none"])]
    controllers: Option<String>,
}

impl ClusterFlags {
    /// The settings given by flags, with defaults for the rest.
    ///
    /// # Errors
    /// When the ranges are incompatible.
    pub fn chosen(&self) -> Result<ConfiguredSettings, String> {
        let defaults = Settings::default();
        let pods = self.cluster_cidr.unwrap_or(defaults.pods);
        let pods = pods.with_node_bits(self.node_cidr_mask_size.unwrap_or(NODE_BITS))?;
        let services = self.service_cidr.unwrap_or(ServiceRange::default_not_overlapping(pods));
        if services.overlaps(pods) {
            return Err(format!("--service-cidr: \"{services}\", want a range outside of --cluster-cidr {pods}"));
        }

        let pod_security = self.pod_security.unwrap_or(defaults.pod_security);
        let has_controllers = self.controllers.as_deref() != Some("none");
        let named = Setting::ALL.into_iter().filter(|setting| self.names(*setting)).collect();
        Ok(ConfiguredSettings { values: Settings { pods, services, pod_security, has_controllers }, named })
    }

    fn names(&self, setting: Setting) -> bool {
        match setting {
            Setting::ClusterCidr => self.cluster_cidr.is_some(),
            Setting::NodeCidrMaskSize => self.node_cidr_mask_size.is_some(),
            Setting::ServiceCidr => self.service_cidr.is_some(),
            Setting::PodSecurity => self.pod_security.is_some(),
            Setting::Controllers => self.controllers.is_some(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_explicit_service_range_is_refused() {
        let flags = ClusterFlags { cluster_cidr: "10.0.0.0/8".parse().ok(), ..ClusterFlags::default() };
        let ConfiguredSettings { values, named } = flags.chosen().expect("ranges");
        assert_eq!(values.services.to_string(), "172.30.0.0/16");
        assert_eq!(Vec::from_iter(named), [Setting::ClusterCidr]);
        let flags = ClusterFlags { service_cidr: Some(ServiceRange::default()), ..flags };
        assert!(flags.chosen().expect_err("they overlap").ends_with("outside of --cluster-cidr 10.0.0.0/8"));
    }
}
