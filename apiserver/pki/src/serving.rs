//! Issues the API server's TLS serving certificate.

use std::{collections::BTreeSet, net::SocketAddr, time::SystemTime};

use minipod_identity::{
    KeyAndCertificate,
    authority::{CaError, CertificateAuthority, Subject, YEAR},
    user::MASTERS,
};

/// The names by which pods reach the API, as in Kubernetes.
const SERVICE_DNS_NAMES: [&str; 4] =
    ["kubernetes", "kubernetes.default", "kubernetes.default.svc", "kubernetes.default.svc.cluster.local"];

/// All names and addresses by which clients may reach this server: those of the machine, of the flags, and of the
/// Service `kubernetes`. `advertise`: `HOST:PORT`, or empty.
#[must_use]
pub fn hosts(listen: SocketAddr, advertise: &str, names: &[String]) -> Vec<String> {
    let mut hosts: BTreeSet<String> = names.iter().cloned().collect();
    hosts.extend(SERVICE_DNS_NAMES.map(str::to_owned));
    hosts.extend(["localhost", "127.0.0.1", "::1"].map(str::to_owned));
    hosts.insert(listen.ip().to_canonical().to_string());
    if listen.ip().is_unspecified() {
        // `::` accepts IPv4 too.
        hosts.insert("0.0.0.0".to_owned());
    }
    if let Some((host, _)) = advertise.rsplit_once(':') {
        hosts.insert(host.trim_matches(['[', ']']).to_owned());
    }
    if let Ok(name) = nix::unistd::gethostname() {
        hosts.insert(name.to_string_lossy().into_owned());
    }

    for interface in nix::ifaddrs::getifaddrs().into_iter().flatten() {
        let Some(address) = interface.address else { continue };
        if let Some(address) = address.as_sockaddr_in() {
            hosts.insert(address.ip().to_string());
        } else if let Some(address) = address.as_sockaddr_in6() {
            hosts.insert(address.ip().to_string());
        }
    }

    hosts.into_iter().filter(|host| !host.is_empty()).collect()
}

/// Issues this server's certificate. The server also uses it as a client certificate when it calls other API servers.
///
/// # Errors
/// When a host is invalid.
pub fn issue(ca: &CertificateAuthority, hosts: Vec<String>, now: SystemTime) -> Result<KeyAndCertificate, CaError> {
    let subject = Subject { name: "system:apiserver".to_owned(), group: MASTERS.to_owned(), hosts, lifetime: YEAR };
    let mut issued = ca.issue(&subject, now)?;
    // A machine that joins checks the fingerprint of the CA's certificate, so the server sends that certificate too.
    issued.certificate.push_str(ca.certificate());
    Ok(issued)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_server_has_all_its_names() {
        let listen = SocketAddr::from(([10, 9, 8, 7], 6443));
        let found = hosts(listen, "[fe80::1]:6443", &["api.example.org".to_owned()]);
        for host in ["10.9.8.7", "fe80::1", "api.example.org", "127.0.0.1", "localhost", "kubernetes.default.svc"] {
            assert!(found.iter().any(|known| known == host), "{host} in {found:?}");
        }
        let ca = CertificateAuthority::create(SystemTime::now()).expect("an authority");
        assert!(issue(&ca, found, SystemTime::now()).is_ok());
    }
}
