//! The kubeconfig files that an API server keeps for its own machine: for the administrator, and for a scheduler.

use std::{error::Error, path::Path, time::SystemTime};

use minipod_identity::{
    Certificate,
    authority::{Authority, Subject, YEAR},
    kubeconfig::Kubeconfig,
    tls::Trust,
    user::{MASTERS, SCHEDULER},
};

use super::Directory;

/// For each kubeconfig: the file's name, the user, and the user's group (empty: none).
const LOGINS: [(&str, &str, &str); 2] = [("admin.conf", "admin", MASTERS), ("scheduler.conf", SCHEDULER, "")];

/// Writes the files that are missing or outdated. `server` is the URL of this API server.
///
/// # Errors
/// When a certificate cannot be issued, or a file cannot be written.
pub fn renew(
    authority: &Authority,
    directory: &Directory,
    server: &str,
    now: SystemTime,
) -> Result<(), Box<dyn Error>> {
    for (file, user, group) in LOGINS {
        if !is_current(&directory.0.join(file), authority, server, now) {
            let subject = Subject { name: user.to_owned(), group: group.to_owned(), hosts: Vec::new(), lifetime: YEAR };
            let login =
                Kubeconfig::new(&[server.to_owned()], authority.certificate(), user, &authority.issue(&subject, now)?);
            directory.write_login(file, &login.to_yaml())?;
        }
    }
    Ok(())
}

/// Whether a file is a kubeconfig of this CA and this server, and need not be renewed yet.
fn is_current(path: &Path, authority: &Authority, server: &str, now: SystemTime) -> bool {
    let login = Kubeconfig::read(path).and_then(|file| file.login(None, path));
    login.is_ok_and(|login| {
        let certificate = login.certificate.and_then(|own| Certificate::from_pem(&own.certificate).ok());
        login.server == server
            && login.trust == Trust::Authorities(authority.certificate().to_owned())
            && certificate.is_some_and(|certificate| certificate.renew_at() > now)
    })
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_administrators_login_is_renewed_after_two_thirds_of_a_year() {
        let (dir, now) = (tempfile::tempdir().expect("a directory"), SystemTime::now());
        let (authority, directory) = (Authority::create(now).expect("a CA"), Directory(dir.path().to_owned()));
        let [first, early, late] = [0, 230, 250].map(|days| {
            let then = now + Duration::from_secs(days * 86_400);
            renew(&authority, &directory, "https://localhost:1", then).expect("written");
            std::fs::read(dir.path().join("admin.conf")).expect("the file")
        });
        assert!(first == early && first != late);
    }
}
