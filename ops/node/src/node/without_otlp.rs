//! Replaces `abide-otlp` in builds without the feature `otlp`. Its types have no values.

use std::io;
use std::time::Duration;

use abide_engine::config::Tracing;
use abide_host::trace::Tracer;
use abide_model::id::NodeId;

const ADVICE: &str = "this program was built without the feature `otlp`; build it with `--features abide/otlp`";

pub(super) enum Exporter {}

impl Exporter {
    /// Refuses `tracing.endpoint`. The standard variables may be meant for other code, so they cause only a warning.
    pub(super) fn configure(config: &Tracing) -> Result<Option<Self>, String> {
        if !config.endpoint.trim().is_empty() {
            return Err(format!("`tracing.endpoint` is set, but {ADVICE}"));
        }
        let is_set = |name: &&str| abide_api::input::environment(name).is_some();
        if let Some(name) =
            ["OTEL_EXPORTER_OTLP_TRACES_ENDPOINT", "OTEL_EXPORTER_OTLP_ENDPOINT"].into_iter().find(is_set)
        {
            tracing::warn!("the node ignores `{name}`, because {ADVICE}");
        }
        Ok(None)
    }

    pub(super) fn start(self, _: &str, _: NodeId, _: &'static str) -> io::Result<(Tracer, ExportThread)> {
        match self {}
    }
}

pub(super) enum ExportThread {}

impl ExportThread {
    pub(super) fn flush(self, _: Duration) {
        match self {}
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn endpoint_without_the_feature_names_it() {
        assert!(matches!(Exporter::configure(&Tracing::default()), Ok(None)));
        let mut config = Tracing::default();
        config.endpoint = "http://localhost:4318".into();
        assert!(Exporter::configure(&config).is_err_and(|error| error.contains("feature `otlp`")));
    }
}
