//! Sends a request to an alert target's URL, and interprets the response.
//!
//! The URL is a secret, so these types have no `Debug` that shows it, and its parts are redacted from every message.

mod email;
mod response;

use std::time::Duration;

use minipod_apiserver_certificates::http;
use minipod_component_base::log_line;
use minipod_proto::alerts::{AlertFormat, CA_KEY, TOKEN_KEY, URL_KEY};
use percent_encoding::percent_decode_str;
use reqwest::{Response, Url};

use self::email::MailAccount;
use crate::{AlertRequest, clipped};

/// The timeout for connecting, sending the request and receiving the response headers.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// The status code determines the result, so the response body gets little time and only its start is read.
const BODY_TIMEOUT: Duration = Duration::from_secs(1);
const READ_BYTES: usize = 16 << 10;
const SHOWN_BYTES: usize = 300;
/// Shorter parts of a URL are not redacted: they are not secret, and would match within most words.
const LEAST_HIDDEN_BYTES: usize = 3;
/// These are in every URL of their service, and its error messages are unreadable without them.
const PUBLIC_URL_PARTS: [&str; 8] =
    ["api", "chat_id", "from", "message", "message_thread_id", "sendMessage", "thread_id", "webhooks"];

/// The contents of a target's Secret.
pub struct Receiver {
    url: Url,
    token: String,
    /// `None` for an HTTP URL.
    mail: Option<MailAccount>,
    /// Additional CA certificates, as PEM.
    ca_bundle: String,
    timeout: Duration,
}

/// The result of one request.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Delivery {
    /// The HTTP status or SMTP reply code; 0 if there was no response.
    pub status: u16,
    /// The start of the response body, as one line.
    pub answer: String,
    /// `None` if the receiver has accepted the message.
    pub failure: Option<DeliveryFailure>,
}

impl Delivery {
    fn failed(reason: String, advice: &'static str) -> Delivery {
        let failure = DeliveryFailure { reason, advice, retry_after: Duration::ZERO };
        Delivery { failure: Some(failure), ..Delivery::default() }
    }
}

/// Why a receiver has not accepted a message.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct DeliveryFailure {
    /// One sentence, which is the same for each attempt that fails in the same way.
    pub reason: String,
    /// What an administrator can do about it.
    pub advice: &'static str,
    /// The delay that the receiver requests before the next attempt.
    pub retry_after: Duration,
}

impl Receiver {
    /// `value` returns the value for a key of the Secret, or an empty string.
    ///
    /// # Errors
    /// Names the invalid key and what is expected. The message contains no value from the Secret.
    pub fn read(value: impl Fn(&str) -> String) -> Result<Receiver, String> {
        // A value that was read from a file often ends with a line break.
        let [url, token, ca_bundle] =
            [URL_KEY, TOKEN_KEY, CA_KEY].map(|key| value(key).trim_start_matches('\u{feff}').trim().to_owned());
        if url.contains(char::is_whitespace) {
            return Err(format!(
                "want the key {URL_KEY} with one URL without spaces or line breaks; write a space as %20"
            ));
        }

        let has_known_scheme = |url: &Url| matches!(url.scheme(), "http" | "https" | "smtp" | "smtps");
        let url = Url::parse(&url).ok().filter(has_known_scheme).ok_or_else(|| {
            format!("want the key {URL_KEY} with one URL that begins with https://, http://, smtp:// or smtps://")
        })?;

        let mut mail = None;
        if url.scheme().starts_with("smtp") {
            mail = Some(MailAccount::parse(&url, &token)?);
        } else if !token.bytes().all(|byte| byte.is_ascii_graphic()) {
            return Err(format!("want one word of ASCII in the key {TOKEN_KEY}, without the word Bearer"));
        } else if !token.is_empty() && (!url.username().is_empty() || url.password().is_some()) {
            return Err(format!("want either the key {TOKEN_KEY} or a password in the URL"));
        }

        if !ca_bundle.is_empty() && http::roots(&ca_bundle).is_none() {
            return Err(format!("want certificates as PEM in the key {CA_KEY}"));
        }

        Ok(Receiver { url, token, mail, ca_bundle, timeout: REQUEST_TIMEOUT })
    }

    /// Shortens the request timeout, for tests.
    #[must_use]
    pub fn with_timeout(self, timeout: Duration) -> Receiver {
        Receiver { timeout, ..self }
    }

    /// Sends one request on a new connection, and follows no redirect. The client exists only for this request.
    pub async fn send(&self, request: AlertRequest) -> Delivery {
        let mismatch = |advice| Delivery::failed("the URL does not match the target's format".to_owned(), advice);
        match (&self.mail, request.format) {
            (Some(account), AlertFormat::Email) => Box::pin(self.send_mail(account, request)).await,
            (Some(_), _) => mismatch("use the format Email for an SMTP server"),
            (None, AlertFormat::Email) => mismatch(email::URL_ADVICE),
            (None, _) => self.send_http(request).await,
        }
    }

