//! Error responses to the calls that are not announced. Some clients, such as sarama, send them all the same.

use bytes::Bytes;

use self::Part::*;
use crate::field::Field;
use crate::reader::Reader;
use crate::writer::Writer;
use crate::{DecodeError, ErrorCode, Frame};

/// Most array elements of a request that is read.
const ELEMENTS: usize = 1024;
const THROTTLE: Part = Zeros(4);
const MESSAGE: Part = Text("this call is not offered: use the `pilgrimage` command");
const NO_SCRAM: Part = Text(
    "users have no SCRAM passwords here: create an API key, and log in with its id and the key",
);
/// The outcome for a user's password.
const USER: Part = Entry(&[Name, Code, NO_SCRAM]);
/// A request's topic with its partitions becomes an entry with an error for each of them.
const TOPIC: Part = Entry(&[Name, Array(&[Each(&[Entry(&[Same(4), Code])])]), SkipTags]);

/// A step in writing an error response. Where errors belong to entries, it reads them from the request.
#[derive(Clone, Copy)]
enum Part {
    Code,
    Text(&'static str),
    /// An empty array or byte string. In a flexible version, also an empty string.
    Empty,
    /// A null struct.
    Absent,
    /// Numbers with this many bytes in all.
    Zeros(usize),
    /// An array of the entries that these parts write.
    Array(&'static [Part]),
    Entry(&'static [Part]),
    /// Repeats these parts for each element of the request's next array.
    Each(&'static [Part]),
    /// The request's next string.
    Name,
    /// The request's next bytes.
    Same(usize),
    Skip(usize),
    /// Skips a byte string. In a flexible version, also a string.
    SkipBytes,
    /// Ends a struct of the request.
    SkipTags,
}

/// Whether a version is flexible, and the parts of its response.
#[rustfmt::skip]
fn layout(key: i16, version: i16) -> Option<(bool, &'static [Part])> {
    let (first_flexible, parts): (i16, &'static [Part]) = match (key, version) {
        // WriteTxnMarkers.
        (27, 0..=1) => (1, &[Array(&[Each(&[Entry(&[Same(8), Skip(3), Array(&[Each(&[TOPIC])]), Skip(4), SkipTags])])])]),
        (27, 2) => (1, &[Array(&[Each(&[Entry(&[Same(8), Skip(3), Array(&[Each(&[TOPIC])]), Skip(5), SkipTags])])])]),
        // CreateDelegationToken.
        (38, 0..=1) => (2, &[Code, Zeros(30), Empty, THROTTLE]),
        (38, 2) => (2, &[Code, Empty, Empty, Zeros(24), Empty, Empty, THROTTLE]),
        (38, 3) => (2, &[Code, Empty, Empty, Empty, Empty, Zeros(24), Empty, Empty, THROTTLE]),
        // RenewDelegationToken, ExpireDelegationToken and DescribeDelegationToken.
        (39 | 40, 0..=2) => (2, &[Code, Zeros(8), THROTTLE]),
        (41, 0..=3) => (2, &[Code, Empty, THROTTLE]),
        // AlterUserScramCredentials: deletions, and then new passwords.
        (51, 0) => (0, &[THROTTLE, Array(&[
            Each(&[USER, Skip(1), SkipTags]),
            Each(&[USER, Skip(5), SkipBytes, SkipBytes, SkipTags]),
        ])]),
        // UpdateFeatures, AlterShareGroupOffsets and DeleteShareGroupOffsets.
        (57, 0..=1) | (91 | 92, 0) => (0, &[THROTTLE, Code, MESSAGE, Empty]),
        // UpdateFeatures, UnregisterBroker, RemoveRaftVoter, StreamsGroupTopologyDescriptionUpdate, UnregisterController and AddRaftVoter.
        (57, 2) | (64 | 81 | 93 | 94, 0) | (80, 0..=1) => (0, &[THROTTLE, Code, MESSAGE]),
        // GetTelemetrySubscriptions and PushTelemetry.
        (71, 0) => (0, &[THROTTLE, Code, Zeros(20), Empty, Zeros(9), Empty]),
        (72, 0) => (0, &[THROTTLE, Code]),
        // ListConfigResources.
        (74, 0..=1) => (0, &[THROTTLE, Code, Empty]),
        // DescribeTopicPartitions.
        (75, 0) => (0, &[THROTTLE, Array(&[Each(&[Entry(&[Code, Name, Zeros(17), Empty, Zeros(4), SkipTags])])]), Absent]),
        // ShareGroupHeartbeat, ShareGroupDescribe, ShareFetch and ShareAcknowledge.
        (76, 1) => (0, &[THROTTLE, Code, MESSAGE, Empty, Zeros(8), Absent]),
        (77, 1) => (0, &[THROTTLE, Array(&[Each(&[Entry(&[Code, MESSAGE, Name, Empty, Zeros(8), Empty, Empty, Zeros(4)])])])]),
        (78, 1..=2) | (79, 2) => (0, &[THROTTLE, Code, MESSAGE, Zeros(4), Empty, Empty]),
        (79, 1) => (0, &[THROTTLE, Code, MESSAGE, Empty, Empty]),
        // StreamsGroupHeartbeat and StreamsGroupDescribe.
        (88, 0) => (0, &[THROTTLE, Code, MESSAGE, Empty, Zeros(16), Empty, Empty, Empty, Empty, Zeros(4), Empty]),
        (88, 1) => (0, &[THROTTLE, Code, MESSAGE, Empty, Zeros(20), Empty, Empty, Empty, Empty, Zeros(5), Empty]),
        (89, 0) => (0, &[THROTTLE, Array(&[Each(&[Entry(&[Code, MESSAGE, Name, Empty, Zeros(8), Absent, Empty, Zeros(4)])])])]),
        (89, 1) => (0, &[THROTTLE, Array(&[Each(&[
            Entry(&[Code, MESSAGE, Name, Empty, Zeros(8), Absent, Empty, Zeros(4), Absent, Zeros(1), Empty]),
        ])])]),
        // DescribeShareGroupOffsets.
        (90, 0..=1) => (0, &[THROTTLE, Array(&[Each(&[
            Entry(&[Name, Empty, Code, MESSAGE]),
            Each(&[SkipBytes, Each(&[Skip(4)]), SkipTags]),
            SkipTags,
        ])])]),
        _ => return None,
    };
    Some((first_flexible <= version, parts))
}

/// The response `UNSUPPORTED_VERSION` to a frame whose key is no [`ApiKey`](crate::ApiKey); none if its layout is unknown.
pub fn decline(frame: Bytes) -> Option<Frame> {
    let mut reader = Reader::new(frame, ELEMENTS);
    let (key, version) = (i16::read(&mut reader).ok()?, i16::read(&mut reader).ok()?);
    let (flexible, parts) = layout(key, version)?;
    let mut writer = Writer::new(version);
    i32::read(&mut reader).ok()?.write(&mut writer);
    let _client_id = reader.string().ok()?;
    (reader.flexible, writer.flexible) = (flexible, flexible);
    reader.skip_tags().ok()?;
    writer.no_tags();
    write(parts, &mut reader, &mut writer).ok()?;
    writer.no_tags();
    writer.finish().ok()
}

/// Returns the number of entries that were written for the enclosing array.
fn write(parts: &[Part], reader: &mut Reader, writer: &mut Writer) -> Result<usize, DecodeError> {
    let mut entries = 0;
    for part in parts {
        match *part {
            Code => ErrorCode::UNSUPPORTED_VERSION.write(writer),
            Text(text) => writer.string(Some(text)),
            Empty => writer.length(Some(0)),
            Absent => writer.fixed(&[0xff]),
            Zeros(len) => writer.fixed(&vec![0; len]),
            Array(inner) => writer.array(|writer| write(inner, reader, writer))?,
            Entry(inner) => {
                write(inner, reader, writer)?;
                writer.no_tags();
                entries += 1;
            }
            Each(inner) => {
                for _ in 0..reader.count()?.unwrap_or(0) {
                    entries += write(inner, reader, writer)?;
                }
            }
            Name => String::read(reader)?.write(writer),
            Same(len) => (0..len).try_for_each(|_| i8::read(reader).map(|it| it.write(writer)))?,
            Skip(len) => (0..len).try_for_each(|_| i8::read(reader).map(drop))?,
            SkipBytes => reader.bytes().map(drop)?,
            SkipTags => reader.skip_tags()?,
        }
    }
    Ok(entries)
}
