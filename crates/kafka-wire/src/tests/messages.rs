//! Frames, headers and messages.

use std::fmt::Debug;
use std::io::IoSlice;

use bytes::{Buf, BufMut, Bytes};

use super::{Sample, Source, golden_line, hex};
use crate::api::cases;
use crate::limits::{REQUEST_ELEMENTS, STRING_BYTES};
use crate::messages::*;
use crate::writer::put_varint;
use crate::*;

/// One version of one API, with its types erased.
#[derive(Clone)]
pub(crate) struct Case {
    api: ApiKey,
    version: i16,
    /// Encodes a sample request and response, and checks that they decode to the same values.
    round_trip: fn(&mut Source) -> [Bytes; 2],
    is_response: fn(i16, Bytes) -> bool,
}

impl Case {
    pub(crate) fn all<R>() -> Vec<Self>
    where
        R: RequestBody<Response: Sample + PartialEq + Debug> + Sample,
    {
        let case = |version| Self {
            api: R::API,
            version,
            round_trip: round_trip::<R>,
            is_response: |version, bytes| decode_response::<R::Response>(version, bytes).is_ok(),
        };
        R::API.versions().map(case).collect()
    }
}

fn header(api: ApiKey, version: i16) -> RequestHeader {
    RequestHeader {
        api,
        version,
        correlation_id: 7,
        client_id: Some("c".into()),
    }
}

/// A frame without its prefix, which must be its length.
fn body(frame: Result<Frame, EncodeError>) -> Bytes {
    let mut bytes = frame.unwrap().into_bytes();
    assert_eq!(bytes.get_u32() as usize, bytes.len());
    bytes
}

fn round_trip<R>(source: &mut Source) -> [Bytes; 2]
where
    R: RequestBody<Response: Sample + PartialEq + Debug> + Sample,
{
    let (version, header) = (source.version, header(R::API, source.version));
    let (request, response) = (R::sample(source, ""), R::Response::sample(source, ""));
    let sent = body(encode_request(version, 7, Some("c"), &request));
    let returned = body(header.respond(&response));
    assert_eq!(decode_request(sent.clone()), Ok((header, request.into())));
    assert_eq!(
        decode_response(version, returned.clone()),
        Ok((7, response))
    );
    [sent, returned]
}

/// The field and the cause for which a request's body is refused.
fn refusal(frame: impl Into<Bytes>) -> (&'static str, Malformed) {
    match decode_request(frame.into()) {
        Err(RequestError::Body { cause, .. }) => (cause.field, cause.cause),
        other => panic!("{other:?}"),
    }
}

#[test]
fn every_version_has_the_bytes_of_kafka_python() {
    for case in cases() {
        let name = format!("{} {}", case.api, case.version);
        let line = golden_line(include_str!("messages.txt"), &name);
        let expected: Vec<Bytes> = line.split(' ').map(hex).collect();
        let ours = (case.round_trip)(&mut Source::golden(case.version));
        assert_eq!(ours[..], expected, "{name}");
    }
}

#[test]
fn every_version_round_trips() {
    for case in cases() {
        for seed in 0..40 {
            (case.round_trip)(&mut Source::seeded(seed, case.version));
        }
    }
}

#[test]
fn every_shorter_prefix_is_refused() {
    for case in cases() {
        let [request, response] = (case.round_trip)(&mut Source::golden(case.version));
        for len in 0..request.len() {
            assert!(decode_request(request.slice(..len)).is_err());
        }
        for len in 0..response.len() {
            assert!(!(case.is_response)(case.version, response.slice(..len)));
        }
    }
}

#[test]
fn mutated_and_random_messages_never_panic() {
    let mut outcomes = [0; 2];
    for (seed, case) in (0..).zip(cases()) {
        let [request, response] = (case.round_trip)(&mut Source::golden(case.version));
        let mut source = Source::seeded(seed, case.version);
        for _ in 0..300 {
            let noise: Vec<u8> = (0..40).map(|_| source.below(256) as u8).collect();
            let random = [&request[..11], &noise].concat();
            for bytes in [source.mutate(&request), random] {
                outcomes[usize::from(decode_request(bytes.into()).is_ok())] += 1;
            }
            (case.is_response)(case.version, source.mutate(&response).into());
            let member = Bytes::from(source.mutate(&hex(SUBSCRIPTION)));
            drop((Subscription::decode(&member), Assignment::decode(&member)));
        }
    }
    assert!(outcomes.iter().all(|count| 1000 < *count), "{outcomes:?}");
}

