//! The three JSON formats in which records are read.

use super::records::Shape;
use super::scan::{Scan, Sink};
use crate::conn::pages::{Audience, problem_event};
use crate::error::ApiError;
use pilgrimage_api::v1::Gap;
use pilgrimage_core::record::RecordRef;
use pilgrimage_core::types::Partition;
use pilgrimage_render::Decoded;
use pilgrimage_render::json_out::{Layout, put_record};

/// Writes records in one of the three JSON forms.
pub(crate) struct Renderer {
    pub(crate) out: Vec<u8>,
    pub(crate) shape: Shape,
    pub(crate) audience: Audience,
    /// Of the records of a page.
    pub(crate) layout: Layout,
    pub(crate) count: usize,
    pub(crate) every_position: bool,
    /// The gaps of a page, if it was asked to skip them.
    pub(crate) gaps: Option<Vec<Gap>>,
}

impl Renderer {
    pub(crate) fn begin(&mut self, scan: &Scan) {
        match self.shape {
            Shape::Page => self.out.extend_from_slice(b"{\"records\":["),
            // Tells a browser at once that it is connected, and how soon and from where to connect
            // again: `latest` may mean another place by then.
            Shape::Events => {
                self.out.extend_from_slice(b"retry: 1000\n");
                self.show_life(scan);
            }
            _ => {}
        }
    }

    pub(crate) fn end(&mut self, scan: &Scan) {
        if self.shape == Shape::Events {
            // The limit is reached. EventSource reconnects after every end, so it gets the longest
            // delay that timers can hold.
            self.out.extend_from_slice(b"retry: 2147483647\n\n");
        }
        if self.shape == Shape::Page {
            self.out.extend_from_slice(b"],\"next\":\"");
            self.out.extend_from_slice(scan.next().as_bytes());
            self.out.extend_from_slice(b"\",\"high_watermark\":");
            self.out
                .extend_from_slice(scan.high_watermark().to_string().as_bytes());
            if let Some(gaps) = &self.gaps {
                self.out.extend_from_slice(b",\"gaps\":");
                self.out
                    .extend(serde_json::to_vec(gaps).unwrap_or_default());
            }
            self.out.push(b'}');
        }
    }

    /// Whether a poll has something to return.
    pub(crate) fn has_news(&self) -> bool {
        self.count != 0 || self.gaps.as_ref().is_some_and(|gaps| !gaps.is_empty())
    }

    /// Says where a stretch of events ends, if the events themselves do not.
    pub(crate) fn mark_position(&mut self, scan: &Scan) {
        if self.shape == Shape::Events && !self.every_position && self.count != 0 {
            self.show_life(scan);
        }
    }

    /// Says how far a stream of events is that has none to give: whoever comes back with that is not looked
    /// through again what the filters have held back.
    pub(crate) fn show_life(&mut self, scan: &Scan) {
        let event = self.audience.position_event(&scan.next());
        self.out.extend_from_slice(event.as_bytes());
    }

    pub(crate) fn problem(&mut self, error: &ApiError) {
        self.out.extend(problem_event(&error.to_json()));
    }
}

impl Sink for Renderer {
    fn held(&self) -> usize {
        self.out.len()
    }

    fn put_gap(&mut self, gap: Gap, next: &dyn Fn() -> String) {
        if self.shape != Shape::Events {
            self.gaps.get_or_insert_default().push(gap);
            return;
        }
        let id = match self.every_position {
            true => format!("id: {}\n", next()),
            false => String::new(),
        };
        let data = serde_json::to_string(&gap).unwrap_or_default();
        self.out
            .extend_from_slice(format!("event: gap\n{id}data: {data}\n\n").as_bytes());
        self.count += 1;
    }

    fn put(
        &mut self,
        partition: Partition,
        record: &RecordRef<'_>,
        decoded: &Decoded,
        next: &dyn Fn() -> String,
    ) {
        match self.shape {
            Shape::Page => {
                if self.count != 0 {
                    self.out.push(b',');
                }
                put_record(&mut self.out, partition, record, decoded, self.layout);
            }
            Shape::Events => {
                if self.every_position {
                    self.out.extend_from_slice(b"id: ");
                    self.out.extend_from_slice(next().as_bytes());
                    self.out.push(b'\n');
                }
                self.out.extend_from_slice(b"data: ");
                put_record(&mut self.out, partition, record, decoded, Layout::OneLine);
                self.out.extend_from_slice(b"\n\n");
            }
            _ => {
                put_record(
                    &mut self.out,
                    partition,
                    record,
                    decoded,
                    self.layout.in_lines(),
                );
                self.out.push(b'\n');
            }
        }
        self.count += 1;
    }
}