    async fn send_http(&self, request: AlertRequest) -> Delivery {
        let format = request.format;
        let response = match self.exchange(request).await {
            Ok(response) => response,
            Err(failure) => return Delivery { failure: Some(failure), ..Delivery::default() },
        };
        let status = response.status();
        let retry_after_s = http::retry_after_seconds(response.headers());
        let body = start_of_body(response).await;
        let answer = self.shown(&body);

        let retry_after = response::retry_after(format, retry_after_s, &body);
        let failure = response::failure(format, status, &body, &answer);
        let failure = failure.map(|(reason, advice)| DeliveryFailure { reason, advice, retry_after });
        Delivery { status: status.as_u16(), answer, failure }
    }

    async fn exchange(&self, request: AlertRequest) -> Result<Response, DeliveryFailure> {
        let roots = (self.url.scheme() == "https").then(|| http::machine_roots_with(&self.ca_bundle));
        let client = http::client(&self.url, roots.unwrap_or_else(http::no_roots));
        let client = client.map_err(|error| self.unreachable(&error.to_string()))?;

        let mut url = self.url.clone();
        if request.format == AlertFormat::Discord && !url.query_pairs().any(|(name, _)| name == "wait") {
            // Otherwise Discord reports success before it has saved the message.
            url.query_pairs_mut().append_pair("wait", "true");
        }

        let mut builder = match request.body {
            Some(body) => client.post(url).body(body),
            None => client.get(url),
        };
        for (name, value) in request.headers {
            builder = builder.header(name, value);
        }
        if !self.token.is_empty() {
            builder = match request.format {
                AlertFormat::Gotify => builder.header("x-gotify-key", &self.token),
                _ => builder.bearer_auth(&self.token),
            };
        }

        match tokio::time::timeout(self.timeout, builder.send()).await {
            Ok(sent) => sent.map_err(|error| self.unreachable(&http::cause_of(error))),
            Err(_) => Err(DeliveryFailure {
                reason: format!("the receiver gives no response within {} s", self.timeout.as_secs()),
                advice: "check that the receiver runs, and that no firewall stands before the API server's machine",
                retry_after: Duration::ZERO,
            }),
        }
    }

    fn unreachable(&self, cause: &str) -> DeliveryFailure {
        let (cause, advice) = if cause.contains("not valid for name") {
            // The rest of this error message lists the host and its other names.
            ("its certificate is for another host", "use a host name that the receiver's certificate has")
        } else if cause.contains("CaUsedAsEndEntity") {
            // `openssl req -x509` creates such a certificate by default.
            (
                "it uses a CA certificate as its server certificate",
                "create its certificate again, with -addext basicConstraints=CA:FALSE for openssl req",
            )
        } else if cause.contains("certificate") {
            // The rest of the error for an expired certificate contains the current time.
            let short = cause.split(": verification time").next().unwrap_or(cause);
            (short, "give the certificate of a private CA with --ca-file, and check the clock of the API server")
        } else if cause.contains("InvalidContentType") {
            ("its port answers without TLS", "begin the URL with http://, or give the receiver's port for HTTPS")
        } else if cause.contains("invalid HTTP version") {
            ("its port answers without plain HTTP", "begin the URL with https://, or check the port")
        } else if cause.contains("lookup") {
            (cause, "the API server uses the DNS of its machine, which does not know the names of Services")
        } else {
            (cause, "check the URL's scheme, host and port: the request comes from the API server's machine")
        };
        let reason = format!("the API server cannot reach the receiver: {}", self.shown(cause));
        DeliveryFailure { reason, advice, retry_after: Duration::ZERO }
    }

    /// Untrusted text as one short line, with the URL's parts and the token redacted. Receivers quote them in
    /// responses.
    fn shown(&self, text: &str) -> String {
        let url = &self.url;
        let whole =
            [url.host_str().unwrap_or_default(), url.username(), url.password().unwrap_or_default(), &self.token];
        // A Telegram path has the segment `botID:SECRET`.
        let fragments = url.path().split(['/', ':']).chain(url.query().unwrap_or_default().split(['&', '=']));
        let both_forms = |part: &str| [part.to_owned(), percent_decode_str(part).decode_utf8_lossy().into_owned()];
        let mut parts: Vec<String> = whole.into_iter().chain(fragments).flat_map(both_forms).collect();
        parts.retain(|part| part.len() >= LEAST_HIDDEN_BYTES && !PUBLIC_URL_PARTS.contains(&part.as_str()));

        // Redact longer parts first: a short part may occur within a longer one, whose remainder would then stay
        // visible.
        parts.sort_by_key(|part| std::cmp::Reverse(part.len()));
        let hidden = parts.iter().fold(text.to_owned(), |text, part| text.replace(part, "…"));
        clipped(&log_line::escape(&hidden.split_whitespace().collect::<Vec<_>>().join(" ")), SHOWN_BYTES)
    }
}

async fn start_of_body(mut response: Response) -> String {
    let mut body = Vec::new();
    let read = async {
        while body.len() < READ_BYTES
            && let Ok(Some(chunk)) = response.chunk().await
        {
            body.extend_from_slice(&chunk);
        }
    };

    // A body that never finishes is not a failure, because the receiver has the message.
    let _ = tokio::time::timeout(BODY_TIMEOUT, read).await;
    String::from_utf8_lossy(&body[..body.len().min(READ_BYTES)]).into_owned()
}
