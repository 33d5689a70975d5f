//! Ingresses with annotations that version 0.1.2 ignored or rejected. They route to the web site in `apps.yaml`.

use serde_json::json;

use crate::old_user::OldUser;

/// The name, host and path of each Ingress, and its annotation.
const STORED: [(&str, &str, &str, &str, &str); 4] = [
    ("limited", "limited", "/", "limit-connections", "7"),
    ("snippet", "snippet", "/", "configuration-snippet", "add_header A b;"),
    ("clients", "clients", "/", "auth-tls-secret", "default/clients"),
    ("beside", "clients", "/api", "proxy-body-size", "1m"),
];

pub fn store(user: &OldUser) {
    for (name, host, path, annotation, value) in STORED {
        let metadata =
            json!({"name": name, "annotations": {format!("nginx.ingress.kubernetes.io/{annotation}"): value}});
        let backend = json!({"service": {"name": "site", "port": {"number": 8080}}});
        let paths = json!([{"path": path, "pathType": "Prefix", "backend": backend}]);
        let spec = json!({"rules": [{"host": format!("{host}.localhost"), "http": {"paths": paths}}]});
        let ingress =
            json!({"apiVersion": "networking.k8s.io/v1", "kind": "Ingress", "metadata": metadata, "spec": spec});
        user.apply("default", &ingress.to_string());
    }

    user.await_output("why ingress/beside", |steps| steps.contains("leads to"));
}

/// The upgrade blocks a path whose host has a host-wide access rule (a "guard") from another Ingress. All other
/// annotations take effect only when their Ingress is next written.
pub fn write_again(user: &OldUser) {
    user.await_output("why ingress/beside", |steps| {
        steps.contains("cannot hold an access rule of Ingress default/clients")
    });
    assert!(!user.old("get ingressclass minipod -o json").contains("hsts"));
    let report = user.current("check -o json");
    for (name, effect) in [("limited", "more than 7 open requests"), ("snippet", "leads to")] {
        let why = format!("why ingress/{name}");
        assert!(report.contains(&format!(r#""Ingress default/{name}"#)), "{report}");
        assert!(!user.await_output(&why, |steps| steps.contains("write the Ingress again")).contains(effect));
        user.old(&format!("annotate ingress {name} reviewed=yes --overwrite"));
        user.await_output(&why, |steps| steps.contains(effect));
    }

    // The warning about an inactive Ingress begins with these words. The blocked path's problem only contains them.
    let report = user.current("check -o json");
    assert!(!report.contains(r#""Ingress default/"#), "{report}");
}