#[test]
fn a_malformed_field_is_named() {
    let groups = "DescribeGroupsRequest.groups";
    let truncated = Malformed::Truncated {
        needed: i32::MAX as usize,
        remaining: 0,
    };
    for (version, rest, cause) in [
        (0, "7fffffff", truncated),
        (0, "fffffffe", Malformed::NegativeLength(-2)),
        (0, "ffffffff", Malformed::Null),
        (0, "00000001 0001 ff", Malformed::Utf8),
        (5, "00 8080808008", truncated),
        (5, "00 8080808010", Malformed::Varint),
        (5, "00 808080808000", Malformed::Varint),
    ] {
        let frame = hex(&format!("000f 000{version} 00000007 ffff {rest}"));
        assert_eq!(refusal(frame), (groups, cause), "{rest}");
    }
    let error = decode_request(hex("000f 0000 00000007 ffff ffffffff")).unwrap_err();
    assert_eq!(
        error.to_string(),
        "malformed DescribeGroups request of version 0: cannot read DescribeGroupsRequest.groups: it must not be null"
    );
}

#[test]
fn the_element_budget_spans_all_arrays_of_a_request() {
    let frame = |last: usize| {
        let topic = |count| OffsetFetchRequestTopic {
            name: "t".into(),
            partition_indexes: vec![0; count],
        };
        let request = OffsetFetchRequest {
            topics: Some(vec![topic(REQUEST_ELEMENTS - 10), topic(last)]),
            ..Default::default()
        };
        body(encode_request(7, 7, None, &request))
    };
    assert!(decode_request(frame(8)).is_ok());
    let field = "OffsetFetchRequestTopic.partition_indexes";
    let cause = Malformed::TooManyElements(REQUEST_ELEMENTS);
    assert_eq!(refusal(frame(9)), (field, cause));
}

#[test]
fn long_strings_are_refused_in_both_directions() {
    let len = STRING_BYTES + 1;
    let mut frame = hex("000a 0003 00000007 ffff 00").to_vec();
    put_varint(|byte| frame.extend([byte]), len as u64 + 1);
    frame.put_bytes(b'a', len + 2);
    let field = "FindCoordinatorRequest.key";
    assert_eq!(refusal(frame), (field, Malformed::LongString(len)));

    let request = FindCoordinatorRequest {
        key: "a".repeat(len),
        ..Default::default()
    };
    let error = encode_request(0, 7, None, &request).unwrap_err();
    assert_eq!(error, EncodeError::LongString { field, len });
}

#[test]
fn unknown_tagged_fields_and_trailing_bytes_are_skipped() {
    let frame = hex("0003 0009 00000007 0001 63 010502aaaa 02 0274 02000009 01bb 000001 00 ffff");
    let request = MetadataRequest {
        topics: Some(vec![MetadataRequestTopic {
            name: Some("t".into()),
            ..Default::default()
        }]),
        allow_auto_topic_creation: false,
        include_cluster_authorized_operations: false,
        include_topic_authorized_operations: true,
    };
    let expected = (header(ApiKey::Metadata, 9), request.into());
    assert_eq!(decode_request(frame), Ok(expected));
}

#[test]
fn none_is_written_as_empty_where_a_version_has_no_null() {
    for (version, protocol_name) in [(6, Some(String::new())), (7, None)] {
        let frame = header(ApiKey::JoinGroup, version).respond(&JoinGroupResponse::default());
        let expected = JoinGroupResponse {
            protocol_name,
            ..Default::default()
        };
        assert_eq!(decode_response(version, body(frame)), Ok((7, expected)));
    }
}

