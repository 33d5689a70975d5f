//! Builds the paths of the agent's files and directories.

use std::path::{Path, PathBuf};

use minipod_proto::Resource;
use minipod_proto::v1::Pod;
use minipod_scrub::protected::ProtectedFile;

use crate::manifest::Uid;
use crate::net::encryption::{NodeKey, VIEW_FILE};

/// Longest file name that a file system allows. A pod's name alone can have 253 bytes.
const MAX_NAME_BYTES: usize = 255;
/// The name of the temporary directory in the data directory that is used for a trial mount.
pub(crate) const TRIAL_DIR: &str = "overlay-trial";

/// The agent's directories.
#[derive(Debug, Clone)]
pub struct Paths {
    run: PathBuf,
    data: PathBuf,
}

/// A pod's directories.
#[derive(Debug, Clone)]
pub struct PodPaths {
    /// The directory for the pod's saved spec and state, and for the files of its supervisor (shim). A reboot deletes
    /// it.
    pub run: PathBuf,
    /// The directory for volumes, the pod's files in /etc, and root file systems. It survives a reboot.
    pub data: PathBuf,
    /// The pod's directory in [`Paths::generated`].
    pub generated: PathBuf,
}

/// The files of one attempt to run a container.
#[derive(Debug, Clone)]
pub struct ContainerPaths {
    /// The directory that contains the other files.
    pub dir: PathBuf,
    /// Upper layer of the attempt's root file system.
    pub upper: PathBuf,
    /// overlayfs' work directory.
    pub work: PathBuf,
    /// The mount point of the root file system. The mount exists only in the container's mount namespace.
    pub root: PathBuf,
    /// The file that is mounted at the container's terminationMessagePath.
    pub termination_log: PathBuf,
}

impl Paths {
    /// The lowest layer of each container's root file system. It contains mount points, see
    /// [`crate::pod::execute::make_mount_points`]. `has_token` selects the variant with a mount point for the service
    /// account's token.
    #[must_use]
    pub fn mount_points(&self, has_token: bool) -> PathBuf {
        self.data.join(if has_token { "mount-points-token" } else { "mount-points" })
    }

    /// The agent's directories below `run` and `data`.
    #[must_use]
    pub fn new(run: &Path, data: &Path) -> Self {
        Self { run: run.to_owned(), data: data.to_owned() }
    }

    /// The data directory.
    #[must_use]
    pub fn data(&self) -> &Path {
        &self.data
    }

    /// The run directory.
    #[must_use]
    pub fn run(&self) -> &Path {
        &self.run
    }

    /// The file with the node's warnings, see [`crate::warnings`].
    #[must_use]
    pub fn warnings(&self) -> PathBuf {
        self.run.join("warnings")
    }

    /// The file with the findings of the scrubber, and the times of its passes.
    #[must_use]
    pub fn scrub_results(&self) -> PathBuf {
        self.data.join("scrub-results")
    }

    /// All pods' run directories.
    #[must_use]
    pub fn pods_run(&self) -> PathBuf {
        self.run.join("pods")
    }

    /// The saved ConfigMaps, Secrets and PersistentVolumeClaims of the pods, see [`crate::api::sources`].
    #[must_use]
    pub fn sources(&self) -> PathBuf {
        self.run.join("sources")
    }

    /// The directory of the [boot record](crate::boot_record).
    #[must_use]
    pub fn boot_record(&self) -> PathBuf {
        self.data.join("boot-record")
    }

    /// An empty file that exists once an API server has sent the node's pods since the boot.
    #[must_use]
    pub fn contact_marker(&self) -> PathBuf {
        self.run.join("has-contact")
    }

    /// The file that describes the pods while the node has no API server.
    #[must_use]
    pub fn local_status(&self) -> PathBuf {
        self.run.join(minipod_proto::boot_record::STATUS_FILE)
    }

    /// All pods' data directories.
    #[must_use]
    pub fn pods_data(&self) -> PathBuf {
        self.data.join("pods")
    }

    /// The mount point of the tmpfs with the generated files (ConfigMap, Secret and token volumes) of all pods, see
    /// [`crate::volumes::generated`].
    #[must_use]
    pub fn generated(&self) -> PathBuf {
        self.data.join("generated")
    }

