apiVersion: kubelet.config.k8s.io/v1beta1
kind: KubeletConfiguration
# machine.sh creates this cgroup.
cgroupRoot: /kubelet-root
cgroupDriver: cgroupfs
oomScoreAdj: 0
# If a kernel setting differs from what the kubelet wants, it fails instead of changing it.
protectKernelDefaults: true
failSwapOn: false
# By default, these two point to files on the host.
volumePluginDir: /var/lib/kubelet/volume-plugins
resolvConf: ""
clusterDNS: [10.96.0.10]
clusterDomain: cluster.local
# As on minipod's node, a full disk neither evicts pods nor removes images.
evictionHard: {memory.available: 50Mi}
imageGCHighThresholdPercent: 100
