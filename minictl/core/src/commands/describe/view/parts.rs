//! Short descriptions of parts of a pod, similar to those of kubectl.

use minipod_proto::v1::{ContainerPort, EnvFromSource, EnvVar, IntOrString, Probe, Toleration, Volume};

/// The value of an environment variable, or its source.
pub fn environment(variable: &EnvVar) -> String {
    let Some(source) = &variable.value_from else { return variable.value.clone() };
    if let Some(field) = &source.field_ref {
        return format!("<field {}>", field.field_path);
    }
    if let Some(resource) = &source.resource_field_ref {
        return format!("<resource {} of {}>", resource.resource, resource.container_name);
    }
    if let Some(key) = &source.config_map_key_ref {
        return format!("<key {} of ConfigMap {}>", key.key, key.name);
    }
    if let Some(key) = &source.file_key_ref {
        return format!("<key {} of {} in volume {}>", key.key, key.path, key.volume_name);
    }

    source.secret_key_ref.as_ref().map_or_else(String::new, |key| format!("<key {} of Secret {}>", key.key, key.name))
}

/// The type of a volume, with the object or path that it comes from.
pub fn volume(volume: &Volume) -> String {
    if let Some(empty) = &volume.empty_dir {
        let medium = if empty.medium.is_empty() { String::new() } else { format!(" in {}", empty.medium) };
        let limit = if empty.size_limit.is_empty() { String::new() } else { format!(", at most {}", empty.size_limit) };
        return format!("emptyDir{medium}{limit}");
    }

    if let Some(path) = &volume.host_path {
        return format!("hostPath {}", path.path);
    }
    if let Some(claim) = &volume.persistent_volume_claim {
        let how = if claim.read_only { ", read only" } else { "" };
        return format!("PersistentVolumeClaim {}{how}", claim.claim_name);
    }
    if let Some(map) = &volume.config_map {
        return format!("ConfigMap {}", map.name);
    }
    if let Some(secret) = &volume.secret {
        return format!("Secret {}", secret.secret_name);
    }
    if let Some(image) = &volume.image {
        return format!("image {}", image.reference);
    }
    if let Some(nfs) = &volume.nfs {
        return format!("NFS {}:{}", nfs.server, nfs.path);
    }
    if volume.ephemeral.is_some() {
        return "ephemeral PersistentVolumeClaim".to_owned();
    }
    if let Some(csi) = &volume.csi {
        return format!("CSI driver {}", csi.driver);
    }

    if volume.projected.is_some() { "projected" } else { "downward API" }.to_owned()
}

/// A port as `80/TCP`, with its name and `hostPort` if it has them: `http 80/TCP (node's 8080)`.
pub fn port(port: &ContainerPort) -> String {
    let mut text = format!("{}/{}", port.container_port, port.protocol);
    if !port.name.is_empty() {
        text = format!("{} {text}", port.name);
    }
    if port.host_port != 0 {
        let address = if port.host_ip.is_empty() { String::new() } else { format!("{}:", port.host_ip) };
        text += &format!(" (node's {address}{})", port.host_port);
    }
    text
}

/// A probe, such as `http-get http://:80/healthy delay=0s timeout=1s period=10s #success=1 #failure=3`.
pub fn probe(probe: &Probe) -> String {
    let number = |port: &Option<IntOrString>| port.as_ref().map(ToString::to_string).unwrap_or_default();
    let what = if let Some(exec) = &probe.exec {
        format!("exec [{}]", exec.command.join(" "))
    } else if let Some(get) = &probe.http_get {
        let scheme = if get.scheme.is_empty() { "http".to_owned() } else { get.scheme.to_ascii_lowercase() };
        format!("http-get {scheme}://{}:{}{}", get.host, number(&get.port), get.path)
    } else if let Some(socket) = &probe.tcp_socket {
        format!("tcp-socket {}:{}", socket.host, number(&socket.port))
    } else {
        let grpc = probe.grpc.clone().unwrap_or_default();
        format!("grpc :{} {}", grpc.port, grpc.service.unwrap_or_default()).trim_end().to_owned()
    };
    format!(
        "{what} delay={}s timeout={}s period={}s #success={} #failure={}",
        probe.initial_delay_seconds,
        probe.timeout_seconds,
        probe.period_seconds,
        probe.success_threshold,
        probe.failure_threshold
    )
}

/// The name of the ConfigMap or Secret whose entries become environment variables, and a description such as
/// `ConfigMap with the prefix APP_`.
pub fn environment_from(source: &EnvFromSource) -> (String, String) {
    let map = source.config_map_ref.as_ref().map(|map| (map.name.clone(), "ConfigMap", map.optional));
    let secret = source.secret_ref.as_ref().map(|secret| (secret.name.clone(), "Secret", secret.optional));
    let (name, kind, optional) = map.or(secret).unwrap_or_default();
    let prefix = if source.prefix.is_empty() { String::new() } else { format!(" with the prefix {}", source.prefix) };
    (name, format!("{kind}{prefix}{}", if optional == Some(true) { ", if it is there" } else { "" }))
}

/// A toleration, such as `gpu=1:NoSchedule` or `node.kubernetes.io/not-ready:NoExecute op=Exists for 300s`.
pub fn toleration(toleration: &Toleration) -> String {
    let mut text = toleration.key.clone();
    if !toleration.value.is_empty() {
        text += &format!("={}", toleration.value);
    }
    if !toleration.effect.is_empty() {
        text += &format!(":{}", toleration.effect);
    }
    if toleration.operator == "Exists" {
        text += if text.is_empty() { "op=Exists" } else { " op=Exists" };
    }
    if let Some(seconds) = toleration.toleration_seconds {
        text += &format!(" for {seconds}s");
    }

    text
}