    /// Data of persistent volume claims, which outlives the pods. See [`crate::volumes::claims`].
    #[must_use]
    pub fn claims(&self) -> PathBuf {
        self.data.join("claims")
    }

    /// The file systems of host paths, see [`crate::volumes::host_disks`].
    #[must_use]
    pub fn host_disks(&self) -> PathBuf {
        self.data.join("host-disks")
    }

    /// The writable layers of stopped Compose services, see [`crate::pod::kept_layers`].
    #[must_use]
    pub fn kept_layers(&self) -> PathBuf {
        self.data.join("kept-layers")
    }

    /// The file with the id of the last boot that ended in an orderly shutdown.
    #[must_use]
    pub fn clean_shutdown(&self) -> PathBuf {
        self.data.join("clean-shutdown")
    }

    /// The image store.
    #[must_use]
    pub fn images(&self) -> PathBuf {
        self.data.join("images")
    }

    /// The directory with the logs of all pods. It is also `/var/log/pods`, see [`crate::kubelet_dirs`].
    #[must_use]
    pub fn logs(&self) -> PathBuf {
        self.data.join("logs")
    }

    /// The retained logs of deleted pods. Log collectors do not look here.
    #[must_use]
    pub fn retained_logs(&self) -> PathBuf {
        self.data.join("kept-logs")
    }

    /// The directory that acts as `/var` if the node has private kubelet directories, see [`crate::kubelet_dirs`].
    #[must_use]
    pub fn own_var(&self) -> PathBuf {
        self.data.join("var")
    }

    /// An empty marker file which records that the agent, not an administrator, created the mount on the kubelet
    /// directory.
    #[must_use]
    pub fn kubelet_mount_marker(&self) -> PathBuf {
        self.run.join("kubelet-mount")
    }

    /// The file with the node's pod CIDR. The agent reads it when it starts, so that pods need no API server.
    #[must_use]
    pub fn pod_cidr(&self) -> PathBuf {
        self.data.join("pod-cidr")
    }

    /// The file with the saved Services, see [`crate::node::services`].
    #[must_use]
    pub fn network_rules(&self) -> PathBuf {
        self.data.join("network-rules")
    }

    /// The file with the saved NetworkPolicies, see [`crate::node::policies`].
    #[must_use]
    pub fn network_policies(&self) -> PathBuf {
        self.data.join("network-policies")
    }

    /// The lock file of the DNS server, see [`crate::node::dns`].
    #[must_use]
    pub fn dns_lock(&self) -> PathBuf {
        self.run.join("dns.lock")
    }

    /// The directory in which the DNS server finds the Compose pod that has an address.
    #[must_use]
    pub fn dns_clients(&self) -> PathBuf {
        self.run.join("dns-clients")
    }

    /// The directory of the gateway (ingress proxy), see [`crate::node::gateway`]. It contains private keys.
    #[must_use]
    pub fn gateway(&self) -> PathBuf {
        self.run.join("gateway")
    }

    /// The directory of the virtual IP daemon, see [`crate::node::virtual_ips`].
    #[must_use]
    pub fn virtual_ips(&self) -> PathBuf {
        self.run.join("addresses")
    }

    /// The file with the id of the cluster that the node's pods belong to, see [`crate::api::cluster`].
    #[must_use]
    pub fn cluster(&self) -> PathBuf {
        self.data.join("cluster")
    }

    /// The file with the API servers that the agent has learned of, see [`crate::api::servers`].
    #[must_use]
    pub fn api_servers(&self) -> PathBuf {
        self.data.join("api-servers")
    }

    /// The file with the random id of each start of the agent, see [`crate::api::start_ids`].
    #[must_use]
    pub fn starts(&self) -> PathBuf {
        self.data.join("starts")
    }

    /// The host user ids that are assigned to pods, see [`crate::security::users`].
    #[must_use]
    pub fn users(&self) -> PathBuf {
        self.data.join("users")
    }

    /// The images' unpacked layers.
    #[must_use]
    pub fn layers(&self) -> PathBuf {
        self.data.join("layers")
    }

    /// The file with the format number of the data directory, see `migrate`.
    #[must_use]
    pub fn format(&self) -> PathBuf {
        self.data.join("format")
    }

