//! Tests the S3 backend against a small fake server.

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::Arc,
};

use base64::{Engine, prelude::BASE64_STANDARD};
use md5::{Digest, Md5};
use minipod_backup::{Repository, S3Config, s3};
use reqwest::Url;

use crate::fixture::{Fixture, PASSWORD};

/// Serves a bucket named `bucket`, and lists one key per page. It requires checksums, as a bucket with Object Lock
/// does.
#[derive(Default)]
struct Server {
    objects: BTreeMap<String, Vec<u8>>,
    /// The XML attributes of a listing's root element.
    xmlns: &'static str,
    uploads: usize,
}

const AMAZON: &str = r#" xmlns="http://s3.amazonaws.com/doc/2006-03-01/""#;
const GOOGLE: &str = " xmlns='http://doc.s3.amazonaws.com/2006-03-01'";

fn error(status: u16, code: &str, url: &Url) -> (u16, Vec<u8>) {
    (status, format!("<Error><Code>{code}</Code><Message>{url}</Message></Error>").into())
}

impl Server {
    fn start(xmlns: &'static str) -> S3Config {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        std::thread::spawn(move || {
            let mut server = Server { xmlns, ..Server::default() };
            for (count, stream) in listener.incoming().enumerate() {
                let mut stream = BufReader::new(stream.unwrap());
                let head: Vec<_> =
                    (&mut stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
                let header = |name| head.iter().find_map(|line| line.strip_prefix(name));
                let mut body = vec![0; header("content-length: ").map_or(0, |length| length.parse().unwrap())];
                stream.read_exact(&mut body).unwrap();

                let words: Vec<_> = head[0].split(' ').collect();
                let url = Url::parse(&format!("http://{}{}", header("host: ").unwrap(), words[1])).unwrap();
                let (status, body) = match count % 7 {
                    3 => error(500, "InternalError", &url),
                    _ if words[0] == "PUT" => server.upload(&url, header("content-md5: "), body),
                    _ => server.respond(words[0], &url, header("range: bytes="), body),
                };
                let head =
                    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
                stream.get_mut().write_all(&[head.as_bytes(), &body].concat()).unwrap();
            }
        });

        let access_key = "id".into();
        let secret_key = "secret".into();
        S3Config {
            endpoint,
            bucket: "bucket".into(),
            prefix: "/a/b/".into(),
            access_key,
            secret_key,
            ..S3Config::default()
        }
    }

    /// Corrupts one bit of the first upload, as if in transit.
    fn upload(&mut self, url: &Url, checksum: Option<&str>, mut body: Vec<u8>) -> (u16, Vec<u8>) {
        self.uploads += 1;
        body[0] ^= u8::from(self.uploads == 1);
        match checksum.filter(|_| url.as_str().contains("SignedHeaders=content-md5")) {
            None => error(400, "InvalidRequest", url),
            Some(sent) if sent != BASE64_STANDARD.encode(Md5::digest(&body)) => error(400, "BadDigest", url),
            Some(_) => self.respond("PUT", url, None, body),
        }
    }

    fn respond(&mut self, method: &str, url: &Url, range: Option<&str>, body: Vec<u8>) -> (u16, Vec<u8>) {
        let query: HashMap<_, _> = url.query_pairs().collect();
        let start = match url.host_str() {
            Some("bucket.localhost") => "/",
            Some("127.0.0.1") => "/bucket/",
            _ => return error(403, "PathStyleDomainForbidden", url),
        };

        let token = query.get("X-Amz-Security-Token").map(|token| &**token);
        let id = if token == Some("to/ken+") { "temporary/" } else { "id/" };
        let Some(key) = url.path().strip_prefix(start) else { return error(404, "NoSuchBucket", url) };
        match (method, self.objects.get(key), range.and_then(|range| range.split_once('-'))) {
            _ if token.is_some_and(|token| token != "to/ken+") => error(400, "ExpiredToken", url),
            _ if !query["X-Amz-Credential"].starts_with(id) => error(403, "InvalidAccessKeyId", url),
            ("GET", ..) if key.is_empty() => {
                let after = query.get("continuation-token").map_or("", |key| key);
                self.list(&query["prefix"], after, query.contains_key("delimiter"))
            }
            ("GET", None, _) => error(404, "NoSuchKey", url),
            ("GET", Some(object), None) => (200, object.clone()),
            ("GET", Some(object), Some((first, last))) => {
                (206, object[first.parse().unwrap()..=last.parse::<usize>().unwrap().min(object.len() - 1)].to_vec())
            }
            ("PUT", ..) if key.starts_with("a/b/") => {
                self.objects.insert(key.into(), body);
                (200, Vec::new())
            }
            ("DELETE", ..) => {
                self.objects.remove(key);
                (204, Vec::new())
            }
            _ => error(400, "InvalidRequest", url),
        }
    }

    fn list(&self, prefix: &str, after: &str, is_shallow: bool) -> (u16, Vec<u8>) {
        let page = match self.objects.iter().find(|(key, _)| key.starts_with(prefix) && key.as_str() > after) {
            None => "<IsTruncated>false</IsTruncated>".to_owned(),
            Some((key, object)) => {
                let entry = match key[prefix.len()..].split_once('/').filter(|_| is_shallow) {
                    Some((dir, _)) => format!("<CommonPrefixes><Prefix>{prefix}{dir}/</Prefix></CommonPrefixes>"),
                    None => format!(
                        "<Contents><Key>{key}</Key><Generation>1</Generation><Size>{}</Size></Contents>",
                        object.len()
                    ),
                };
                format!("<IsTruncated>true</IsTruncated><NextContinuationToken>{key}</NextContinuationToken>{entry}")
            }
        };
        (200, format!("<?xml version='1.0'?><ListBucketResult{}>{page}</ListBucketResult>", self.xmlns).into())
    }
}

