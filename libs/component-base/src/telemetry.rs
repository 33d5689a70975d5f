//! Logging to stderr, and traces to an OpenTelemetry collector.
//!
//! `RUST_LOG` filters the log, and `MINIPOD_LOG_FORMAT` sets its format. If the standard OpenTelemetry environment
//! variables specify a collector, the daemon also sends traces to it, as OTLP over gRPC. An example is
//! `OTEL_EXPORTER_OTLP_ENDPOINT=http://127.0.0.1:4317`. The traces have the spans of [`crate::trace`], whatever
//! `RUST_LOG` says. An invalid value of these variables is only a warning, because a daemon also works without a
//! collector. docs/guides/tracing.md lists the variables.

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use opentelemetry::trace::TracerProvider as _;
use opentelemetry_otlp::{ExporterBuildError, SpanExporter, WithExportConfig, WithTonicConfig};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::error::OTelSdkResult;
use opentelemetry_sdk::trace::{SdkTracer, SdkTracerProvider, SpanData};
use rustls::RootCertStore;
use tonic::transport::{Certificate, ClientTlsConfig, Identity};
use tracing_subscriber::filter::{LevelFilter, Targets};
use tracing_subscriber::layer::SubscriberExt;
use tracing_subscriber::util::SubscriberInitExt;
use tracing_subscriber::{EnvFilter, Layer, Registry};

use crate::log_line::OneLine;

/// The target of the spans that go to the collector. Spans of libraries have other targets, and stay in the process.
pub(crate) const TARGET: &str = "minipod_component_base::trace";
/// The collector's address if `OTEL_TRACES_EXPORTER` selects OTLP and no variable specifies an address.
const DEFAULT_ENDPOINT: &str = "http://localhost:4317";
/// The service name for spans that the node agent sends on behalf of pod supervisors (the per-pod shim processes).
const SUPERVISOR: &str = "minipod-podshim";

/// See [`set_program_name`].
static PROGRAM_NAME: OnceLock<&str> = OnceLock::new();

/// Trace settings from the standard OpenTelemetry environment variables. An empty variable counts as unset.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
struct Collector {
    /// Address of the collector: `OTEL_EXPORTER_OTLP_TRACES_ENDPOINT`, or else `OTEL_EXPORTER_OTLP_ENDPOINT`.
    endpoint: String,
    /// File with the certificate authority to trust instead of those of the system:
    /// `OTEL_EXPORTER_OTLP_TRACES_CERTIFICATE`, or else `OTEL_EXPORTER_OTLP_CERTIFICATE`.
    ca_file: Option<PathBuf>,
    /// Files with the daemon's certificate and key for the collector: `OTEL_EXPORTER_OTLP_CLIENT_CERTIFICATE` and
    /// `OTEL_EXPORTER_OTLP_CLIENT_KEY`, or their variants that begin with `OTEL_EXPORTER_OTLP_TRACES_`.
    client_identity: Option<(PathBuf, PathBuf)>,
    /// The value of `OTEL_EXPORTER_OTLP_TRACES_PROTOCOL`, or else of `OTEL_EXPORTER_OTLP_PROTOCOL`, if it is not
    /// `grpc`.
    other_protocol: Option<String>,
    /// Whether the environment sets the service name: `OTEL_SERVICE_NAME`, or `service.name` in
    /// `OTEL_RESOURCE_ATTRIBUTES`.
    names_service: bool,
}

