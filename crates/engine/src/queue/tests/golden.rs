//! The bytes that released versions store and send. They must never change.

use serde::Serialize;

use super::*;

/// A queue with every field, and a message at every stage.
const WHOLE: &str = concat!(
    r#"{"generation":7,"settings":{"topics":["work"],"lock_ms":30000,"max_deliveries":3,"backoff_ms":1000,"#,
    r#""backoff_max_ms":60000,"key_ordered":false,"dead_letter":"dead","max_in_flight":10000,"keep_unfinished":true},"#,
    r#""topics":{"0":{"id":"00000000-0000-0000-0000-000000000001","shares":[{"g":7,"u":[20,22,30],"#,
    r#""o":[[0,2,1,{"l":{"m":30000}},0],[0,1,1,"h",5],[1,1,2,{"r":{}},6],[0,1,1,{"p":{"m":9,"t":1700000000009}},7],"#,
    r#"[0,1,0,{"d":{"t":1700000005000}},18446744073709551615],[0,1,0,{"d":{"t":0}},8]],"#,
    r#""d":{"8":{"a":3,"c":"max_deliveries","g":7},"9":{"a":1,"c":{"rejected":"no"},"g":6}},"#,
    r#""e":{"10":{"a":2},"11":{"d":3},"12":"l"},"x":1,"l":2,"r":[2],"v":[7],"c":{"o":[13,14],"f":3},"#,
    r#""p":[[0,"DgAPAA=="]]}]}},"next_topic":1,"#,
    r#""prepared":{"4":{"t":{"k":1,"f":2,"p":3},"m":[[[0,0],[["accepted",[2,3]]]]],"l":30000}},"latest_per_key":true,"#,
    r#""exits":{"dead":1,"expired":2,"dropped":3,"cancelled":4,"replaced":5,"skipped":6,"purged":7,"detached":8},"#,
    r#""salt":[1,1,1,1,1,1,1,1,1,1,1,1,1,1,1,1],"is_filtered":true,"spares_overdue":true,"#,
    r#""detached":{"00000000-0000-0000-0000-000000000002":{"0":{"o":[1,2],"f":0}}}}"#,
);

const CHANGES: [&str; 8] = [
    r#"{"followed":["00000000-0000-0000-0000-000000000001",[0,5]]}"#,
    r#"{"unfollowed":"00000000-0000-0000-0000-000000000001"}"#,
    r#"{"reset":[{"t":"00000000-0000-0000-0000-000000000001","p":0,"o":5}]}"#,
    r#"{"cut":[{"t":"00000000-0000-0000-0000-000000000001","p":0,"o":5}]}"#,
    r#"{"prepared":[4,{"t":{"k":1,"f":2,"p":3},"m":[[[0,0],[["accepted",[2,3]]]]],"l":30000}]}"#,
    r#"{"settled":[4,true]}"#,
    concat!(
        r#"{"moved":[[[0,1],[[{"kept":[-2,8]},[0,1]],[{"kept":[0,0]},[1,2]],[{"kept":[5,9]},[2,3]],"#,
        r#"[{"kept":[9223372036854775807,18446744073709551614]},[3,4]],"#,
        r#"[{"kept":[9223372036854775807,18446744073709551615]},[4,5]]]]]}"#,
    ),
    concat!(
        r#"{"moved":[[[0,1],[[{"leased":1},[0,1]],[{"renewed":2},[0,1]],["held",[0,1]],["released",[0,1]],"#,
        r#"[{"paused":[3,4]},[0,1]],["accepted",[0,1]],[{"died":"max_deliveries"},[0,1]],["buried",[0,1]],"#,
        r#"["expired",[0,1,5]]]]]}"#,
    ),
];

fn text(value: &impl Serialize) -> String {
    serde_json::to_string(value).unwrap()
}

#[test]
fn a_stored_queue_and_its_changes_are_written_as_they_were_read() {
    assert_eq!(text(&serde_json::from_str::<Queue>(WHOLE).unwrap()), WHOLE);
    for change in CHANGES {
        let read: Change = serde_json::from_str(change).unwrap();
        assert_eq!(text(&read), change);
    }
}

#[test]
fn the_special_values_of_kept_mean_redriven_cancelled_and_parked() {
    let queue = Queue::new(7, settings(), &shapes(TOPIC, 2), &[]).unwrap();
    let mut queue = queue.with_latest_per_key(true);
    queue.apply(&serde_json::from_str(CHANGES[6]).unwrap(), 0);
    let share = &durable(&queue)["topics"]["0"]["shares"][1];
    assert_eq!(
        [&share["v"], &share["c"]["o"], &share["p"], &share["u"]],
        [
            &json!([0]),
            &json!([3, 4]),
            &json!([[0, "BAA="]]),
            &json!([3, 4, 5])
        ]
    );
}

