//! Logging to stderr, and traces to an OpenTelemetry collector.
//!
//! `RUST_LOG` filters the log, and `MINIPOD_LOG_FORMAT` sets its format. If the variables of the OpenTelemetry
//! specification name a collector, the daemon also sends traces to it, as OTLP over gRPC. An example is
//! `OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:4317`. The traces have the spans that pass the same filter as the log.
//! The daemon uses TLS for an address that begins with `https://` or has no scheme. A wrong value of these variables is
//! only a warning, because a daemon also works without a collector.

use std::error::Error;
use std::io::IsTerminal;
use std::path::PathBuf;
use std::sync::OnceLock;

use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::trace::SdkTracerProvider;
use rustls::RootCertStore;
use tonic::transport::{Certificate, ClientTlsConfig};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry};

/// Settings for traces, from the variables of the OpenTelemetry specification. An empty variable counts as unset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Collector {
    /// Address of the collector: `OTEL_EXPORTER_OTLP_TRACES_ENDPOINT`, or else `OTEL_EXPORTER_OTLP_ENDPOINT`.
    endpoint: String,
    /// File with the certificate authority to trust instead of those of the system:
    /// `OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE`, or else `OTEL_EXPORTER_OTLP_CERTIFICATE`.
    authority: Option<PathBuf>,
    /// Whether the environment names the service: `OTEL_SERVICE_NAME`, or `service.name` in `OTEL_RESOURCE_ATTRIBUTES`.
    names_service: bool,
}

impl Collector {
    /// Reads the settings. `None` if the daemon must not send traces, because there is no endpoint or
    /// `OTEL_SDK_DISABLED` is `true`.
    fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Option<Collector> {
        let non_empty = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
        if non_empty("OTEL_SDK_DISABLED").is_some_and(|value| value.trim().eq_ignore_ascii_case("true")) {
            return None;
        }
        let trace_setting = |name: &str| {
            non_empty(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
                .or_else(|| non_empty(&format!("OTEL_EXPORTER_OTLP_{name}")))
        };
        let attributes = non_empty("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
        let is_name = |pair: &str| pair.split_once('=').is_some_and(|(key, _)| key.trim() == "service.name");
        Some(Collector {
            endpoint: trace_setting("ENDPOINT")?,
            authority: trace_setting("CERTIFICATE").map(PathBuf::from),
            names_service: non_empty("OTEL_SERVICE_NAME").is_some() || attributes.split(',').any(is_name),
        })
    }
}

/// Why logging could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// `RUST_LOG` cannot be read.
    #[error("RUST_LOG {value:?}: {source}; write it like info or warn,minipod_apiserver=debug")]
    Filter {
        /// The value of the variable.
        value: String,
        /// The parser's reason.
        #[source]
        source: tracing_subscriber::filter::ParseError,
    },
    /// `MINIPOD_LOG_FORMAT` has an unknown value.
    #[error("MINIPOD_LOG_FORMAT {0:?}: only text and json are known")]
    Format(String),
    /// The collector's address cannot be used.
    #[error("OTEL_EXPORTER_OTLP_ENDPOINT {endpoint:?}; write it like http://127.0.0.1:4317")]
    Endpoint {
        /// The value of the variable.
        endpoint: String,
        /// The exporter's reason.
        #[source]
        source: ExporterBuildError,
    },
    /// The authority of the collector's certificate cannot be read.
    #[error("OTEL_EXPORTER_OTLP_CERTIFICATE {}; name a PEM file", file.display())]
    Certificate {
        /// The value of the variable.
        file: PathBuf,
        /// The system's reason.
        #[source]
        source: std::io::Error,
    },
    /// The process has a subscriber for logs already.
    #[error("logging was set up twice")]
    Twice,
}

/// Keeps spans until the exporter sends them. A process has one provider, because it has one subscriber.
static TRACES: OnceLock<SdkTracerProvider> = OnceLock::new();

/// Sends the process's log to stderr: level info unless `RUST_LOG` says otherwise, as text or, with
/// `MINIPOD_LOG_FORMAT=json`, as one JSON object a line. Also begins to send traces if the environment names a
/// collector. Call this function within a tokio runtime.
///
/// # Errors
/// When `RUST_LOG` or `MINIPOD_LOG_FORMAT` is not understood, or logging is set up already.
pub fn init() -> Result<(), TelemetryError> {
    let value = std::env::var("RUST_LOG").unwrap_or_default();
    let directives = if value.is_empty() { "info" } else { &value };
    let filter =
        EnvFilter::try_new(directives).map_err(|source| TelemetryError::Filter { value: value.clone(), source })?;
    let lines = log_lines(&std::env::var("MINIPOD_LOG_FORMAT").unwrap_or_default())?;
    let (provider, problem) = match Collector::from_variables(|name| std::env::var(name).ok()).map(exporter) {
        Some(Ok(provider)) => (Some(provider), None),
        Some(Err(problem)) => (None, Some(problem)),
        None => (None, None),
    };
    let spans = provider.map(|provider| {
        let tracer = provider.tracer("minipod");
        // `set` fails only in a second call of `init`, and `try_init` below reports that.
        let _ = TRACES.set(provider);
        tracing_opentelemetry::layer().with_tracer(tracer)
    });
    let layers = lines.and_then(spans);
    tracing_subscriber::registry().with(layers.with_filter(filter)).try_init().map_err(|_| TelemetryError::Twice)?;
    if let Some(problem) = problem {
        let reason = problem.source().map(ToString::to_string).unwrap_or_default();
        tracing::warn!(reason, "traces are not sent: {problem}");
    }
    Ok(())
}

/// Sends the remaining traces. Call this at the very end of the process. It blocks for a moment.
pub fn flush() {
    if let Some(provider) = TRACES.get()
        && let Err(error) = provider.shutdown()
    {
        tracing::debug!(%error, "some traces were not sent");
    }
}

fn log_lines(format: &str) -> Result<Box<dyn Layer<Registry> + Send + Sync>, TelemetryError> {
    let lines = tracing_subscriber::fmt::layer().with_writer(std::io::stderr);
    match format {
        "" | "text" => Ok(lines.with_ansi(std::io::stderr().is_terminal()).boxed()),
        "json" => Ok(lines.json().boxed()),
        _ => Err(TelemetryError::Format(format.to_owned())),
    }
}

fn exporter(collector: Collector) -> Result<SdkTracerProvider, TelemetryError> {
    let Collector { endpoint, authority, names_service } = collector;
    let builder = SpanExporter::builder().with_tonic().with_endpoint(&endpoint);
    let builder =
        if endpoint.starts_with("http://") { builder } else { builder.with_tls_config(tls_config(authority)?) };
    let exporter = builder.build().map_err(|source| TelemetryError::Endpoint { endpoint, source })?;
    // The builder reads the service's name and attributes from the environment.
    let resource = Resource::builder();
    let resource = if names_service { resource } else { resource.with_service_name(program_name()) };
    Ok(SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource.build()).build())
}

