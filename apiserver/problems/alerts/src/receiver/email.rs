//! Sends an alert by e-mail. The connection always has TLS, so a password is never sent in clear text.

use lettre::{
    AsyncSmtpTransport, AsyncTransport, Message, Tokio1Executor,
    message::{
        Mailbox,
        header::{ContentType, HeaderName, HeaderValue},
    },
    transport::smtp::{
        Error as SmtpError,
        authentication::Credentials,
        client::{Certificate, Tls, TlsParameters},
        extension::ClientId,
    },
};
use percent_encoding::percent_decode_str;
use reqwest::Url;

use super::{Delivery, Receiver};
use crate::AlertRequest;

/// The submission ports of RFC 8314.
const IMPLICIT_TLS_PORT: u16 = 465;
const STARTTLS_PORT: u16 = 587;
/// SMTP gets this multiple of the HTTP timeout. It needs a dozen round trips, and some servers delay their greeting.
const TIMEOUT_FACTOR: u32 = 2;
pub(super) const URL_ADVICE: &str = "want smtp://USER@HOST?from=ADDRESS&to=ADDRESS, or smtps:// for port 465";

/// The settings in an `smtp://` or `smtps://` URL.
pub(super) struct MailAccount {
    host: String,
    port: u16,
    has_implicit_tls: bool,
    credentials: Option<Credentials>,
    from: Mailbox,
    to: Vec<Mailbox>,
}

fn decoded(text: &str) -> String {
    percent_decode_str(text).decode_utf8_lossy().into_owned()
}

fn mailbox(parameter: &str, text: &str) -> Result<Mailbox, String> {
    let address = text.trim().parse().map_err(|_| format!("want an e-mail address after {parameter}= in the URL"))?;
    Ok(Mailbox::new(None, address))
}

impl MailAccount {
    /// `token` is the password, unless the URL has one. An error contains no part of either.
    pub fn parse(url: &Url, token: &str) -> Result<MailAccount, String> {
        let host = url.host_str().unwrap_or_default().trim_matches(['[', ']']).to_owned();
        if host.is_empty() || url.path().len() > 1 || url.fragment().is_some() {
            return Err(URL_ADVICE.to_owned());
        }

        let mut from = url.username();
        let mut to = Vec::new();
        // `Url::query_pairs` would turn the `+` of an address into a space.
        for pair in url.query().unwrap_or_default().split('&') {
            match pair.split_once('=') {
                Some(("from", address)) => from = address,
                Some(("to", addresses)) => to.extend(decoded(addresses).split(',').map(str::to_owned)),
                _ => return Err(URL_ADVICE.to_owned()),
            }
        }
        if to.is_empty() {
            return Err(URL_ADVICE.to_owned());
        }

        let password = match url.password() {
            Some(_) if !token.is_empty() => return Err("want either the key token or a password in the URL".to_owned()),
            Some(password) => decoded(password),
            None => token.to_owned(),
        };
        if url.username().is_empty() != password.is_empty() {
            return Err("want both a user in the URL and a password (--password-file), or neither".to_owned());
        }

        let has_implicit_tls = url.scheme() == "smtps";
        Ok(MailAccount {
            host,
            port: url.port().unwrap_or(if has_implicit_tls { IMPLICIT_TLS_PORT } else { STARTTLS_PORT }),
            has_implicit_tls,
            credentials: (!password.is_empty()).then(|| Credentials::new(decoded(url.username()), password)),
            from: mailbox("from", &decoded(from))?,
            to: to.iter().map(|address| mailbox("to", address)).collect::<Result<_, _>>()?,
        })
    }

    fn message(&self, request: AlertRequest) -> Result<Message, lettre::error::Error> {
        // Spam filters distrust the default ID, which ends in `@localhost`.
        let id = format!("<{:032x}@{}>", fastrand::u128(..), self.from.email.domain());
        let mut builder =
            Message::builder().from(self.from.clone()).message_id(Some(id)).header(ContentType::TEXT_PLAIN);
        for recipient in &self.to {
            builder = builder.to(recipient.clone());
        }
        for (name, value) in request.headers {
            builder = builder.raw_header(HeaderValue::new(HeaderName::new_from_ascii_str(name), value));
        }

        builder.body(request.body.unwrap_or_default())
    }