    /// The file with the device allocations, see [`crate::devices`].
    #[must_use]
    pub fn devices(&self) -> PathBuf {
        self.data.join("devices.json")
    }

    /// The records of the mounts of [external volumes](crate::volumes::external).
    #[must_use]
    pub fn mount_records(&self) -> PathBuf {
        self.data.join("mounts")
    }

    /// Everything that the agent creates in its run directory.
    #[must_use]
    pub fn in_run_dir(&self) -> Vec<PathBuf> {
        let daemon_paths = [self.dns_lock(), self.dns_clients(), self.gateway(), self.virtual_ips()];
        let others = [self.pods_run(), self.sources(), self.kubelet_mount_marker(), self.run.join("agent.lock")];
        daemon_paths
            .into_iter()
            .chain(others)
            .chain([self.warnings(), self.contact_marker(), self.local_status()])
            .collect()
    }

    /// The files with the node's credentials.
    #[must_use]
    pub fn credential_files(&self) -> Vec<PathBuf> {
        with_companions(["node.conf", "node.joined", "node.machine"].map(|name| self.data.join(name)))
    }

    /// Everything that the agent creates in its data directory.
    #[must_use]
    pub fn in_data_dir(&self) -> Vec<PathBuf> {
        let mut all = vec![self.pods_data(), self.claims(), self.images(), self.logs(), self.users(), self.devices()];
        all.extend([self.pod_cidr(), self.api_servers(), self.starts(), self.network_rules()]);
        all.extend([
            self.mount_points(false),
            self.mount_points(true),
            self.network_policies(),
            self.mount_records(),
            self.format(),
            self.scrub_results(),
            self.own_var(),
            self.retained_logs(),
            self.generated(),
            self.host_disks(),
            self.kept_layers(),
            self.clean_shutdown(),
            self.boot_record(),
        ]);

        all.extend([self.cluster(), self.cluster().with_extension("position"), self.cluster().with_extension("level")]);
        // The images' layers, and the files of the pod network and of the node's credentials.
        all.extend(["layers", "ipam", "ports", "ipv6.json"].map(|name| self.data.join(name)));
        all.extend(self.credential_files());
        all.push(self.data.join(".write-test"));
        // `minictl join` under a new name creates these.
        all.extend(["renaming", "former-names"].map(|name| self.data.join(name)));
        all.push(self.data.join(TRIAL_DIR));
        all.extend([NodeKey::FILE, VIEW_FILE].map(|name| self.data.join(name)));
        with_companions(all)
    }

    /// A pod's directories.
    #[must_use]
    pub fn pod(&self, uid: &Uid) -> PodPaths {
        PodPaths {
            run: self.pods_run().join(&uid.0),
            data: self.pods_data().join(&uid.0),
            generated: self.generated().join(&uid.0),
        }
    }

    /// The directory with a pod's logs: `<namespace>_<name>_<uid>`.
    #[must_use]
    pub fn logs_of(&self, pod: &Pod, uid: &Uid) -> PathBuf {
        let namespace = pod.namespace();
        let name = pod.name();
        // The uid alone identifies the pod. The names are there for people, and the pod's name is truncated to fit.
        let max_len = MAX_NAME_BYTES.saturating_sub(namespace.len() + uid.0.len() + "__".len());
        let name: String = sanitize(name).chars().take(max_len).collect();
        self.logs().join(format!("{}_{name}_{uid}", sanitize(namespace)))
    }

    /// The directory with the logs of a container.
    #[must_use]
    pub fn log_dir(&self, pod: &Pod, uid: &Uid, container: &str) -> PathBuf {
        self.logs_of(pod, uid).join(sanitize(container))
    }

    /// The log of one attempt of a container.
    #[must_use]
    pub fn log_file(&self, pod: &Pod, uid: &Uid, container: &str, attempt: u32) -> PathBuf {
        self.log_dir(pod, uid, container).join(format!("{attempt}.log"))
    }
}

impl PodPaths {
    /// A volume's directory.
    #[must_use]
    pub fn volume(&self, name: &str) -> PathBuf {
        self.data.join("volumes").join(sanitize(name))
    }

