//! `minictl alerts add`: tests a receiver's URL, and then writes an alert target (`AlarmTarget`) with its Secret.

use std::collections::BTreeMap;
use std::io::Read as _;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};
use minipod_client::Query;
use minipod_proto::alerts::{AlarmTarget, AlarmTargetSpec, AlertFormat, CA_KEY, MinSeverity, TOKEN_KEY, URL_KEY};
use minipod_proto::data_kinds::{SECRETS_NAMESPACE, new_object};
use minipod_proto::v1::{AlertTestRequest, Node, Object, Secret};
use minipod_proto::{Kind, Resource, names};

use super::{HOW_TO_ADD, has_unmanaged_keys, is_own_key, scope, secret_name, targets, test};
use crate::args;
use crate::connection::Connection;
use crate::console::{print, print_note};
use crate::error::CliError;
use crate::volumes::operations::{find_system_secret, named};

/// Size limit for a URL, token or certificate file.
const MAX_FILE_BYTES: u64 = 512 << 10;
/// The maximum cluster name length that the API server accepts.
const CLUSTER_NAME_CHARS: usize = 63;

#[derive(Debug, Args)]
pub struct AddTargetArgs {
    /// Name of the alert target, such as phone.
    name: String,
    /// Receiver URL, or - to read it from stdin. Treat it like a password.
    #[arg(required_unless_present = "url_file")]
    url: Option<String>,
    /// Read the URL from a file.
    #[arg(long, value_name = "FILE", conflicts_with = "url")]
    url_file: Option<PathBuf>,
    /// Payload format. Detected automatically for SMTP, Discord, Slack, Telegram, ntfy.sh, healthchecks.io and Uptime
    /// Kuma URLs.
    #[arg(long, value_enum)]
    format: Option<FormatName>,
    /// File with the bearer token, the Gotify application token or the SMTP password.
    #[arg(long, visible_alias = "password-file", value_name = "FILE")]
    token_file: Option<PathBuf>,
    /// File with the certificate of the receiver's private CA.
    #[arg(long, value_name = "FILE")]
    ca_file: Option<PathBuf>,
    /// Alert only on problems in these namespaces, comma-separated [default: all problems].
    #[arg(long, value_name = "NAMES", value_delimiter = ',')]
    namespaces: Vec<String>,
    /// Minimum severity to alert on; critical suppresses warnings.
    #[arg(long, value_name = "SEVERITY", value_parser = ["warning", "critical"], default_value = "warning")]
    min_severity: String,
    /// Include the last log lines of a crashing container. Logs may contain passwords and personal data.
    #[arg(long)]
    with_logs: bool,
    /// Cluster name to show in alerts [default: the name that another target uses, or the oldest node's name].
    #[arg(long, value_name = "NAME")]
    cluster_name: Option<String>,
    /// How long to wait to group problems into one alert, from 1s to 1m. Other delays scale with it [default: 10s].
    #[arg(long, value_name = "TIME", value_parser = whole_seconds)]
    group_wait: Option<u32>,
    /// Interval between heartbeat pings [default: 1m].
    #[arg(long, value_name = "TIME", value_parser = whole_seconds)]
    every: Option<u32>,
    /// Skip the test alert, for example if the receiver is not running yet.
    #[arg(long)]
    no_test: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum FormatName {
    /// Alertmanager webhook JSON.
    #[value(alias = "webhook")]
    Alertmanager,
    /// Slack incoming webhook.
    Slack,
    /// ntfy topic.
    Ntfy,
    /// E-mail over SMTP with TLS: `smtp://USER@HOST?to=ADDRESS`.
    Email,
    /// Telegram bot: `https://api.telegram.org/botTOKEN/sendMessage?chat_id=ID`.
    Telegram,
    /// Discord webhook.
    Discord,
    /// Gotify server: `https://HOST/message`.
    Gotify,
    /// Periodic pings while the cluster is working, instead of alerts (a dead man's switch).
    Heartbeat,
}

impl From<FormatName> for AlertFormat {
    fn from(name: FormatName) -> AlertFormat {
        match name {
            FormatName::Alertmanager => AlertFormat::Alertmanager,
            FormatName::Slack => AlertFormat::Slack,
            FormatName::Ntfy => AlertFormat::Ntfy,
            FormatName::Email => AlertFormat::Email,
            FormatName::Telegram => AlertFormat::Telegram,
            FormatName::Discord => AlertFormat::Discord,
            FormatName::Gotify => AlertFormat::Gotify,
            FormatName::Heartbeat => AlertFormat::Heartbeat,
        }
    }
}

fn whole_seconds(text: &str) -> Result<u32, String> {
    let time = args::duration(text)?;
    let seconds = u32::try_from(time.as_secs()).ok().filter(|seconds| *seconds > 0 && time.subsec_nanos() == 0);
    seconds.ok_or_else(|| "want whole seconds, such as 30s or 1m".to_owned())
}

/// Validates the name. If the user has swapped name and URL, the error does not echo the secret URL.
pub(super) fn check_name(name: &str) -> Result<(), CliError> {
    if name.contains("://") {
        return Err(CliError::usage("the name of the target is a URL", format!("the name comes first: {HOW_TO_ADD}")));
    }
    let invalid = |why| CliError::usage(format!("the name {name:?} is invalid: {why}"), "name it phone, or team-chat");
    names::dns_subdomain(name).map_err(invalid)
}

/// The text of a file, or of standard input for `-`, with surrounding whitespace trimmed.
fn read_text(path: &Path) -> Result<String, CliError> {
    let source: Box<dyn std::io::Read> = match path == Path::new("-") {
        true => Box::new(std::io::stdin()),
        false => Box::new(std::fs::File::open(path).map_err(CliError::file("read", path))?),
    };

    let mut text = String::new();
    let bytes = source.take(MAX_FILE_BYTES).read_to_string(&mut text).map_err(CliError::file("read", path))?;
    let text = text.trim_start_matches('\u{feff}').trim();
    if text.is_empty() || bytes as u64 == MAX_FILE_BYTES {
        return Err(CliError::usage(
            format!("{} is empty or too large", path.display()),
            "want at most 512 KiB of text",
        ));
    }

    Ok(text.to_owned())
}

/// The requested format, or the one that the URL unambiguously implies. The error does not include the URL.
fn format_of(url: &str, wanted: Option<FormatName>) -> Result<AlertFormat, CliError> {
    // The API server validates the rest of such a URL.
    let is_mail = url.starts_with("smtp://") || url.starts_with("smtps://");
    match (is_mail, wanted) {
        (true, None | Some(FormatName::Email)) => return Ok(AlertFormat::Email),
        (true, _) | (_, Some(FormatName::Email)) => {
            let hint = "e-mail needs a URL such as smtp://USER@HOST?to=ADDRESS, and the other formats an HTTP URL";
            return Err(CliError::usage("the URL does not match the format", hint));
        }
        _ => {}
    }

    let parsed = url.parse::<http::Uri>().ok().filter(|uri| matches!(uri.scheme_str(), Some("http" | "https")));
    let hint = "want one URL that begins with https:// or http://, such as https://ntfy.sh/TOPIC, or with smtp://";
    let uri = parsed.ok_or_else(|| CliError::usage("the URL is invalid", hint))?;
    let Some(format) = wanted.map(AlertFormat::from).or_else(|| implied_format(&uri)) else {
        let hint = "add --format alertmanager, discord, gotify, ntfy, slack, telegram or heartbeat";
        return Err(CliError::usage("the URL does not show which format its receiver takes", hint));
    };

    let has_chat = uri.query().unwrap_or_default().split('&').any(|pair| pair.starts_with("chat_id="));
    // Telegram's other methods would report success without sending anything.
    if format == AlertFormat::Telegram && !(has_chat && uri.path().ends_with("/sendMessage")) {
        let hint = "want https://api.telegram.org/botTOKEN/sendMessage?chat_id=ID";
        return Err(CliError::usage("the Telegram URL is incomplete", hint));
    }

    Ok(format)
}

fn implied_format(uri: &http::Uri) -> Option<AlertFormat> {
    let path = uri.path();
    Some(match uri.host()?.to_ascii_lowercase().as_str() {
        "ntfy.sh" => AlertFormat::Ntfy,
        "hc-ping.com" => AlertFormat::Heartbeat,
        "api.telegram.org" => AlertFormat::Telegram,
        // Slack's other URLs start workflows, which expect a different payload.
        "hooks.slack.com" if path.starts_with("/services/") => AlertFormat::Slack,
        "discord.com" | "discordapp.com" if path.ends_with("/slack") => AlertFormat::Slack,
        "discord.com" | "discordapp.com" if path.contains("/webhooks/") => AlertFormat::Discord,
        _ if path.contains("/api/push/") => AlertFormat::Heartbeat,
        _ => return None,
    })
}

impl AddTargetArgs {
    /// The Secret's data.
    fn secret(&self) -> Result<BTreeMap<String, String>, CliError> {
        let url = match self.url.as_deref() {
            Some(url) if url != "-" => url.to_owned(),
            _ => read_text(self.url_file.as_deref().unwrap_or(Path::new("-")))?,
        };
        let mut data = BTreeMap::from([(URL_KEY.to_owned(), url)]);
        for (key, file) in [(TOKEN_KEY, &self.token_file), (CA_KEY, &self.ca_file)] {
            data.extend(file.as_deref().map(read_text).transpose()?.map(|text| (key.to_owned(), text)));
        }
        Ok(data)
    }

