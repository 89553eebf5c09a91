//! Exports traces with the OpenTelemetry protocol, as protobuf over HTTP or HTTPS.
//!
//! The exporter has its own thread and shares only a bounded queue with the node, so a slow collector delays no
//! request.

mod client;
mod convert;
mod settings;
mod tls;

use std::io;
use std::sync::{Arc, Mutex, PoisonError, mpsc};
use std::time::{Duration, Instant};

use abide_engine::config::Tracing;
use abide_host::trace::{SpanQueue, Tracer};
use abide_model::id::NodeId;
use opentelemetry::{InstrumentationScope, KeyValue};
use opentelemetry_otlp::{Protocol, SpanExporter, WithExportConfig as _, WithHttpConfig as _};
use opentelemetry_sdk::Resource;
use opentelemetry_sdk::resource::TelemetryResourceDetector;
use opentelemetry_sdk::trace::SpanExporter as _;
use tokio::runtime::Runtime;

use client::{CollectorClient, PartialSuccess};
use settings::ExportSettings;

/// Minimum time between two warnings about failed exports.
const WARNING_INTERVAL: Duration = Duration::from_secs(60);

/// The most characters of a collector's message that a warning quotes.
const MESSAGE_CHARS_MAX: usize = 500;

/// The settings of `tracing` cannot be used. The message names the setting, and omits values that may be secret.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ExportSetupError(String);

/// A configured exporter that has not started.
pub struct Exporter {
    settings: ExportSettings,
    client: CollectorClient,
    otlp: SpanExporter,
}

impl Exporter {
    /// Reads the settings and the `OTEL_*` variables. Returns `None` if they name no collector.
    ///
    /// # Errors
    /// Fails only if `tracing.endpoint` is set. The variables may be meant for other code, so they never stop a node.
    pub fn configure(config: &Tracing) -> Result<Option<Self>, ExportSetupError> {
        let settings = ExportSettings::resolve(config, &|name| std::env::var(name).ok());
        match settings.and_then(|settings| settings.map(Self::new).transpose()) {
            Err(error) if config.endpoint.trim().is_empty() => {
                tracing::warn!(error, "traces are not exported");
                Ok(None)
            }
            result => result.map_err(ExportSetupError),
        }
    }

    fn new(settings: ExportSettings) -> Result<Self, String> {
        let client = CollectorClient::new(&settings)?;
        let otlp = SpanExporter::builder()
            .with_http()
            .with_protocol(Protocol::HttpBinary)
            .with_endpoint(settings.url.to_string())
            .with_timeout(settings.timeout)
            .with_headers(settings.headers.clone())
            .with_http_client(client.clone())
            .build()
            .map_err(|error| error.to_string())?;
        Ok(Self { settings, client, otlp })
    }

    /// Starts the thread, and returns the tracer that feeds it.
    ///
    /// # Errors
    /// Fails if the operating system refuses the thread or its runtime.
    pub fn start(mut self, cluster: &str, node: NodeId, version: &'static str) -> io::Result<(Tracer, ExportThread)> {
        let resource = Resource::builder_empty()
            .with_service_name("abide")
            .with_attributes([
                KeyValue::new("service.instance.id", format!("{cluster}/{node}")),
                KeyValue::new("service.version", version),
                KeyValue::new("abide.cluster", cluster.to_owned()),
                KeyValue::new("abide.node", node.to_string()),
            ])
            .with_detector(Box::new(TelemetryResourceDetector))
            .with_attributes(self.settings.attributes.clone())
            .with_attributes(self.settings.service_name.clone().map(|name| KeyValue::new("service.name", name)));
        self.otlp.set_resource(&resource.build());
        let scope = InstrumentationScope::builder("abide").with_version(version).build();
        let queue =
            Arc::new(SpanQueue::new(self.settings.queue_spans_max).with_batch_spans_max(self.settings.batch_spans_max));
        let tracer = Tracer::new(self.settings.sampler, Arc::clone(&queue));
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (running, ended) = mpsc::channel();
        let thread = ExportThread { queue: Arc::clone(&queue), ended: Mutex::new(ended) };
        std::thread::Builder::new().name("abide-otlp".to_owned()).spawn(move || {
            self.run(&runtime, &queue, &scope);
            drop(running);
        })?;
        Ok((tracer, thread))
    }

    fn run(&self, runtime: &Runtime, queue: &SpanQueue, scope: &InstrumentationScope) {
        // The rest of the URL may hold a key.
        let collector = self.settings.url.authority().map(http::uri::Authority::as_str);
        let mut warned_at: Option<Instant> = None;
        let mut may_warn = || {
            let is_due = warned_at.is_none_or(|at| at.elapsed() >= WARNING_INTERVAL);
            if is_due {
                warned_at = Some(Instant::now());
            }
            is_due
        };
        while let Some(batch) = queue.next_batch(self.settings.interval) {
            if batch.is_empty() {
                continue;
            }
            let spans = batch.len() as u64;
            let batch = batch.into_iter().map(|span| convert::span_data(span, scope)).collect();
            if let Err(error) = runtime.block_on(self.otlp.export(batch)) {
                if may_warn() {
                    let error = self.client.last_error().unwrap_or_else(|| error.to_string());
                    tracing::warn!(
                        collector,
                        spans,
                        error,
                        "cannot export spans; the collector must accept OTLP over HTTP"
                    );
                }
                queue.metrics.export_failed.increment(spans);
                continue;
            }
            let PartialSuccess { rejected_spans, error_message } = self.client.last_rejection();
            let rejected = u64::try_from(rejected_spans).unwrap_or(0).min(spans);
            if rejected > 0 && may_warn() {
                let error: String = error_message.chars().take(MESSAGE_CHARS_MAX).collect();
                tracing::warn!(collector, spans = rejected, error, "the collector rejected spans");
            }
            queue.metrics.exported.increment(spans - rejected);
            queue.metrics.rejected.increment(rejected);
        }
    }
}

/// The running exporter. After a drop, it sends the queued spans and ends.
pub struct ExportThread {
    queue: Arc<SpanQueue>,
    /// Disconnects when the thread ends. The mutex keeps the node `Sync`.
    ended: Mutex<mpsc::Receiver<()>>,
}

impl ExportThread {
    /// Waits up to `timeout` for the export of the queued spans.
    pub fn flush(self, timeout: Duration) {
        self.queue.close();
        let ended = self.ended.lock().unwrap_or_else(PoisonError::into_inner).recv_timeout(timeout);
        if ended == Err(mpsc::RecvTimeoutError::Timeout) {
            tracing::warn!("abandoning spans that the collector did not accept in time");
        }
    }
}

impl Drop for ExportThread {
    fn drop(&mut self) {
        self.queue.close();
    }
}