#[test]
fn a_newer_api_versions_request_gets_the_ranges_in_version_0() {
    let error = RequestError::UnsupportedVersion {
        api: ApiKey::ApiVersions,
        version: 99,
        correlation_id: 7,
    };
    assert_eq!(decode_request(hex("0012 0063 00000007")), Err(error));
    let frame = body(unsupported_api_versions(7));
    let head = format!("00000007 0023 {:08x} 00000000000c", ApiKey::ALL.len());
    assert!(frame.starts_with(&hex(&head)));
    assert_eq!(frame.len(), 10 + 6 * ApiKey::ALL.len());
}

#[test]
fn unsupported_apis_versions_and_responses_are_refused() {
    let unknown = decode_request(hex("001b 0000 00000007 ffff"));
    assert_eq!(unknown, Err(RequestError::UnknownApi(27)));
    assert_eq!(
        encode_request(3, 7, None, &FetchRequest::default()).unwrap_err(),
        EncodeError::UnsupportedVersion(ApiKey::Fetch, 3)
    );
    let wrong = header(ApiKey::Fetch, 4).respond(&ProduceResponse::default());
    assert_eq!(
        wrong.unwrap_err().to_string(),
        "cannot respond to Fetch with the response of Produce"
    );
}

#[test]
fn a_frame_prefix_is_bounded_and_reveals_other_protocols() {
    assert_eq!(frame_len([0, 0, 1, 0], 256), Ok(256));
    let too_large = |len, limit| Err(FrameError::TooLarge { len, limit });
    assert_eq!(frame_len([0, 0, 1, 1], 256), too_large(257, 256));
    assert_eq!(frame_len([255; 4], usize::MAX), too_large(!0, usize::MAX));
    assert_eq!(frame_len(*b"GET ", 256), Err(FrameError::Http));
    assert_eq!(frame_len([0x16, 3, 1, 2], 256), Err(FrameError::Tls));
}

#[test]
fn records_are_not_copied_in_either_direction() {
    let records = Bytes::from(vec![1; 10_000]);
    let mut request = ProduceRequest::sample(&mut Source::golden(9), "");
    request.topic_data[0].partition_data[0].records = Some(records.clone());
    let frame = encode_request(9, 7, None, &request).unwrap();
    let mut slices = [IoSlice::new(&[]); 4];
    assert_eq!(frame.chunks_vectored(&mut slices), 3);
    assert_eq!(slices[1].as_ptr_range(), records.as_ptr_range());

    let whole = frame.clone().into_bytes();
    let mut partly_sent = frame;
    partly_sent.advance(5000);
    assert_eq!(partly_sent.into_bytes(), whole[5000..]);

    let Ok((_, Request::Produce(decoded))) = decode_request(whole.slice(4..)) else {
        panic!("not a produce request");
    };
    let decoded = decoded.topic_data[0].partition_data[0].records.as_ref();
    assert!(whole.as_ptr_range().contains(&decoded.unwrap().as_ptr()));
}

/// Version 3, as kafka-python encodes it.
const SUBSCRIPTION: &str =
    "0003 00000001000174 0000000175 00000001000174000000020000000100000002 00000005 000172";

#[test]
fn subscriptions_and_assignments_of_any_version_are_read() {
    let partitions = vec![TopicPartitions {
        topic: "t".into(),
        partitions: vec![1, 2],
    }];
    let oldest = Subscription {
        topics: vec!["t".into()],
        user_data: Some("u".into()),
        ..Default::default()
    };
    let newest = Subscription {
        owned_partitions: partitions.clone(),
        generation_id: 5,
        rack_id: Some("r".into()),
        ..oldest.clone()
    };
    for (text, expected) in [
        (SUBSCRIPTION, &newest),
        (&format!("0009{}abcd", &SUBSCRIPTION[4..]), &newest),
        ("0000 00000001000174 0000000175", &oldest),
        ("0001 00000001000174 0000000175", &oldest),
    ] {
        assert_eq!(Subscription::decode(&hex(text)).as_ref(), Ok(expected));
    }
    assert!(Subscription::decode(&hex("0000 0000")).is_err());

    let assignment = hex("0009 00000001000174000000020000000100000002 ffffffff abcd");
    let expected = Assignment {
        assigned_partitions: partitions,
        user_data: None,
    };
    assert_eq!(Assignment::decode(&assignment), Ok(expected));
    assert_eq!(Assignment::decode(&Bytes::new()), Ok(Assignment::default()));
}