    /// The spec, without the cluster name.
    fn spec(&self, url: &str) -> Result<AlarmTargetSpec, CliError> {
        let format = format_of(url, self.format.or(self.every.map(|_| FormatName::Heartbeat)))?;
        let min_severity = if self.min_severity == "critical" { MinSeverity::Critical } else { MinSeverity::Warning };
        let has_message_options = !self.namespaces.is_empty()
            || min_severity == MinSeverity::Critical
            || self.with_logs
            || self.group_wait.is_some();

        if format == AlertFormat::Heartbeat && has_message_options {
            let hint = "leave out --namespaces, --min-severity, --with-logs and --group-wait";
            return Err(CliError::usage("a heartbeat gets no messages about problems", hint));
        } else if format != AlertFormat::Heartbeat && self.every.is_some() {
            return Err(CliError::usage("only a heartbeat takes --every", "leave it out, or use --format heartbeat"));
        }

        Ok(AlarmTargetSpec {
            format,
            secret_name: secret_name(&self.name),
            cluster_name: String::new(),
            namespaces: self.namespaces.clone(),
            min_severity,
            with_logs: self.with_logs,
            group_seconds: self.group_wait,
            heartbeat_seconds: self.every,
        })
    }
}

/// Clusters have no name, so the fallback is the oldest node's name, which the administrator will recognize.
async fn default_cluster_name(connection: &Connection, known: Option<&AlarmTarget>) -> Result<String, CliError> {
    if let Some(target) = known {
        return Ok(target.spec.cluster_name.clone());
    }
    let nodes = connection.client.list::<Node>(&Query::all()).await?.items;
    let oldest = nodes.iter().min_by_key(|node| node.meta().creation_timestamp.map(|time| time.seconds));
    Ok(oldest.map_or("minipod", |node| node.name()).chars().take(CLUSTER_NAME_CHARS).collect())
}

async fn write(connection: &Connection, object: Object, exists: bool, is_dry_run: bool) -> Result<(), CliError> {
    match exists {
        true => connection.client.update_object(object, is_dry_run).await?,
        false => connection.client.create_object(object, is_dry_run).await?,
    };
    Ok(())
}

/// Adds or replaces the target. Changes nothing unless it is valid and the receiver has accepted the test alert.
pub(super) async fn run(connection: &Connection, options: &AddTargetArgs) -> Result<(), CliError> {
    let name = &options.name;
    check_name(name)?;
    if connection.has_namespace_flag {
        return Err(CliError::usage("a target belongs to no namespace", "to limit its problems, use --namespaces"));
    }
    let secret = options.secret()?;
    let url = secret.get(URL_KEY).map_or("", String::as_str);
    let mut spec = options.spec(url)?;
    let all = targets(connection).await?;
    let before = all.iter().find(|target| target.metadata.name == *name);
    let stored = find_system_secret(connection, &spec.secret_name).await?;
    if let Some(stored) = &stored {
        check_secret_is_own(stored, before, &all)?;
    }

    spec.cluster_name = match &options.cluster_name {
        Some(wanted) => wanted.clone(),
        None => default_cluster_name(connection, before.or(all.first())).await?,
    };
    let mut meta = before.map_or_else(|| named("", name), |target| target.metadata.clone());
    // The API server may write the status at any moment.
    meta.resource_version.clear();
    meta.annotations.extend(before.and_then(super::backoff_reset_annotation));
    let object = new_object(Kind::AlarmTarget, &meta, &spec);
    write(connection, object.clone(), before.is_some(), true).await?;
    let request = AlertTestRequest { name: name.clone(), target: Some(object.clone()), secret: secret.clone() };
    let response = if options.no_test { None } else { Some(test(connection, &request).await?) };

    let secret_meta = named(SECRETS_NAMESPACE, &spec.secret_name);
    let has_same_url =
        stored.as_ref().and_then(|stored| stored.data.get(URL_KEY)).is_some_and(|old| *old == url.as_bytes());
    if before.is_some_and(|old| !has_same_url || old.spec.format != spec.format) {
        // A new receiver has not been notified of anything, so reset the status. The target is not deleted, so that a
        // failure below cannot silence alerts.
        connection.client.patch_status(Kind::AlarmTarget, "", name, r#"{"status":null}"#).await?;
    }
    let has_secret = stored.is_some();
    let mut new = stored.unwrap_or_else(|| Secret { metadata: Some(secret_meta), ..Secret::default() });
    new.data.retain(|key, _| !is_own_key(key));
    new.data.extend(secret.into_iter().map(|(key, value)| (key, value.into())));
    write(connection, new.into(), has_secret, false).await?;
    write(connection, object, before.is_some(), false).await?;

    let verb = if before.is_some() { "configured" } else { "created" };
    let is_heartbeat = spec.format == AlertFormat::Heartbeat;
    let gets = scope(&AlarmTarget { spec, ..AlarmTarget::default() });
    let tested = response.map_or("is not tested", |_| "has taken the test");
    print(&format!("alarmtarget/{name} {verb}: it {tested}, and gets {gets}\n"))?;
    if !is_heartbeat && all.is_empty() {
        print_note!(
            "a dead cluster sends nothing; add a heartbeat too: minictl alerts add alive URL --format heartbeat"
        );
    }
    Ok(())
}

/// Refuses to overwrite a Secret that merely has the right name. It must be the Secret of the target that is being
/// replaced, or a leftover of an earlier `add`.
fn check_secret_is_own(secret: &Secret, replaced: Option<&AlarmTarget>, all: &[AlarmTarget]) -> Result<(), CliError> {
    let name = secret.name();
    let is_in_use = all.iter().any(|target| target.spec.secret_name == name);
    let is_leftover = !is_in_use && secret.data.contains_key(URL_KEY) && !has_unmanaged_keys(secret);
    if is_leftover || replaced.is_some_and(|target| target.spec.secret_name == name) {
        return Ok(());
    }

    Err(CliError::failed(
        format!("the Secret {SECRETS_NAMESPACE}/{name} exists and does not belong to this target; nothing was changed"),
        "choose another name for the target",
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_format_is_guessed_only_where_it_is_certain() {
        for (url, wanted) in [
            ("https://hooks.slack.com/services/T/B/x", Some(AlertFormat::Slack)),
            ("https://hooks.slack.com/triggers/T/1/x", None),
            ("https://me:pw@NTFY.sh:443/topic", Some(AlertFormat::Ntfy)),
            ("https://ntfy.sh.example.org/topic", None),
            ("https://ntfy.sh@example.org/topic", None),
            ("https://hc-ping.com/1234", Some(AlertFormat::Heartbeat)),
            ("http://[2001:db8::1]:3001/api/push/x?status=up&ping=", Some(AlertFormat::Heartbeat)),
            ("smtps://me@example.org@mail.example.org?to=me@example.org", Some(AlertFormat::Email)),
            ("https://api.telegram.org/bot1:x/sendMessage?chat_id=-1", Some(AlertFormat::Telegram)),
            ("https://api.telegram.org/bot1:x/getUpdates?chat_id=-1", None),
            ("https://api.telegram.org/bot1:x/sendMessage", None),
            ("https://discord.com/api/webhooks/1/x", Some(AlertFormat::Discord)),
            ("https://discord.com/api/webhooks/1/x/slack", Some(AlertFormat::Slack)),
            ("https://discord.com/channels/1/2", None),
            ("ntfy.sh/topic", None),
            ("ntfy://ntfy.sh/topic", None),
            ("https://ntfy.sh/a b", None),
        ] {
            assert_eq!(format_of(url, None).ok(), wanted, "{url}");
        }
    }
}