impl Collector {
    /// Reads the settings. `None` if the daemon must not send traces, because there is no endpoint, `OTEL_SDK_DISABLED`
    /// is `true`, or `OTEL_TRACES_EXPORTER` does not include `otlp`.
    fn from_variables(variable: impl Fn(&str) -> Option<String>) -> Option<Collector> {
        let non_empty = |name: &str| variable(name).filter(|value| !value.trim().is_empty());
        let is = |value: &str, word: &str| value.trim().eq_ignore_ascii_case(word);
        let wants_otlp = non_empty("OTEL_TRACES_EXPORTER").map(|list| list.split(',').any(|name| is(name, "otlp")));
        if wants_otlp == Some(false) || non_empty("OTEL_SDK_DISABLED").is_some_and(|value| is(&value, "true")) {
            return None;
        }

        let trace_setting = |name: &str| {
            non_empty(&format!("OTEL_EXPORTER_OTLP_TRACES_{name}"))
                .or_else(|| non_empty(&format!("OTEL_EXPORTER_OTLP_{name}")))
        };

        let attributes = non_empty("OTEL_RESOURCE_ATTRIBUTES").unwrap_or_default();
        let is_name = |pair: &str| pair.split_once('=').is_some_and(|(key, _)| key.trim() == "service.name");
        let endpoint = trace_setting("ENDPOINT").or_else(|| wants_otlp.map(|_| DEFAULT_ENDPOINT.to_owned()))?;
        let is_plain = !endpoint.contains("://") && trace_setting("INSECURE").is_some_and(|value| is(&value, "true"));
        let file = |name: &str| trace_setting(name).map(PathBuf::from);
        Some(Collector {
            endpoint: if is_plain { format!("http://{endpoint}") } else { endpoint },
            ca_file: file("CERTIFICATE"),
            client_identity: file("CLIENT_CERTIFICATE").zip(file("CLIENT_KEY")),
            other_protocol: trace_setting("PROTOCOL").filter(|protocol| !is(protocol, "grpc")),
            names_service: non_empty("OTEL_SERVICE_NAME").is_some() || attributes.split(',').any(is_name),
        })
    }
}

/// Why logging or tracing could not be set up.
#[derive(Debug, thiserror::Error)]
pub enum TelemetryError {
    /// `RUST_LOG` cannot be parsed.
    #[error("RUST_LOG {value:?}: {source}; write it like info or warn,minipod_apiserver=debug")]
    Filter {
        /// The value of the variable.
        value: String,
        /// The parse error.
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
        /// The exporter's error.
        #[source]
        source: ExporterBuildError,
    },
    /// The environment selects OTLP over HTTP.
    #[error(
        "OTEL_EXPORTER_OTLP_PROTOCOL {0:?}: only grpc is supported; name the collector's port for gRPC, often 4317"
    )]
    Protocol(String),
    /// A certificate or key for the connection to the collector cannot be read.
    #[error("OTEL_EXPORTER_OTLP_{setting} {}; name a PEM file", file.display())]
    Certificate {
        /// The environment variable's suffix, such as `CLIENT_KEY`.
        setting: &'static str,
        /// The value of the variable.
        file: PathBuf,
        /// The OS error.
        #[source]
        source: std::io::Error,
    },
    /// A log subscriber is already installed.
    #[error("logging was set up twice")]
    Twice,
}

/// Creates one service's spans, and buffers them until the exporter sends them.
struct Traces {
    provider: SdkTracerProvider,
    tracer: SdkTracer,
    collector: Collector,
}

impl Traces {
    /// If `service` is given, the spans have this service name instead of the name of this process.
    fn new(collector: Collector, service: Option<&'static str>) -> Result<Traces, TelemetryError> {
        let provider = exporter(collector.clone(), service)?;
        Ok(Traces { tracer: provider.tracer("minipod"), provider, collector })
    }
}

/// The traces of this process. Not set if the process sends none.
static TRACES: OnceLock<Traces> = OnceLock::new();
/// The traces of the pods' supervisors. A provider has only one service name, so these traces need a second provider.
static SUPERVISOR_TRACES: OnceLock<Option<Traces>> = OnceLock::new();

/// The tracer of this process, if it sends traces.
pub(crate) fn tracer() -> Option<&'static SdkTracer> {
    TRACES.get().map(|traces| &traces.tracer)
}

/// The tracer for the pods' supervisors, if this process sends traces. Call this function within a tokio runtime.
pub(crate) fn supervisor_tracer() -> Option<&'static SdkTracer> {
    let collector = &TRACES.get()?.collector;
    let traces = SUPERVISOR_TRACES.get_or_init(|| Traces::new(collector.clone(), Some(SUPERVISOR)).ok());
    traces.as_ref().map(|traces| &traces.tracer)
}