#[test]
fn other_services_work_with_host_style_and_a_session_token() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    for xmlns in [GOOGLE, ""] {
        let server = Server::start(xmlns);
        let settings = S3Config {
            endpoint: server.endpoint.replace("127.0.0.1", "localhost"),
            host_style: true,
            access_key: "temporary".into(),
            session_token: "to/ken+".into(),
            ..server
        };
        let storage = s3(&settings, runtime.handle().clone()).unwrap();
        for name in ["namespaces/a/config", "namespaces/b/keys/1"] {
            storage.write(name, vec!["a".into(), "bc".into()]).unwrap();
            assert_eq!(storage.read(name, None).unwrap(), "abc");
        }

        assert_eq!(storage.list("namespaces/b").unwrap(), [("1".to_owned(), 3)]);
        assert_eq!(storage.directories("namespaces").unwrap(), ["a", "b"]);
    }
}

#[test]
fn a_backup_handles_pagination_and_server_errors() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let storage = s3(&Server::start(AMAZON), runtime.handle().clone()).unwrap();
    let mut fixture = Fixture::new();
    fixture.repository = Repository::open_or_create(storage.clone(), PASSWORD).unwrap();
    fixture.write("file", "content");

    let saved = fixture.save("backup", None);
    assert_eq!(storage.list("data").unwrap().len(), 2);
    assert_eq!(fs::read(fixture.restore(&saved).join("file")).unwrap(), b"content");
    assert_eq!(fixture.repository.forget(&[]).unwrap(), 1);
    assert_eq!(storage.list("snapshots").unwrap(), []);

    drop(runtime);
    let error = fixture.repository.restore_tree(&saved.snapshot, "data", &fixture.path("scratch"), Arc::default());
    assert!(error.unwrap_err().to_string().ends_with("the program is ending"));
}

#[test]
fn errors_name_their_code_and_no_signed_url() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let settings = Server::start(AMAZON);
    let error = |settings: S3Config| {
        let opened = s3(&settings, runtime.handle().clone()).and_then(|storage| Repository::open(storage, PASSWORD));
        opened.err().unwrap().to_string()
    };

    let expected = "S3 answered 404 Not Found NoSuchBucket: create the bucket, or check its name";
    assert_eq!(
        error(S3Config { bucket: "other".into(), ..settings.clone() }),
        format!("read the repository's config: {expected}")
    );

    let wrong_key = error(S3Config { access_key: "other".into(), ..settings.clone() });
    assert!(wrong_key.contains("403 Forbidden InvalidAccessKeyId: check AWS_ACCESS_KEY_ID"), "{wrong_key}");
    assert!(
        error(S3Config { session_token: "old".into(), ..settings.clone() }).contains("AWS_SESSION_TOKEN has expired")
    );
    assert!(error(S3Config { endpoint: "no url".into(), ..settings }).contains("must be a URL"));
}
