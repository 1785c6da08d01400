//! Released types that have no public path, but that users reach through a method or a variant.

use pilgrimage::broker::GroupError;
use pilgrimage::group::Change;
use pilgrimage::record::{Batch, Records};

use crate::bounds::{Auto, Debug, Error, Serde};

fn unpacked(batch: &Batch) -> impl Auto + Debug {
    let unpacked = batch.unpack().unwrap();
    let _: Records = unpacked.records();
    unpacked
}

fn denial(error: GroupError) -> Option<impl Auto + Error + Clone + Serde> {
    match error {
        GroupError::Denied(denial) => Some(denial),
        _ => None,
    }
}

fn member_and_plan(change: Change) {
    fn implements(_: impl Auto + Debug + Clone + PartialEq + Serde) {}

    if let Change::SharedOut { member, topics, .. } = change {
        implements((member, topics));
    }
}
