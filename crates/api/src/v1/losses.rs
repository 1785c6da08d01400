//! What a change gives up, and whether a preview of that still holds.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::ObjectName;
use pilgrimage_core::record::Fingerprint;

/// The most objects that a preview names.
const NAMED: usize = 20;
/// A preview holds although a count has grown by this fraction, or nobody could ever delete a busy topic.
const GROWTH_DIVISOR: u64 = 10;

/// One thing that a change would delete, skip, repeat, reorder or expose.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[non_exhaustive]
pub struct Loss {
    /// What the change does, such as `removes its records`. Its wording may change.
    pub detail: String,
    /// The setting that causes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub field: Option<String>,
    /// The other object that it affects.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub object: Option<ObjectName>,
    /// What is counted, such as `records`, `messages` or `replicas`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unit: Option<String>,
    /// How many it affects now. It is absent despite a `unit` if a leader does not respond.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub count: Option<u64>,
}

impl Loss {
    /// A loss that `detail` describes.
    pub fn new(detail: impl Into<String>) -> Self {
        Self {
            detail: detail.into(),
            ..Self::default()
        }
    }

    /// Names the field whose change causes it.
    #[must_use]
    pub fn by_field(mut self, field: &str) -> Self {
        self.field = Some(field.to_owned());
        self
    }

    /// Names the object that suffers it.
    #[must_use]
    pub fn of_object(mut self, object: ObjectName) -> Self {
        self.object = Some(object);
        self
    }

    /// Says how many of `unit` are lost, if that is known.
    #[must_use]
    pub fn counting(mut self, count: Option<u64>, unit: &str) -> Self {
        (self.count, self.unit) = (count, Some(unit.to_owned()));
        self
    }

    /// Merges the losses of the objects that the caller may not see, and of those beyond the first few.
    pub fn abridged(all: Vec<Self>, sees: impl Fn(&ObjectName) -> bool) -> Vec<Self> {
        let (mut kept, mut named, mut has_hidden) = (Vec::new(), 0, false);
        for loss in all {
            match &loss.object {
                Some(object) if !sees(object) => has_hidden = true,
                Some(_) => {
                    named += 1;
                    kept.extend((named <= NAMED).then_some(loss));
                }
                None => kept.push(loss),
            }
        }
        if NAMED < named {
            let further = Some((named - NAMED) as u64);
            kept.push(Self::new("affects further objects").counting(further, "objects"));
        }
        kept.extend(has_hidden.then(|| Self::new("affects objects that you may not describe")));
        kept
    }

    /// The text that stands for a preview with these losses.
    pub fn preview_of(all: &[Self]) -> String {
        let entries = all.iter().map(|it| match it.count {
            Some(count) => format!("-{}.{count}", it.identity()),
            None => format!("-{}", it.identity()),
        });
        "p".to_owned() + &String::from_iter(entries)
    }

    /// The first of these losses that `preview` has not announced, or with a much lower count.
    pub fn first_beyond<'a>(all: &'a [Self], preview: &str) -> Option<&'a Self> {
        // An unknown count may be any.
        let entries = preview.split('-').map(|it| match it.split_once('.') {
            Some((identity, count)) => (identity, count.parse().unwrap_or(0)),
            None => (it, u64::MAX),
        });
        let announced = BTreeMap::from_iter(entries);
        all.iter().find(|loss| {
            announced.get(loss.identity().as_str()).is_none_or(|count| {
                count.saturating_add(count / GROWTH_DIVISOR) < loss.count.unwrap_or(u64::MAX)
            })
        })
    }

    fn identity(&self) -> String {
        let mut sum = Fingerprint::default();
        sum.add_bytes(self.field.as_deref().unwrap_or_default().as_bytes());
        sum.add_bytes(self.detail.as_bytes());
        format!("{:08x}", u128::from_le_bytes(sum.finish()) as u32)
    }
}

impl fmt::Display for Loss {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.detail)?;
        match (self.count, &self.unit) {
            (_, None) => Ok(()),
            (None, Some(unit)) => write!(f, " (an unknown number of {unit})"),
            (Some(1), Some(unit)) => write!(f, " (1 {})", unit.trim_end_matches('s')),
            (Some(count), Some(unit)) => write!(f, " ({count} {unit})"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::v1::ObjectKind;

    fn records(count: Option<u64>) -> Loss {
        Loss::new("removes its records").counting(count, "records")
    }

    #[test]
    fn a_preview_holds_until_a_count_grows_by_more_than_a_tenth() {
        for (then, now, holds) in [
            (Some(5), Some(5), true),
            (Some(5), Some(0), true),
            (Some(5), Some(6), false),
            (Some(1000), Some(1100), true),
            (Some(1000), Some(1101), false),
            (Some(1000), None, false),
            (None, Some(7), true),
        ] {
            let preview = Loss::preview_of(&[records(then)]);
            let now = [records(now)];
            assert_eq!(Loss::first_beyond(&now, &preview).is_none(), holds);
        }
    }

    #[test]
    fn a_preview_covers_no_loss_that_it_has_not_listed() {
        let all = [records(Some(1)), Loss::new("stops schedule nightly")];
        let preview = Loss::preview_of(&all[..1]);
        assert_eq!(Loss::first_beyond(&all, &preview), Some(&all[1]));
        assert_eq!(Loss::first_beyond(&all, "nonsense"), Some(&all[0]));
        assert_eq!(Loss::first_beyond(&[], &preview), None);
    }

    #[test]
    fn hidden_objects_are_neither_named_nor_counted() {
        let of =
            |name: String| Loss::new(&name).of_object(ObjectName::new(ObjectKind::Queue, name));
        let all = (0..NAMED + 3).map(|it| of(format!("q{it}"))).collect();
        let kept = Loss::abridged(all, |it| it.name != "q0");
        let texts = Vec::from_iter(kept.iter().map(Loss::to_string));
        assert_eq!(texts[0], "q1");
        assert_eq!(
            texts[NAMED..],
            [
                "affects further objects (2 objects)",
                "affects objects that you may not describe"
            ]
        );
    }
}