/// Sends the process's log to stderr: level info unless `RUST_LOG` says otherwise, as text or, with
/// `MINIPOD_LOG_FORMAT=json`, as one JSON object per line. Also begins to send traces if the environment specifies a
/// collector. Call this function within a tokio runtime.
///
/// # Errors
/// When `RUST_LOG` or `MINIPOD_LOG_FORMAT` is not understood, or logging is set up already.
pub fn init() -> Result<(), TelemetryError> {
    let value = std::env::var("RUST_LOG").unwrap_or_default();
    let directives = if value.is_empty() { "info" } else { &value };
    let filter =
        EnvFilter::try_new(directives).map_err(|source| TelemetryError::Filter { value: value.clone(), source })?;
    let lines = log_lines(&std::env::var("MINIPOD_LOG_FORMAT").unwrap_or_default(), std::io::stderr)?;
    let mut layers = vec![lines.with_filter(filter).boxed()];
    let collector = Collector::from_variables(|name| std::env::var(name).ok());
    let own_name = collector.as_ref().filter(|collector| !collector.names_service).map(|_| program_name());
    let mut problem = None;

    match collector.map(|collector| Traces::new(collector, None)) {
        Some(Ok(traces)) => {
            layers.push(span_layer(traces.tracer.clone()));
            // `set` fails only in a second call of `init`, and `try_init` below reports that.
            let _ = TRACES.set(traces);
        }
        Some(Err(error)) => problem = Some(error),
        None => {}
    }

    tracing_subscriber::registry().with(layers).try_init().map_err(|_| TelemetryError::Twice)?;
    if let Some(problem) = problem {
        let reason = problem.source().map(ToString::to_string).unwrap_or_default();
        tracing::warn!(reason, "traces are not sent: {problem}");
    } else if let Some(service) = own_name {
        tracing::info!("traces are sent as the service {service}");
    }

    Ok(())
}

/// Sends the remaining traces. Call this just before the process exits. It blocks for a moment.
pub fn flush() {
    for traces in TRACES.get().into_iter().chain(SUPERVISOR_TRACES.get().into_iter().flatten()) {
        if let Err(error) = traces.provider.shutdown() {
            tracing::debug!(%error, "some traces were not sent");
        }
    }
}

/// The layer that passes the spans of [`crate::trace`] to OpenTelemetry.
fn span_layer(tracer: SdkTracer) -> Box<dyn Layer<Registry> + Send + Sync> {
    let layer = tracing_opentelemetry::layer().with_tracer(tracer);
    // One function creates all spans, so their source location would be useless.
    let layer = layer.with_location(false).with_target(false).with_threads(false).with_tracked_inactivity(false);
    layer.with_filter(Targets::new().with_target(TARGET, LevelFilter::INFO)).boxed()
}

fn log_lines<W: std::io::Write + 'static>(
    format: &str,
    output: impl Fn() -> W + Send + Sync + 'static,
) -> Result<Box<dyn Layer<Registry> + Send + Sync>, TelemetryError> {
    let lines = tracing_subscriber::fmt::layer().with_ansi(false).with_writer(move || OneLine(output()));
    match format {
        "" | "text" => Ok(lines.boxed()),
        "json" => Ok(lines.json().boxed()),
        _ => Err(TelemetryError::Format(format.to_owned())),
    }
}

fn exporter(collector: Collector, service: Option<&'static str>) -> Result<SdkTracerProvider, TelemetryError> {
    if let Some(protocol) = collector.other_protocol {
        return Err(TelemetryError::Protocol(protocol));
    }

    let endpoint = collector.endpoint.clone();
    let builder = SpanExporter::builder().with_tonic().with_endpoint(&endpoint);
    let builder =
        if endpoint.starts_with("http://") { builder } else { builder.with_tls_config(tls_config(&collector)?) };
    let exporter = builder.build().map_err(|source| TelemetryError::Endpoint { endpoint, source })?;
    let exporter = LoggingExporter { exporter, is_failing: AtomicBool::new(false) };

    // The builder reads the service's name and attributes from the environment.
    let resource = match service {
        Some(service) => Resource::builder().with_service_name(service),
        None if collector.names_service => Resource::builder(),
        None => Resource::builder().with_service_name(program_name()),
    };
    Ok(SdkTracerProvider::builder().with_batch_exporter(exporter).with_resource(resource.build()).build())
}

/// An exporter that logs when the collector stops accepting spans, and when it recovers.
#[derive(Debug)]
struct LoggingExporter {
    exporter: SpanExporter,
    is_failing: AtomicBool,
}

impl opentelemetry_sdk::trace::SpanExporter for LoggingExporter {
    async fn export(&self, batch: Vec<SpanData>) -> OTelSdkResult {
        let result = self.exporter.export(batch).await;
        match (&result, self.is_failing.swap(result.is_err(), Ordering::Relaxed)) {
            (Err(error), false) => {
                tracing::warn!(%error, "the collector takes no traces; spans are lost until it does")
            }
            (Ok(()), true) => tracing::info!("the collector takes traces again"),
            _ => {}
        }
        result
    }

