//! Released names: the `pilgrimage-client` crate. The other lists cover its items under their
//! paths in `pilgrimage`.

/// A name that two globs import is ambiguous, unless both import the same item.
mod both {
    pub(super) use pilgrimage::client::*;
    pub(super) use pilgrimage::*;
    pub(super) use pilgrimage_client::*;
}

/// Checks that the crate exports each name, and that it is the item that `pilgrimage` exports.
macro_rules! exports {
    ($($name:ident)+) => {
        use pilgrimage_client::{$($name as _),+};
        use both::{$($name),+};
    };
}

exports! {
    Acks BackupDownload Batches Client ClientError ClientOptions ClientSecurity Consumer
    ConsumerError Creation Credentials Follow Idempotency InvalidPosition JobEvent JobEvents
    JobOutcome JobWorker Jobs LatestValue ListTopics Messages NO_MESSAGES Next PolledBatches
    ProduceOptions Producer Publish RawRecord Read ReadBatches RegistryClientError RunningJob Start
    TraceOptions Verdict Worker api record types
}
