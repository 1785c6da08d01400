//! Serves the requests that other nodes send for administration.

use bytes::Bytes;

use crate::autoscaler::Autoscaling;
use crate::autoscaler::readings::ShareReading;
use crate::autoscaler::usage::MeasureUsage;
use crate::compaction::{CompactPartition, DescribeCompaction};
use crate::consumer_health::ReadHealth;
use crate::encryption::DescribeEncryption;
use crate::history::ReadHistory;
use crate::memory::ReadAccount;
use crate::reassign::{End, WasWiped};
use crate::report::{Progress, Report};
use crate::time::ListExpiring;
use crate::{Admin, Compaction, EncryptionKeys};
use pilgrimage_core::tasks::boxed;
use pilgrimage_messaging::peer_server::Served;
use pilgrimage_node::node::rpc::{Ask, plain};

/// Serves a request, if its path belongs to this crate.
#[boxed]
pub async fn serve(
    admin: &Admin,
    autoscaling: &Autoscaling,
    compaction: &Compaction,
    encryption: &EncryptionKeys,
    path: &str,
    bytes: Bytes,
) -> Served {
    Some(match path {
        Report::PATH => plain(bytes, |_: Report| admin.report()).await,
        Progress::PATH => plain(bytes, |ask: Progress| admin.copied(ask.keys)).await,
        ListExpiring::PATH => {
            plain(bytes, |ask| async move { admin.time().expiring_here(ask) }).await
        }
        ReadAccount::PATH => {
            plain(bytes, |ReadAccount(shown)| async move {
                admin.node_memory(&shown).await
            })
            .await
        }
        ReadHistory::PATH => plain(bytes, |_: ReadHistory| async { admin.history.points() }).await,
        ReadHealth::PATH => plain(bytes, |ask| async move { admin.serve_health(&ask) }).await,
        WasWiped::PATH => plain(bytes, |_: WasWiped| async { admin.controller.was_wiped() }).await,
        End::PATH => {
            plain(bytes, |_: End| async {
                admin.node.stop_request().cancel();
                admin.object_storage.await_final_upload().await
            })
            .await
        }
        MeasureUsage::PATH => plain(bytes, |_: MeasureUsage| autoscaling.measure_usage()).await,
        ShareReading::PATH => plain(bytes, |ask| autoscaling.keep_reading(ask)).await,
        CompactPartition::PATH => plain(bytes, |ask| compaction.serve_compact(ask)).await,
        DescribeCompaction::PATH => {
            plain(bytes, |ask| compaction.serve_describe_compaction(ask)).await
        }
        DescribeEncryption::PATH => {
            plain(bytes, |ask| encryption.serve_describe_encryption(ask)).await
        }
        _ => return None,
    })
}