    fn shutdown_with_timeout(&self, timeout: Duration) -> OTelSdkResult {
        self.exporter.shutdown_with_timeout(timeout)
    }

    fn set_resource(&mut self, resource: &Resource) {
        self.exporter.set_resource(resource);
    }
}

/// TLS settings that trust the CA in `collector.ca_file`, or else the system's CAs. They include the daemon's client
/// certificate, if there is one.
fn tls_config(collector: &Collector) -> Result<ClientTlsConfig, TelemetryError> {
    let read = |setting, file: &Path| {
        std::fs::read(file).map_err(|source| TelemetryError::Certificate { setting, file: file.to_owned(), source })
    };
    let mut config = ClientTlsConfig::new();
    if let Some((certificate, key)) = &collector.client_identity {
        config =
            config.identity(Identity::from_pem(read("CLIENT_CERTIFICATE", certificate)?, read("CLIENT_KEY", key)?));
    }
    if let Some(file) = &collector.ca_file {
        return Ok(config.ca_certificate(Certificate::from_pem(read("CERTIFICATE", file)?)));
    }

    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(rustls_native_certs::load_native_certs().certs);
    Ok(config.trust_anchors(roots.roots))
}

/// Sets which component of the multi-call binary `minipod` is running. Call it before [`init`]. Traces use this as
/// their service name, because all components share one executable name.
pub fn set_program_name(name: &'static str) {
    // A second name is ignored.
    let _ = PROGRAM_NAME.set(name);
}

/// The name from [`set_program_name`], or else that of the executable.
fn program_name() -> String {
    if let Some(name) = PROGRAM_NAME.get() {
        return (*name).to_owned();
    }
    let exe = std::env::current_exe().ok();
    exe.and_then(|exe| Some(exe.file_name()?.to_string_lossy().into_owned())).unwrap_or_else(|| "minipod".to_owned())
}

#[cfg(test)]
mod tests {
    use opentelemetry_proto::tonic::collector::trace::v1::trace_service_server::{TraceService, TraceServiceServer};
    use opentelemetry_proto::tonic::collector::trace::v1::{ExportTraceServiceRequest, ExportTraceServiceResponse};
    use tokio::sync::mpsc;
    use tokio_stream::wrappers::TcpListenerStream;
    use tonic::transport::{Server, ServerTlsConfig};
    use tonic::{Request, Response, Status};

    use super::*;

    /// A collector that forwards its requests to the test.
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

