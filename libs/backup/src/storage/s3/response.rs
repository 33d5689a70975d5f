//! Sends one S3 request, and turns the response into a body or an error with a hint.

use std::{
    io::{self, ErrorKind},
    time::Duration,
};

use bytes::Bytes;
use reqwest::{RequestBuilder, StatusCode};
use rusty_s3::actions::{ListObjectsV2, ListObjectsV2Response};
use tokio::time::timeout;

use crate::{error::Error, storage::FREE_SPACE_HINT};

const IDLE_TIMEOUT: Duration = Duration::from_secs(60);
/// The HTTP client reports no upload progress, so the upload timeout assumes this minimum rate.
const SLOWEST_UPLOAD_BYTES_PER_SECOND: u64 = 32 << 10;
/// Twice the largest pack file that restic writes.
const MAX_RESPONSE_BYTES: usize = 256 << 20;

pub(super) struct S3Response {
    pub(super) status: StatusCode,
    /// The bucket's region, if a response header reports it.
    region: Option<String>,
    body: Bytes,
}

pub(super) async fn exchange(request: RequestBuilder, upload_bytes: u64) -> io::Result<S3Response> {
    let timed_out = |_| io::Error::new(ErrorKind::TimedOut, "S3 did not respond in time");
    let limit = IDLE_TIMEOUT + Duration::from_secs(upload_bytes / SLOWEST_UPLOAD_BYTES_PER_SECOND);
    let mut response = timeout(limit, request.send()).await.map_err(timed_out)?.map_err(unreachable)?;
    let mut body = Vec::new();
    while let Some(chunk) = timeout(IDLE_TIMEOUT, response.chunk()).await.map_err(timed_out)?.map_err(unreachable)? {
        if body.len() + chunk.len() > MAX_RESPONSE_BYTES {
            return Err(io::Error::other(format!("the response of S3 has more than {MAX_RESPONSE_BYTES} bytes")));
        }
        body.extend_from_slice(&chunk);
    }

    let region = response.headers().get("x-amz-bucket-region").and_then(|value| value.to_str().ok()).map(str::to_owned);
    Ok(S3Response { status: response.status(), region, body: body.into() })
}

fn unreachable(error: reqwest::Error) -> io::Error {
    let is_connect = error.is_connect();
    let cause = Error::of(&error.without_url()).to_string();
    let (kind, advice) = if cause.contains("certificate") {
        (ErrorKind::PermissionDenied, ": check the endpoint, or give its authority with AWS_CA_BUNDLE or ca.crt")
    } else if is_connect {
        (ErrorKind::Other, ": check the endpoint's scheme, host and port, and that its server runs")
    } else {
        (ErrorKind::Other, "")
    };
    io::Error::new(kind, format!("reach S3: {cause}{advice}"))
}

/// Whether the same request may succeed a moment later.
pub(super) fn is_temporary(result: &io::Result<S3Response>) -> bool {
    match result {
        Err(error) => error.kind() != ErrorKind::PermissionDenied,
        Ok(response) => match response.status.as_u16() {
            501 | 507 => false,
            408 | 429 | 500.. => true,
            _ => matches!(response.code(), "RequestTimeout" | "BadDigest" | "IncompleteBody" | "OperationAborted"),
        },
    }
}

fn is_word(text: &str) -> bool {
    (1..64).contains(&text.len()) && text.chars().all(|letter| letter.is_ascii_alphanumeric() || "-_.".contains(letter))
}

impl S3Response {
    /// The text of an XML element in an error response. The body may echo the signed request, so only single words are
    /// shown.
    fn element(&self, name: &str) -> Option<&str> {
        let text = if self.status.is_success() { "" } else { str::from_utf8(&self.body).ok()? };
        Some(text.split_once(&format!("<{name}>"))?.1.split_once('<')?.0)
    }

    fn code(&self) -> &str {
        self.element("Code").filter(|code| is_word(code)).unwrap_or_default()
    }

    fn region_advice(&self) -> String {
        match self.element("Region").or(self.region.as_deref()).filter(|region| is_word(region)) {
            Some(region) => format!("want the region {region}, and its endpoint"),
            None => "check the region and the endpoint".to_owned(),
        }
    }

