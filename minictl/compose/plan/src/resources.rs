//! Translates a Compose service's CPU, memory and GPU requirements, and its placement constraints.

use minipod_compose_file::{Located, ResourceAmounts};
use minipod_proto::{quantity::Quantity, v1::ResourceRequirements};

use crate::{
    diagnostics::Diagnostics,
    draft::{PodDraft, PodMember},
};

/// The label that holds a node's name.
pub(crate) const NODE_LABEL: &str = "kubernetes.io/hostname";

fn quantities(amounts: &ResourceAmounts) -> impl Iterator<Item = (String, String)> {
    let cpu = amounts.cpu_millis.as_ref().map(|cpu| Quantity::from_milli(i64::try_from(cpu.value).unwrap_or(i64::MAX)));
    let memory = amounts.memory_bytes.as_ref().map(|memory| Quantity::from_size(memory.value));
    [("cpu", cpu), ("memory", memory)]
        .into_iter()
        .filter_map(|(name, amount)| Some((name.to_owned(), amount?.to_string())))
}

pub(crate) fn requirements(member: &PodMember, diagnostics: &mut Diagnostics) -> Option<ResourceRequirements> {
    let service = member.service;
    let mut resources = ResourceRequirements { limits: quantities(&service.limits).collect(), ..Default::default() };

    // A limit reserves nothing in Docker. Without a request, the API server would reserve the whole limit.
    resources.requests = resources.limits.keys().map(|name| (name.clone(), "0".to_owned())).collect();
    resources.requests.extend(quantities(&service.reservations));
    let mut gpus = 0_u32;
    for Located { value: request, location, .. } in &service.device_requests {
        let key = member.key("gpus");
        let is_gpu = request.capabilities.iter().any(|capability| capability == "gpu") || request.driver.is_some();
        if !is_gpu || request.driver.as_deref().is_some_and(|driver| driver != "nvidia") {
            diagnostics.refuse(
                location,
                key,
                "only NVIDIA's GPUs can be requested here: name other devices in `devices`",
            );
            continue;
        }
        if request.count.is_none() {
            diagnostics.note(location, key, "the node chooses the GPUs, and `all` gives one. Use `count` for more");
        }

        gpus =
            gpus.saturating_add(request.count.unwrap_or(u32::try_from(request.device_ids.len()).unwrap_or(1).max(1)));
    }

    if gpus > 0 {
        resources.limits.insert("nvidia.com/gpu".to_owned(), gpus.to_string());
    }
    (resources != ResourceRequirements::default()).then_some(resources)
}

/// Translates the node placement keys.
pub(crate) fn select_nodes(member: &PodMember, pod: &mut PodDraft, diagnostics: &mut Diagnostics) {
    let selector = &mut pod.spec.node_selector;
    if let Some(platform) = &member.service.platform {
        let mut parts = platform.value.strip_prefix("linux/").unwrap_or(&platform.value).split('/');
        match parts.next().unwrap_or_default() {
            "" | "linux" => {}
            "amd64" | "x86_64" => _ = selector.insert("kubernetes.io/arch".to_owned(), "amd64".to_owned()),
            "arm64" | "aarch64" => _ = selector.insert("kubernetes.io/arch".to_owned(), "arm64".to_owned()),
            _ => diagnostics.want(platform, member.key("platform"), "linux/amd64 or linux/arm64"),
        }
    }

    for constraint in &member.service.deploy.constraints {
        match constraint.value.split_once("==").and_then(|(field, value)| Some((node_label(field.trim())?, value))) {
            Some((label, value)) => _ = selector.insert(label.to_owned(), value.trim().to_owned()),
            None => {
                let wanted = "node.hostname == NAME or node.labels.KEY == VALUE";
                diagnostics.want(constraint, member.key("deploy.placement.constraints"), wanted);
            }
        }
    }

    if let Some(node) = &member.extension.node {
        selector.insert(NODE_LABEL.to_owned(), node.value.clone());
    }
}

fn node_label(field: &str) -> Option<&str> {
    if field == "node.hostname" { Some(NODE_LABEL) } else { field.strip_prefix("node.labels.") }
}