    /// A file that exists when the pod's volumes are ready for uploads of their initial content.
    #[must_use]
    pub fn upload_ready_marker(&self) -> PathBuf {
        self.run.join("takes-uploads")
    }

    /// The mount point of an image from which a volume gets its initial content.
    #[must_use]
    pub fn fill_image(&self) -> PathBuf {
        self.data.join("fill").join("image")
    }

    /// The directory of the pod's hosts, hostname and resolv.conf files.
    #[must_use]
    pub fn etc(&self) -> PathBuf {
        self.data.join("etc")
    }

    /// The directory with the responses of device plugins, in a file for each container.
    #[must_use]
    pub fn device_grants(&self) -> PathBuf {
        self.run.join("devices")
    }

    /// Root file systems of all containers.
    #[must_use]
    pub fn roots(&self) -> PathBuf {
        self.data.join("containers")
    }

    /// The writable layers from before a reboot or from an earlier pod, in a directory for each container.
    #[must_use]
    pub fn inherited_layers(&self) -> PathBuf {
        self.data.join("inherited")
    }

    /// The directory that contains all attempts (runs) of a container.
    #[must_use]
    pub fn attempts(&self, container: &str) -> PathBuf {
        self.roots().join(sanitize(container))
    }

    /// The directory with the `files` of an injected sidecar (a container that a Sidecar object adds). Each file is
    /// named after its index in that list.
    #[must_use]
    pub fn sidecar_files(&self, container: &str) -> PathBuf {
        self.attempts(container).join("files")
    }

    /// The paths of one attempt of a container.
    #[must_use]
    pub fn container(&self, container: &str, attempt: u32) -> ContainerPaths {
        let dir = self.attempts(container).join(attempt.to_string());
        ContainerPaths {
            upper: dir.join("upper"),
            work: dir.join("work"),
            root: dir.join("root"),
            termination_log: dir.join("termination-log"),
            dir,
        }
    }
}

/// Puts the second copy that a file may have before the file, which the copy would otherwise bring back.
pub(crate) fn with_companions(paths: impl IntoIterator<Item = PathBuf>) -> Vec<PathBuf> {
    paths.into_iter().flat_map(|path| ProtectedFile::companions(&path).into_iter().chain([path])).collect()
}

/// Converts a path to a string for a protocol message.
#[must_use]
pub fn path_text(path: &Path) -> String {
    path.to_string_lossy().into_owned()
}

/// Turns a name into a single path component. The API server has already validated the name. This only makes sure that
/// a bug elsewhere does not give access to other directories.
fn sanitize(name: &str) -> String {
    match name {
        "" | "." | ".." => "_".to_owned(),
        name => name.replace(['/', '\0'], "_"),
    }
}

#[cfg(test)]
mod tests {
    use minipod_proto::v1::ObjectMeta;

    use super::*;

    #[test]
    fn no_name_escapes_its_directory() {
        let paths = Paths::new(Path::new("/run/m"), Path::new("/var/m"));
        let pod = paths.pod(&Uid("u".into()));
        assert_eq!(pod.volume(".."), Path::new("/var/m/pods/u/volumes/_"));
        assert_eq!(pod.volume("a/../../b"), Path::new("/var/m/pods/u/volumes/a_.._.._b"));
        assert_eq!(pod.container("x", 2).upper, Path::new("/var/m/pods/u/containers/x/2/upper"));
    }

    #[test]
    fn the_longest_name_has_a_directory_for_its_logs() {
        let paths = Paths::new(Path::new("/run/m"), Path::new("/var/m"));
        let logs = |namespace: &str, name: &str, uid: &str| {
            let meta = ObjectMeta { namespace: namespace.into(), name: name.into(), ..ObjectMeta::default() };
            let dir = paths.logs_of(&Pod { metadata: Some(meta), ..Pod::default() }, &Uid(uid.into()));
            dir.file_name().expect("a name").to_string_lossy().into_owned()
        };
        assert_eq!(logs("ns", "web", "u"), "ns_web_u");

        let namespace = "n".repeat(63);
        let uid = "0b9d3a55-7a47-4a35-9d52-7a2c9a0a6f0e";
        let longest = logs(&namespace, &"p".repeat(253), uid);
        assert_eq!((longest.len(), longest.rsplit('_').next()), (255, Some(uid)));
    }
}