    pub(super) fn into_body(self) -> io::Result<Bytes> {
        use ErrorKind::{NotFound, Other, PermissionDenied, StorageFull};
        let message = self.element("Message").unwrap_or_default();
        let says = |words: &[&str]| words.iter().any(|word| message.contains(word));
        let region = self.region_advice();
        let (kind, advice) = match (self.status.as_u16(), self.code()) {
            (200..=299, _) => return Ok(self.body),
            // A missing bucket, or a web server that is not S3, must not look like an empty storage.
            (404, "NoSuchKey") => (NotFound, ""),
            (_, "NoSuchBucket") => (Other, "create the bucket, or check its name"),
            (status, code) if status == 507 || code.ends_with("QuotaExceeded") => (StorageFull, FREE_SPACE_HINT),
            (_, "InvalidAccessKeyId") => (PermissionDenied, "check AWS_ACCESS_KEY_ID; a temporary key needs its token"),
            (_, "SignatureDoesNotMatch") => (PermissionDenied, "check AWS_SECRET_ACCESS_KEY"),
            (_, "ExpiredToken" | "TokenRefreshRequired") => {
                (PermissionDenied, "AWS_SESSION_TOKEN has expired; give the destination new keys")
            }
            (_, "InvalidToken" | "InvalidTokenId") => (PermissionDenied, "check AWS_SESSION_TOKEN"),
            (301 | 307, _)
            | (_, "AuthorizationQueryParametersError" | "AuthorizationHeaderMalformed" | "InvalidRegion") => {
                (Other, region.as_str())
            }
            (_, "SecondLevelDomainForbidden" | "PathStyleDomainForbidden") => {
                (Other, "this service needs --host-style")
            }
            (_, "BadDigest") => (Other, "the bytes change on their way; check the network and its proxies"),
            (403, code) if code == "RequestTimeTooSkewed" || says(&["Request has expired", "Request is not"]) => {
                (PermissionDenied, "check the clock of this machine")
            }
            (_, code) if matches!(code, "ObjectLocked" | "RetentionPolicyNotMet") || says(&["WORM", "object lock"]) => {
                (PermissionDenied, "the bucket locks this file until its retention ends")
            }
            (401 | 403, _) => (PermissionDenied, "the key needs the permissions to list, read, write and delete there"),
            _ => (Other, ""),
        };
        let response = format!("S3 answered {} {}", self.status, self.code());
        Err(io::Error::new(kind, format!("{}: {advice}", response.trim_end()).trim_end_matches(": ")))
    }

    /// Parses one page of a listing. The parser expects Amazon's XML namespace, but Google uses a different one, and
    /// some servers use none.
    pub(super) fn into_page(self) -> io::Result<ListObjectsV2Response> {
        const ROOT: &str = "<ListBucketResult";
        let body = self.into_body()?;
        let text = String::from_utf8_lossy(&body);
        let wrong = |why: &str| io::Error::other(format!("the response is no list of S3: {why}"));
        let root = text.split_once(ROOT).and_then(|(_, rest)| rest.split_once('>'));
        let (_, content) = root.ok_or_else(|| wrong("check the endpoint, and whether it takes --host-style"))?;
        ListObjectsV2::parse_response(&format!("{ROOT} xmlns=\"http://s3.amazonaws.com/doc/2006-03-01/\">{content}"))
            .map_err(|error| wrong(&error.to_string()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_cause_has_its_own_advice() {
        use ErrorKind::{Other, PermissionDenied, StorageFull};
        for (status, code, more, is_retried, kind, advice) in [
            (403, "SignatureDoesNotMatch", "", false, PermissionDenied, "AWS_SECRET_ACCESS_KEY"),
            (400, "AuthorizationQueryParametersError", "<Region>eu-west-1</Region>", false, Other, "region eu-west-1"),
            (301, "PermanentRedirect", "<Region>\x1b[2J</Region>", false, Other, "check the region"),
            (403, "AccessDenied", "<Message>Request has expired</Message>", false, PermissionDenied, "clock"),
            (403, "AccessDenied", "", false, PermissionDenied, "permissions"),
            (403, "RetentionPolicyNotMet", "", false, PermissionDenied, "locks this file"),
            (507, "XMinioStorageFull", "", false, StorageFull, "backup prune"),
            (403, "QuotaExceeded", "", false, StorageFull, "backup prune"),
            (503, "SlowDown", "", true, Other, "SlowDown"),
        ] {
            let body = format!("<Error><Code>{code}</Code>{more}</Error>").into();
            let result = StatusCode::from_u16(status)
                .map(|status| S3Response { status, region: None, body })
                .map_err(io::Error::other);
            assert_eq!(is_temporary(&result), is_retried, "{code}");
            let error = result.and_then(S3Response::into_body).unwrap_err();
            assert!(error.kind() == kind && error.to_string().contains(advice), "{error:?}");
        }
    }

    #[tokio::test]
    async fn a_refused_connection_points_to_the_endpoint() {
        // The socket is bound to the port but does not listen.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let url = format!("http://{}", socket.local_addr().unwrap()).parse().unwrap();
        let result = exchange(super::super::client(&url, "").unwrap().get(url), 0).await;
        assert!(is_temporary(&result));
        let error = result.err().unwrap().to_string();
        assert!(error.contains("refused") && error.contains("host and port"), "{error}");
    }
}