    fn transport(&self, ca_bundle: &str) -> Result<AsyncSmtpTransport<Tokio1Executor>, SmtpError> {
        let mut tls = TlsParameters::builder(self.host.clone());
        if !ca_bundle.is_empty() {
            tls = tls.add_root_certificate(Certificate::from_pem(ca_bundle.as_bytes())?);
        }
        let tls = tls.build_rustls()?;

        // Only this constructor leaves the TLS settings to the caller.
        let mut builder = AsyncSmtpTransport::<Tokio1Executor>::builder_dangerous(self.host.as_str())
            .port(self.port)
            .hello_name(ClientId::Domain(self.from.email.domain().to_owned()))
            .tls(if self.has_implicit_tls { Tls::Wrapper(tls) } else { Tls::Required(tls) });
        if let Some(credentials) = &self.credentials {
            builder = builder.credentials(credentials.clone());
        }

        Ok(builder.build())
    }
}

impl Receiver {
    pub(super) async fn send_mail(&self, account: &MailAccount, request: AlertRequest) -> Delivery {
        let Ok(message) = account.message(request) else {
            return Delivery::failed("the e-mail addresses are unusable".to_owned(), URL_ADVICE);
        };

        let timeout = self.timeout * TIMEOUT_FACTOR;
        let exchange = async { account.transport(&self.ca_bundle)?.send(message).await };
        match tokio::time::timeout(timeout, exchange).await {
            Ok(Ok(response)) => Delivery {
                status: response.code().into(),
                answer: self.shown(response.first_line().unwrap_or_default()),
                failure: None,
            },
            Ok(Err(error)) => self.mail_failure(&error),
            Err(_) => Delivery::failed(
                format!("the mail server does not respond within {} s", timeout.as_secs()),
                "use smtps:// for port 465, and check that your hosting provider does not block the port",
            ),
        }
    }

    fn mail_failure(&self, error: &SmtpError) -> Delivery {
        let cause = std::error::Error::source(error).map_or_else(|| error.to_string(), ToString::to_string);
        if let Some(status) = error.status().map(u16::from) {
            // The server's text often has a session ID, so it is not part of the stored reason.
            let failed =
                Delivery::failed(format!("the mail server responds with {status}"), advice_for(status, &cause));
            Delivery { status, answer: self.shown(&cause), ..failed }
        } else if error.is_client() {
            Delivery::failed(
                format!("the mail server lacks a required feature: {}", self.shown(&cause)),
                "use a port with TLS and password authentication (PLAIN or LOGIN), usually 587 or 465",
            )
        } else if cause.contains("InvalidContentType") {
            Delivery::failed("the mail server's port does not start with TLS".to_owned(), "use smtp:// for STARTTLS")
        } else {
            Delivery { failure: Some(self.unreachable(&cause)), ..Delivery::default() }
        }
    }
}

/// The reply codes are from RFC 5321 and RFC 4954. `text` starts with the enhanced status code (RFC 3463), if the server
/// sends one.
fn advice_for(status: u16, text: &str) -> &'static str {
    let enhanced = text.split_whitespace().next().unwrap_or_default();
    match status {
        // Outlook.com and Microsoft 365.
        _ if matches!((status, enhanced), (550, "5.7.30") | (535, "5.7.139")) => {
            "this account accepts only OAuth, which minipod lacks: use another SMTP service"
        }
        530 | 534 | 535 => "check the user and the password; many providers require an app password",
        ..500 => "the mail server reports a temporary failure: try again later",
        _ => "check the from= and to= addresses, and that the user may send from that address",
    }
}

#[cfg(test)]
mod tests {
    use super::advice_for;

    #[test]
    fn a_server_that_accepts_no_password_gets_advice_of_its_own() {
        for (status, text, advice) in [
            (550, "5.7.30 Basic authentication is not supported", "another SMTP service"),
            (535, "5.7.139 Authentication unsuccessful", "another SMTP service"),
            (535, "5.7.8 Wrong password", "app password"),
            (550, "5.7.300 Other", "from= and to="),
        ] {
            assert!(advice_for(status, text).contains(advice), "{status} {text}");
        }
    }
}
