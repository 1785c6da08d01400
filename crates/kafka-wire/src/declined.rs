//! Error responses to the admin calls that are not announced. Some clients, such as sarama, send them all the same.

use std::collections::BTreeSet;

use bytes::Bytes;

use self::Part::{Code, Empty, Message, Zeros};
use crate::field::Field;
use crate::reader::Reader;
use crate::writer::Writer;
use crate::{DecodeError, ErrorCode, Frame};

/// Most array elements of a request that is read.
const ELEMENTS: usize = 1024;
const ALTER_USER_SCRAM_CREDENTIALS: i16 = 51;
const NO_SCRAM: &str =
    "users have no SCRAM passwords here: create an API key, and log in with its id and the key";
const NOT_OFFERED: &str = "this call is not offered: use the `pilgrimage` command";

/// A field of an error response.
#[derive(Clone, Copy)]
enum Part {
    Code,
    Message,
    /// An empty array or byte string. In a flexible version, also an empty string.
    Empty,
    /// Numbers with this many bytes in all.
    Zeros(usize),
}

/// Whether a version is flexible, and the fields of its response.
fn layout(key: i16, version: i16) -> Option<(bool, &'static [Part])> {
    const THROTTLE: Part = Zeros(4);
    let (first_flexible, parts): (_, &[_]) = match (key, version) {
        // CreateDelegationToken.
        (38, 0..=1) => (2, &[Code, Zeros(30), Empty, THROTTLE]),
        (38, 2) => (2, &[Code, Empty, Empty, Zeros(24), Empty, Empty, THROTTLE]),
        (38, 3) => (
            2,
            &[
                Code,
                Empty,
                Empty,
                Empty,
                Empty,
                Zeros(24),
                Empty,
                Empty,
                THROTTLE,
            ],
        ),
        // RenewDelegationToken, ExpireDelegationToken and DescribeDelegationToken.
        (39 | 40, 0..=2) => (2, &[Code, Zeros(8), THROTTLE]),
        (41, 0..=3) => (2, &[Code, Empty, THROTTLE]),
        // Its outcomes follow.
        (ALTER_USER_SCRAM_CREDENTIALS, 0) => (0, &[THROTTLE]),
        // UpdateFeatures, UnregisterBroker, AddRaftVoter and RemoveRaftVoter.
        (57, 0..=1) => (0, &[THROTTLE, Code, Message, Empty]),
        (57, 2) | (64 | 81, 0) | (80, 0..=1) => (0, &[THROTTLE, Code, Message]),
        // ListConfigResources.
        (74, 0..=1) => (0, &[THROTTLE, Code, Empty]),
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
    writer.flexible = flexible;
    writer.no_tags();
    for part in parts {
        match *part {
            Code => ErrorCode::UNSUPPORTED_VERSION.write(&mut writer),
            Message => writer.string(Some(NOT_OFFERED)),
            Empty => writer.length(Some(0)),
            Zeros(len) => writer.fixed(&vec![0; len]),
        }
    }
    if key == ALTER_USER_SCRAM_CREDENTIALS {
        let users = scram_users(&mut reader).ok()?;
        writer.length(Some(users.len()));
        for user in users {
            user.write(&mut writer);
            ErrorCode::UNSUPPORTED_VERSION.write(&mut writer);
            writer.string(Some(NO_SCRAM));
            writer.no_tags();
        }
    }
    writer.no_tags();
    writer.finish().ok()
}

/// The users that an AlterUserScramCredentials request names, read from its client id on.
fn scram_users(reader: &mut Reader) -> Result<BTreeSet<String>, DecodeError> {
    reader.string()?;
    reader.flexible = true;
    reader.skip_tags()?;
    let mut users = BTreeSet::new();
    for has_password in [false, true] {
        for _ in 0..reader.count()?.unwrap_or(0) {
            users.insert(String::read(reader)?);
            let _mechanism = i8::read(reader)?;
            if has_password {
                let _hash = (i32::read(reader)?, reader.bytes()?, reader.bytes()?);
            }
            reader.skip_tags()?;
        }
    }
    Ok(users)
}
