//! Parses the storage location of a backup destination (directory or S3 bucket) and its credentials from flags,
//! environment variables and files.

use std::fs;
use std::path::Path;

use minictl_core::error::CliError;
use minipod_backup::{S3Config, SharedStorage};
use minipod_proto::data_kinds::{DirectorySpec, S3_KEYS, S3_TOKEN_KEY, S3Spec};

/// A shorter password could be brute-forced by anyone who has the backups.
const MIN_PASSWORD_CHARS: usize = 32;
/// The environment variable from which the AWS tools read the path of a CA bundle.
const CA_ENV_VAR: &str = "AWS_CA_BUNDLE";
pub(crate) const DEFAULT_REGION: &str = "us-east-1";

/// Parses `NODE:/PATH`.
pub fn node_directory(text: &str) -> Result<DirectorySpec, String> {
    let parts = text.split_once(':').filter(|(node, path)| !node.is_empty() && path.starts_with('/'));
    let (node, path) = parts.ok_or("want NODE:/PATH, such as node-b:/mnt/backups")?;
    Ok(DirectorySpec { node: node.to_owned(), path: path.to_owned() })
}

/// Parses `https://HOST/BUCKET[/PREFIX]`. Leaves the region and the Secret name empty.
pub fn bucket(url: &str) -> Result<S3Spec, String> {
    let wrong =
        || "want https://HOST/BUCKET or https://HOST/BUCKET/PREFIX, without keys and without a query".to_owned();
    let (scheme, rest) = url.split_once("://").ok_or_else(wrong)?;
    let (host, path) = rest.split_once('/').ok_or_else(wrong)?;
    let (bucket, prefix) = path.split_once('/').unwrap_or((path, ""));
    if !matches!(scheme, "http" | "https") || host.is_empty() || bucket.is_empty() || url.contains(['@', '?', '#']) {
        return Err(wrong());
    }

    Ok(S3Spec {
        endpoint: format!("{scheme}://{host}"),
        bucket: bucket.to_owned(),
        prefix: prefix.trim_matches('/').to_owned(),
        ..S3Spec::default()
    })
}

/// Credentials for an S3 server.
pub(crate) struct S3Credentials {
    pub access_key: String,
    pub secret_key: String,
    /// Empty unless the keys are temporary.
    pub session_token: String,
    /// Additional trusted certificates; empty if there are none.
    pub ca_pem: String,
}

impl S3Credentials {
    pub fn from_environment() -> Result<S3Credentials, CliError> {
        let [access, secret, _] = S3_KEYS;
        let read = |name: &str| {
            let value = std::env::var(name).ok().map(|value| value.trim().to_owned()).filter(|it| !it.is_empty());
            let hint = format!("--s3 takes the keys from the variables {access} and {secret}");
            value.ok_or_else(|| CliError::usage(format!("the variable {name} is not set"), hint))
        };
        let ca_pem = match std::env::var_os(CA_ENV_VAR).filter(|path| !path.is_empty()) {
            Some(path) => fs::read_to_string(&path).map_err(CliError::file("read", &path))?,
            None => String::new(),
        };
        let session_token = read(S3_TOKEN_KEY).unwrap_or_default();
        Ok(S3Credentials { access_key: read(access)?, secret_key: read(secret)?, session_token, ca_pem })
    }
}

/// Opens a bucket with credentials from the environment. Its calls block, and need the current runtime to keep running.
pub fn open_bucket(spec: &S3Spec) -> Result<SharedStorage, CliError> {
    let S3Spec { endpoint, region, bucket, prefix, host_style, .. } = spec.clone();
    let S3Credentials { access_key, secret_key, session_token, ca_pem } = S3Credentials::from_environment()?;
    let settings =
        S3Config { endpoint, region, bucket, prefix, access_key, secret_key, session_token, host_style, ca_pem };
    Ok(minipod_backup::s3(&settings, tokio::runtime::Handle::current())?)
}

/// Reads a password from a file.
pub fn read_password(path: &Path) -> Result<String, CliError> {
    let bytes = fs::read(path).map_err(CliError::file("read", path))?;
    password_in(&bytes).map_err(|why| {
        let hint = "want the one line that `minictl backup password --cluster` has printed";
        CliError::usage(format!("the password file {} {why}", path.display()), hint)
    })
}

/// Decodes a password file. Editors and shells add byte order marks and newlines, and Windows PowerShell writes UTF-16.
fn password_in(bytes: &[u8]) -> Result<String, String> {
    let utf16 = |rest: &[u8], unit: fn([u8; 2]) -> u16| {
        String::from_utf16(&rest.as_chunks().0.iter().copied().map(unit).collect::<Vec<_>>()).ok()
    };
    let text = match bytes {
        [0xff, 0xfe, rest @ ..] => utf16(rest, u16::from_le_bytes),
        [0xfe, 0xff, rest @ ..] => utf16(rest, u16::from_be_bytes),
        _ => String::from_utf8(bytes.to_vec()).ok(),
    };
    let text = text.ok_or("is no text")?;
    let password = text.trim_start_matches('\u{feff}').trim();
    if password.contains(['\n', '\r']) {
        return Err("has several lines".to_owned());
    }
    match password.chars().count() {
        MIN_PASSWORD_CHARS.. => Ok(password.to_owned()),
        count => Err(format!("has {count} characters, want at least {MIN_PASSWORD_CHARS}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_password_file_may_come_from_any_editor() {
        let password = "0123456789abcdef".repeat(2);
        let utf16: Vec<u8> = format!("\u{feff}{password}\r\n").encode_utf16().flat_map(u16::to_le_bytes).collect();
        for bytes in [password.clone().into(), format!("\u{feff}{password}\r\n\r\n").into_bytes(), utf16] {
            assert_eq!(password_in(&bytes).as_ref(), Ok(&password));
        }

        for (bytes, why) in
            [(&b"short\n"[..], "has 5 characters"), (b"", "has 0"), (b"a\nb", "several lines"), (b"\x80", "no text")]
        {
            assert!(password_in(bytes).is_err_and(|found| found.contains(why)), "{why}");
        }
    }

    #[test]
    fn a_backup_location_is_split_into_its_parts() {
        for (url, want) in [
            ("https://s3.example.org/b", Some("https://s3.example.org b ")),
            ("http://nas:9000/b/x/y/", Some("http://nas:9000 b x/y")),
            ("https://s3.example.org/", None),
            ("https://key:secret@s3.example.org/b", None),
            ("s3://b/x", None),
        ] {
            let found = bucket(url).ok().map(|it| [it.endpoint, it.bucket, it.prefix].join(" "));
            assert_eq!(found.as_deref(), want, "{url}");
        }

        assert_eq!(node_directory("a:/b:c"), Ok(DirectorySpec { node: "a".into(), path: "/b:c".into() }));
        assert!(["/b", "a:b", ":/b"].iter().all(|text| node_directory(text).is_err()));
    }
}