#[test]
fn each_kind_of_read_is_sent_as_its_count() {
    let counts = |queue: &mut Queue| {
        let reservation = queue.reserve(9, 0, NOON).unwrap();
        let sent = text(&reservation);
        assert_eq!(serde_json::from_str(&sent).ok(), Some(reservation));
        let sent: Value = serde_json::from_str(&sent).unwrap();
        let reads = sent["reads"].as_array().unwrap().iter();
        Vec::from_iter(reads.map(|read| read["count"].as_u64().unwrap()))
    };
    let new = || Queue::new(7, settings(), &shapes(TOPIC, 1), &[]).unwrap();
    assert_eq!(
        text(&new().reserve(9, 0, NOON)),
        r#"{"id":0,"reads":[{"topic":"00000000-0000-0000-0000-000000000001","partition":0,"from":0,"count":9}]}"#
    );
    let mut scanning = new().with_latest_per_key(true);
    assert_eq!(counts(&mut scanning), [4_294_967_295]);

    let mut rebuilding: Queue = serde_json::from_str(WHOLE).unwrap();
    rebuilding.resume(0, NOON);
    assert_eq!(counts(&mut rebuilding), [4_294_967_294]);

    let mut filtered = new().with_latest_per_key(true);
    filtered.set_filtered(true);
    filtered.skip_filtered(&[], 0);
    let stretch = Stretch {
        topic: TOPIC,
        partition: P0,
        round: 0,
        offsets: 0..9,
        matches: vec![2..3, 4..5],
        replacing: Vec::new(),
        clear_to: Some(9),
    };
    filtered.skip_filtered(&[stretch], 0);
    assert_eq!(counts(&mut filtered), [4_294_962_293 + 3]);
}

#[test]
fn each_kind_of_candidate_is_sent_as_its_due_time() {
    let mut log = Log::default();
    log.append(Some(5), Some(NOON));
    let (plain, mut in_doubt) = (log.messages[&0], log.messages[&0]);
    in_doubt.kind = CandidateKind::InDoubt;
    for (candidate, time) in [
        (plain, NOON.0),
        (plain.scanned(true, false), -1),
        (plain.scanned(false, true), -2),
        (plain.replacing(false), -3),
        (in_doubt, i64::MIN),
    ] {
        let sent = format!(r#"{{"offset":0,"key":5,"deliver_at":{time}}}"#);
        assert_eq!(text(&candidate), sent);
        assert_eq!(serde_json::from_str(&sent).ok(), Some(candidate));
    }
}

#[test]
fn no_due_time_is_sent_as_another_kind_of_candidate() {
    for time in [i64::MIN, -3, -2, -1] {
        let mut log = Log::default();
        log.append(Some(5), Some(Timestamp(time)));
        let sent = text(&log.messages[&0]);
        assert_eq!(sent, r#"{"offset":0,"key":5,"deliver_at":0}"#);
    }
}

#[test]
fn the_special_times_that_earlier_versions_stored_mean_at_once() {
    let earlier = WHOLE.replace(r#"{"d":{"t":0}}"#, r#"{"d":{"t":-2}}"#);
    assert_eq!(
        text(&serde_json::from_str::<Queue>(&earlier).unwrap()),
        WHOLE
    );
}

#[test]
fn the_states_of_parked_messages_are_packed() {
    let mut queue: Queue = serde_json::from_str(WHOLE).unwrap();
    let change = r#"{"parking":[[0,0],{"with_state":[1,2,4,6,7,8]}]}"#;
    queue.apply(&serde_json::from_str(change).unwrap(), 0);
    let whole = durable(&queue);
    assert_eq!(
        whole["topics"]["0"]["shares"][0]["s"],
        "AQEDsOoBAgIJBgABCgmJ0JX/vDEHAQAIAAg="
    );
    let read: Queue = serde_json::from_value(whole).unwrap();
    assert_eq!(read, queue.stored());
}

#[test]
fn the_notes_for_a_rebuild_are_stored_with_their_partition() {
    let mut queue: Queue = serde_json::from_str(WHOLE).unwrap();
    for (change, notes) in [
        (r#"{"earliest":{"0":5}}"#, json!({"e": {"0": 5}})),
        (
            r#"{"newer":{"9":21}}"#,
            json!({"e": {"0": 5}, "k": {"9": 21}}),
        ),
        (r#""indexed""#, json!({"e": {"0": 5}})),
    ] {
        let change = format!(r#"{{"parking":[[0,0],{change}]}}"#);
        let read: Change = serde_json::from_str(&change).unwrap();
        assert_eq!(text(&read), change);
        queue.apply(&read, 0);
        assert_eq!(durable(&queue)["topics"]["0"]["shares"][0]["n"], notes);
    }
}
