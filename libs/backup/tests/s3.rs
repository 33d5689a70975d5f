//! The storage in S3, against a small server.

use std::{
    collections::{BTreeMap, HashMap},
    fs,
    io::{BufRead, BufReader, Read, Write},
    net::TcpListener,
    sync::Arc,
};

use minipod_backup::{Repository, S3, s3};
use reqwest::Url;

use crate::fixture::{Fixture, PASSWORD};

/// Has the bucket `bucket`, and lists one key on each page.
#[derive(Default)]
struct Server {
    objects: BTreeMap<String, Vec<u8>>,
}

fn error(status: u16, code: &str, url: &Url) -> (u16, Vec<u8>) {
    (status, format!("<Error><Code>{code}</Code><Message>{url}</Message></Error>").into())
}

impl Server {
    fn start() -> S3 {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let endpoint = format!("http://{}", listener.local_addr().unwrap());
        let base = Url::parse(&endpoint).unwrap();
        std::thread::spawn(move || {
            let mut server = Server::default();
            for (count, stream) in listener.incoming().enumerate() {
                let mut stream = BufReader::new(stream.unwrap());
                let head: Vec<_> =
                    (&mut stream).lines().map(Result::unwrap).take_while(|line| !line.is_empty()).collect();
                let header = |name| head.iter().find_map(|line| line.strip_prefix(name));
                let mut body = vec![0; header("content-length: ").map_or(0, |length| length.parse().unwrap())];
                stream.read_exact(&mut body).unwrap();
                let words: Vec<_> = head[0].split(' ').collect();
                let url = base.join(words[1]).unwrap();
                let (status, body) = match count % 7 {
                    3 => error(500, "InternalError", &url),
                    _ => server.answer(words[0], &url, header("range: bytes="), body),
                };
                let head =
                    format!("HTTP/1.1 {status} X\r\nconnection: close\r\ncontent-length: {}\r\n\r\n", body.len());
                stream.get_mut().write_all(&[head.as_bytes(), &body].concat()).unwrap();
            }
        });
        let (access_key, secret_key) = ("id".into(), "secret".into());
        S3 { endpoint, bucket: "bucket".into(), prefix: "/a/b/".into(), access_key, secret_key, ..S3::default() }
    }

    fn answer(&mut self, method: &str, url: &Url, range: Option<&str>, body: Vec<u8>) -> (u16, Vec<u8>) {
        let query: HashMap<_, _> = url.query_pairs().collect();
        let Some(key) = url.path().strip_prefix("/bucket/") else { return error(404, "NoSuchBucket", url) };
        match (method, self.objects.get(key), range.and_then(|range| range.split_once('-'))) {
            _ if !query["X-Amz-Credential"].starts_with("id/") => error(403, "InvalidAccessKeyId", url),
            ("GET", ..) if key.is_empty() => {
                self.list(&query["prefix"], query.get("continuation-token").map_or("", |key| key))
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

    fn list(&self, prefix: &str, after: &str) -> (u16, Vec<u8>) {
        let page = match self.objects.iter().find(|(key, _)| key.starts_with(prefix) && key.as_str() > after) {
            None => "<IsTruncated>false</IsTruncated>".to_owned(),
            Some((key, object)) => format!(
                "<IsTruncated>true</IsTruncated><NextContinuationToken>{key}</NextContinuationToken>\
                 <Contents><Key>{key}</Key><Size>{}</Size></Contents>",
                object.len()
            ),
        };
        let namespace = "http://s3.amazonaws.com/doc/2006-03-01/";
        (200, format!("<ListBucketResult xmlns=\"{namespace}\">{page}</ListBucketResult>").into())
    }
}

#[test]
fn a_backup_passes_through_pages_and_server_errors() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let storage = s3(&Server::start(), runtime.handle().clone()).unwrap();
    let mut fixture = Fixture::new();
    fixture.repository = Repository::open_or_create(storage.clone(), PASSWORD).unwrap();
    fixture.write("file", "content");
    let saved = fixture.save("backup", None).saved().clone();
    assert_eq!(storage.list("data").unwrap().len(), 2);
    assert_eq!(fs::read(fixture.restore(&saved).join("file")).unwrap(), b"content");
    assert_eq!(fixture.repository.forget(&[], "backup").unwrap(), 1);
    assert_eq!(storage.list("snapshots").unwrap(), []);
    drop(runtime);
    let error = fixture.repository.restore_tree(&saved.snapshot, "data", &fixture.path("scratch"), Arc::default());
    assert!(error.unwrap_err().to_string().ends_with("the program is ending"));
}

#[test]
fn errors_name_their_code_and_no_signed_url() {
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let settings = Server::start();
    let error = |settings: S3| {
        let opened = s3(&settings, runtime.handle().clone()).and_then(|storage| Repository::open(storage, PASSWORD));
        opened.err().unwrap().to_string()
    };
    let expected = "read the repository's config: S3 answered 404 Not Found NoSuchBucket";
    assert_eq!(error(S3 { bucket: "other".into(), ..settings.clone() }), expected);
    assert!(error(S3 { access_key: "other".into(), ..settings.clone() }).ends_with("403 Forbidden InvalidAccessKeyId"));
    assert!(error(S3 { endpoint: "no url".into(), ..settings }).contains("must be a URL"));
}