/// TLS settings that accept certificates of this authority. Without an authority, they accept those of the authorities
/// that the system trusts.
fn tls_config(authority: Option<PathBuf>) -> Result<ClientTlsConfig, TelemetryError> {
    if let Some(file) = authority {
        let pem = std::fs::read(&file).map_err(|source| TelemetryError::Certificate { file, source })?;
        return Ok(ClientTlsConfig::new().ca_certificate(Certificate::from_pem(pem)));
    }
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Ok(ClientTlsConfig::new().trust_anchors(roots.roots))
}

/// The name of the executable.
fn program_name() -> String {
    let exe = std::env::current_exe().ok();
    exe.and_then(|exe| Some(exe.file_name()?.to_string_lossy().into_owned())).unwrap_or_else(|| "minipod".to_owned())
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
    use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::transport::{Identity, Server, ServerTlsConfig};
    use tonic::{Request, Response, Status};

    use super::*;

    /// A collector that passes the requests that it gets to the test.
    struct TestCollector(mpsc::Sender<ExportTraceServiceRequest>);

    #[tonic::async_trait]
    impl TraceService for TestCollector {
        async fn export(
            &self,
            request: Request<ExportTraceServiceRequest>,
        ) -> Result<Response<ExportTraceServiceResponse>, Status> {
            self.0.send(request.into_inner()).await.map_err(|_| Status::cancelled("the test is over"))?;
            Ok(Response::new(ExportTraceServiceResponse::default()))
        }
    }

    /// Sends one span to a collector and checks that it arrives. `scheme`: the beginning of the collector's address.
    /// `identity`: the certificate and key for TLS, if any.
    async fn assert_span_arrives(scheme: &str, identity: Option<(&str, Identity)>) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let endpoint = format!("{scheme}{}", listener.local_addr().expect("bound"));
        let (sender, mut received) = mpsc::channel(4);
        let mut server = Server::builder();
        let dir = tempfile::tempdir().expect("a temporary directory");
        let authority = identity.map(|(pem, identity)| {
            let tls = ServerTlsConfig::new().identity(identity);
            server = std::mem::take(&mut server).tls_config(tls).expect("a certificate with its key");
            std::fs::write(dir.path().join("ca.pem"), pem).expect("written");
            dir.path().join("ca.pem")
        });
        let server = server.add_service(TraceServiceServer::new(TestCollector(sender)));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));

        let provider = exporter(Collector { endpoint, authority, names_service: false }).expect("the address is good");
        let layer = tracing_opentelemetry::layer().with_tracer(provider.tracer("test"));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            tracing::info_span!("bind", pod = "default/web").in_scope(|| tracing::info!("decided"));
        });
        let flushed = tokio::task::spawn_blocking(move || provider.shutdown()).await.expect("no panic");
        flushed.expect("the collector answers");

        let request = tokio::time::timeout(Duration::from_secs(10), received.recv()).await.expect("in time");
        let spans = request.expect("one request").resource_spans;
        let span = &spans[0].scope_spans[0].spans[0];
        assert_eq!(span.name, "bind");
        assert!(span.attributes.iter().any(|attribute| attribute.key == "pod"), "{:?}", span.attributes);
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn spans_reach_a_collector_with_their_fields() {
        assert_span_arrives("http://", None).await;
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn spans_reach_a_collector_with_tls() {
        let generated = rcgen::generate_simple_self_signed(["127.0.0.1".to_owned()]).expect("a certificate");
        let (pem, key) = (generated.cert.pem(), generated.signing_key.serialize_pem());
        // An address without a scheme means TLS, as in the OpenTelemetry specification.
        for scheme in ["https://", ""] {
            assert_span_arrives(scheme, Some((&pem, Identity::from_pem(&pem, &key)))).await;
        }
    }

    #[test]
    fn the_variables_of_the_specification_are_followed() {
        let of = |text: &str| {
            let variables: Vec<(&str, &str)> = text.split(' ').filter_map(|pair| pair.split_once('=')).collect();
            Collector::from_variables(|name| {
                let short = name.strip_prefix("OTEL_").expect("all begin like this");
                variables.iter().find(|(known, _)| *known == short).map(|(_, value)| (*value).to_owned())
            })
        };
        let to = |endpoint: &str| Some(Collector { endpoint: endpoint.into(), ..Collector::default() });
        let named = Some(Collector { names_service: true, ..to("a").expect("one") });
        for (variables, collector) in [
            ("", None),
            ("EXPORTER_OTLP_ENDPOINT=", None),
            ("EXPORTER_OTLP_ENDPOINT=a", to("a")),
            ("EXPORTER_OTLP_TRACES_ENDPOINT=b", to("b")),
            ("EXPORTER_OTLP_ENDPOINT=a EXPORTER_OTLP_TRACES_ENDPOINT=b", to("b")),
            ("EXPORTER_OTLP_ENDPOINT=a EXPORTER_OTLP_TRACES_ENDPOINT=", to("a")),
            ("EXPORTER_OTLP_ENDPOINT=a SDK_DISABLED=True", None),
            ("EXPORTER_OTLP_ENDPOINT=a SDK_DISABLED=false", to("a")),
            ("EXPORTER_OTLP_ENDPOINT=a SERVICE_NAME=", to("a")),
            ("EXPORTER_OTLP_ENDPOINT=a SERVICE_NAME=x", named.clone()),
            ("EXPORTER_OTLP_ENDPOINT=a RESOURCE_ATTRIBUTES=k=v,service.name=x", named),
            ("EXPORTER_OTLP_ENDPOINT=a RESOURCE_ATTRIBUTES=my.service.name=x", to("a")),
        ] {
            assert_eq!(of(variables), collector, "{variables}");
        }
    }

    #[tokio::test]
    async fn a_wrong_collector_or_format_is_said() {
        let exporter_for = |endpoint: &str, authority: Option<&str>| {
            let (endpoint, authority) = (endpoint.to_owned(), authority.map(PathBuf::from));
            exporter(Collector { endpoint, authority, names_service: false })
        };
        let error = exporter_for("not a url", None).expect_err("refused").to_string();
        assert!(error.contains("not a url") && error.contains("http://127.0.0.1:4317"), "{error}");
        let error = exporter_for("https://127.0.0.1:1", Some("/nowhere.pem")).expect_err("refused").to_string();
        assert!(error.contains("/nowhere.pem") && error.contains("PEM"), "{error}");
        let error = log_lines("xml").map(|_| ()).expect_err("refused").to_string();
        assert!(error.contains("only text and json"), "{error}");
    }
}