    /// Sends one span to a collector and checks that it arrives. `scheme`: the prefix of the collector's address.
    /// `identity`: the certificate and key for TLS, if any. Both sides use them.
    async fn assert_span_arrives(scheme: &str, identity: Option<(&str, &str)>) {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.expect("a free port");
        let endpoint = format!("{scheme}{}", listener.local_addr().expect("bound"));
        let (sender, mut received) = mpsc::channel(4);
        let mut server = Server::builder();
        let dir = tempfile::tempdir().expect("a temporary directory");
        let mut collector = Collector { endpoint, ..Collector::default() };
        if let Some((pem, key)) = identity {
            let tls = ServerTlsConfig::new().identity(Identity::from_pem(pem, key));
            server = server.tls_config(tls.client_ca_root(Certificate::from_pem(pem))).expect("a certificate");
            let pem_file = dir.path().join("own.pem");
            let key_file = dir.path().join("own.key");
            std::fs::write(&pem_file, pem).and_then(|()| std::fs::write(&key_file, key)).expect("written");
            (collector.ca_file, collector.client_identity) = (Some(pem_file.clone()), Some((pem_file, key_file)));
        }
        let server = server.add_service(TraceServiceServer::new(TestCollector(sender)));
        tokio::spawn(server.serve_with_incoming(TcpListenerStream::new(listener)));

        let provider = exporter(collector, None).expect("the address is good");
        let layer = span_layer(provider.tracer("test"));
        tracing::subscriber::with_default(tracing_subscriber::registry().with(layer), || {
            drop(tracing::info_span!("of a library"));
            drop(tracing::info_span!(target: TARGET, "bind", pod = "default/web"));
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
        let pem = generated.cert.pem();
        let key = generated.signing_key.serialize_pem();
        // An address without a scheme means TLS, as in the OpenTelemetry specification.
        for scheme in ["https://", ""] {
            assert_span_arrives(scheme, Some((&pem, &key))).await;
        }
    }

    #[test]
    fn standard_opentelemetry_environment_variables_are_honoured() {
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
            ("EXPORTER_OTLP_ENDPOINT=a TRACES_EXPORTER=none", None),
            ("EXPORTER_OTLP_ENDPOINT=a TRACES_EXPORTER=console,otlp", to("a")),
            ("TRACES_EXPORTER=otlp", to(DEFAULT_ENDPOINT)),
            ("EXPORTER_OTLP_ENDPOINT=a EXPORTER_OTLP_INSECURE=true", to("http://a")),
            ("EXPORTER_OTLP_ENDPOINT=https://a EXPORTER_OTLP_INSECURE=true", to("https://a")),
            ("EXPORTER_OTLP_ENDPOINT=a EXPORTER_OTLP_PROTOCOL=http/json EXPORTER_OTLP_TRACES_PROTOCOL=grpc", to("a")),
            (
                "EXPORTER_OTLP_ENDPOINT=a EXPORTER_OTLP_PROTOCOL=http/json",
                to("a").map(|plain| Collector { other_protocol: Some("http/json".into()), ..plain }),
            ),
            (
                "EXPORTER_OTLP_ENDPOINT=a EXPORTER_OTLP_CLIENT_CERTIFICATE=c EXPORTER_OTLP_TRACES_CLIENT_KEY=k",
                to("a").map(|plain| Collector { client_identity: Some(("c".into(), "k".into())), ..plain }),
            ),
            ("EXPORTER_OTLP_ENDPOINT=a SERVICE_NAME=", to("a")),
            ("EXPORTER_OTLP_ENDPOINT=a SERVICE_NAME=x", named.clone()),
            ("EXPORTER_OTLP_ENDPOINT=a RESOURCE_ATTRIBUTES=k=v,service.name=x", named),
            ("EXPORTER_OTLP_ENDPOINT=a RESOURCE_ATTRIBUTES=my.service.name=x", to("a")),
        ] {
            assert_eq!(of(variables), collector, "{variables}");
        }
    }

    #[tokio::test]
    async fn an_invalid_collector_or_format_is_reported() {
        let exporter_for = |endpoint: &str, ca_file: Option<&str>| {
            let endpoint = endpoint.to_owned();
            let ca_file = ca_file.map(PathBuf::from);
            exporter(Collector { endpoint, ca_file, ..Collector::default() }, None)
        };
        let error = exporter_for("not a url", None).expect_err("refused").to_string();
        assert!(error.contains("not a url") && error.contains("http://127.0.0.1:4317"), "{error}");

        let error = exporter_for("https://127.0.0.1:1", Some("/nowhere.pem")).expect_err("refused").to_string();
        assert!(error.contains("/nowhere.pem") && error.contains("PEM"), "{error}");
        let over_http = Collector { other_protocol: Some("http/json".into()), ..Collector::default() };
        let error = exporter(over_http, None).expect_err("refused").to_string();
        assert!(error.contains("http/json") && error.contains("only grpc"), "{error}");

        let error = log_lines("xml", std::io::sink).map(|_| ()).expect_err("refused").to_string();
        assert!(error.contains("only text and json"), "{error}");
    }

    #[test]
    fn user_text_cannot_inject_log_lines_or_terminal_controls() {
        let text = "a\nERROR b\r\u{1b}[2J\u{9b}\u{2028}\u{202e}";
        for format in ["text", "json"] {
            let (file, path) = tempfile::NamedTempFile::new().expect("a file").into_parts();
            let lines = log_lines(format, move || file.try_clone().expect("a copy")).expect("a format");
            tracing::subscriber::with_default(tracing_subscriber::registry().with(lines), || {
                tracing::info_span!("pod", name = %text).in_scope(|| tracing::warn!(error = %text, "found {text}"));
            });
            let log = std::fs::read_to_string(&path).expect("the log");
            let line = log.strip_suffix('\n').expect("a line");
            assert!(line.chars().all(|letter| matches!(letter, ' '..='~')), "{line:?}");
            assert!(line.matches(r"a\nERROR b").count() >= 3, "{line}");
        }
    }
}
