//! The kubeconfig files that an API server keeps for its own machine: for the administrator, and for a scheduler.

use std::{
    error::Error,
    path::Path,
    sync::{Mutex, PoisonError},
    time::SystemTime,
};

use minipod_identity::{
    Certificate,
    authority::{CertificateAuthority, Subject, YEAR},
    kubeconfig::{Kubeconfig, ResolvedContext},
    tls::Trust,
    user::{MASTERS, SCHEDULER},
};
use minipod_scrub::{Area, protected::ProtectedFile};

use crate::PkiDirectory;

/// For each kubeconfig: the file's name, the user, and the user's group (empty: none).
const KUBECONFIGS: [(&str, &str, &str); 2] = [("admin.conf", "admin", MASTERS), ("scheduler.conf", SCHEDULER, "")];

/// Serializes the two tasks that rewrite the files, so that neither undoes the other's change.
static UPDATE_LOCK: Mutex<()> = Mutex::new(());

/// Writes the files that are missing or outdated. `server` is the URL of this API server. A file keeps its other
/// servers.
///
/// # Errors
/// When a certificate cannot be issued, or a file cannot be written.
pub fn renew(
    ca: &CertificateAuthority,
    directory: &PkiDirectory,
    server: &str,
    now: SystemTime,
) -> Result<(), Box<dyn Error>> {
    let _changing = UPDATE_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    for (file, user, group) in KUBECONFIGS {
        let path = directory.0.join(file);
        let present = read(&path, ca);
        if present.as_ref().is_some_and(|present| is_current(present, server, now)) {
            continue;
        }
        let others = present.into_iter().flat_map(|present| present.other_servers).filter(|other| other != server);
        let servers: Vec<String> = std::iter::once(server.to_owned()).chain(others).collect();
        let subject = Subject { name: user.to_owned(), group: group.to_owned(), hosts: Vec::new(), lifetime: YEAR };
        let kubeconfig = Kubeconfig::new(&servers, ca.certificate(), user, &ca.issue(&subject, now)?);
        directory.write_kubeconfig(&protected(&path), &kubeconfig.to_yaml())?;
    }

    Ok(())
}

/// Updates the existing files to list these API server URLs. The local server stays first, and the certificates are
/// preserved.
///
/// # Errors
/// When a file cannot be written.
pub fn set_servers(
    ca: &CertificateAuthority,
    directory: &PkiDirectory,
    servers: &[String],
) -> Result<(), Box<dyn Error>> {
    let _changing = UPDATE_LOCK.lock().unwrap_or_else(PoisonError::into_inner);
    for (file, user, _) in KUBECONFIGS {
        let path = directory.0.join(file);
        let Some(mut context) = read(&path, ca) else { continue };
        let before = std::mem::take(&mut context.other_servers);
        context.add_servers(servers.iter().cloned());
        if let Some(own) = &context.login.certificate
            && context.other_servers != before
        {
            let kubeconfig = Kubeconfig::new(&context.servers(), ca.certificate(), user, own);
            directory.write_kubeconfig(&protected(&path), &kubeconfig.to_yaml())?;
        }
    }

    Ok(())
}

/// An administrator deletes such a file to get a new certificate.
fn protected(path: &Path) -> ProtectedFile {
    let file = ProtectedFile::new(path).in_area(Area::Keys).validated_by(Kubeconfig::is_usable);
    file.editable().deletable().with_remedy("the API server issues a new one within a minute; then run `minictl scrub`")
}

/// The current context of a file, if the file is a kubeconfig of this CA.
fn read(path: &Path, ca: &CertificateAuthority) -> Option<ResolvedContext> {
    let file = Kubeconfig::from_bytes(protected(path).read().ok()?, path).ok()?;
    let context = file.resolve(None, path, None).ok()?;
    (context.login.trust == Trust::Authorities(ca.certificate().to_owned())).then_some(context)
}

/// Whether a context is for this server, and need not be renewed yet.
fn is_current(context: &ResolvedContext, server: &str, now: SystemTime) -> bool {
    let certificate = context.login.certificate.as_ref().and_then(|own| Certificate::from_pem(&own.certificate).ok());
    context.login.server == server && certificate.is_some_and(|certificate| !certificate.is_due(now))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn the_admin_kubeconfig_is_renewed_after_two_thirds_of_a_year() {
        let (dir, now) = (tempfile::tempdir().expect("a directory"), SystemTime::now());
        let ca = CertificateAuthority::create(now).expect("a CA");
        let directory = PkiDirectory(dir.path().to_owned());
        let [first, early, late] = [0, 230, 250].map(|days| {
            let then = now + Duration::from_secs(days * 86_400);
            renew(&ca, &directory, "https://localhost:1", then).expect("written");
            std::fs::read(dir.path().join("admin.conf")).expect("the file")
        });
        assert!(first == early && first != late);
    }

    #[test]
    fn a_damaged_kubeconfig_keeps_its_key_and_a_deleted_one_gets_a_new_key() {
        let dir = tempfile::tempdir().expect("a directory");
        let now = SystemTime::now();
        let ca = CertificateAuthority::create(now).expect("a CA");
        let directory = PkiDirectory(dir.path().to_owned());
        let path = dir.path().join("admin.conf");
        renew(&ca, &directory, "https://a:1", now).expect("written");
        let first = std::fs::read(&path).expect("the file");

        std::fs::write(&path, &first[..first.len() / 2]).expect("truncated");
        renew(&ca, &directory, "https://a:1", now).expect("repaired");
        assert!(std::fs::read(&path).expect("the file") == first);

        std::fs::remove_file(&path).expect("removed");
        renew(&ca, &directory, "https://a:1", now).expect("written");
        assert!(std::fs::read(&path).expect("the file") != first);
    }

    #[test]
    fn the_kubeconfig_still_lists_the_other_servers_after_a_renewal() {
        let dir = tempfile::tempdir().expect("a directory");
        let now = SystemTime::now();
        let ca = CertificateAuthority::create(now).expect("a CA");
        let directory = PkiDirectory(dir.path().to_owned());
        let present = || read(&dir.path().join("admin.conf"), &ca).expect("a login");
        renew(&ca, &directory, "https://b:1", now).expect("written");
        let alone = present();

        set_servers(&ca, &directory, &["https://a:1", "https://b:1"].map(str::to_owned)).expect("written");
        assert_eq!(present().servers(), ["https://b:1", "https://a:1"]);
        assert_eq!(present().login, alone.login);
        renew(&ca, &directory, "https://moved:1", now).expect("written");
        assert_eq!(present().servers(), ["https://moved:1", "https://a:1"]);
        set_servers(&ca, &directory, &[]).expect("written");
        assert_eq!(present().servers(), ["https://moved:1"]);
    }

    #[test]
    fn both_kubeconfigs_are_valid_after_each_clock_jump() {
        let dir = tempfile::tempdir().expect("a directory");
        let ca = CertificateAuthority::create(SystemTime::now()).expect("a CA");
        for day in [20_400, 20_000, 20_001, 20_000, 0, 20_000, 19_997] {
            let now = SystemTime::UNIX_EPOCH + Duration::from_secs(day * 86_400);
            renew(&ca, &PkiDirectory(dir.path().to_owned()), "https://localhost:1", now).expect("written");
            for (file, _, _) in KUBECONFIGS {
                let own = read(&dir.path().join(file), &ca).and_then(|file| file.login.certificate).expect(file);
                assert!(Certificate::from_pem(&own.certificate).expect(file).is_valid_at(now), "{file} on day {day}");
            }
        }
    }
}
