//! The command line prints and copies values without changing them.

use pilgrimage::client::ProduceOptions;
use pilgrimage::record::{BatchBuilder, Codec, Format, Record};
use pilgrimage::types::{Clock, Partition, SystemClock};

use crate::support::shell::{Ran, Shell};

/// JSON values that a rendered record does not show exactly, and some that it does.
const JSON_VALUES: [&str; 7] = [
    "\"word\"",
    "null",
    "7",
    "{\r\n  \"a\": [1.50, \"x\\n y\"]\r\n}",
    " \"padded\\u0041\"\n",
    "[1] ",
    r#"{"id":98765432109876543211,"sum":12345678901234567.89,"huge":1e999}"#,
];

#[tokio::test]
async fn values_and_positions_are_exact_in_every_format() {
    let shell = Shell::start(&["--partitions", "1"]).await;
    let mut builder = BatchBuilder::default();
    for value in JSON_VALUES {
        let record = Record {
            value: Some(value.into()),
            format: Format::Json,
            ..Default::default()
        };
        builder.push(&record, SystemClock.now());
    }
    let others = "{\"value\":\"word\"}\n{\"value\":null}\n{\"value_base64\":\"AAoK\"}\n";
    shell.run(&["topic", "create", "t"]).ok();
    let batch = builder.build(Codec::None, Default::default());
    let options = ProduceOptions {
        partition: Some(Partition(0)),
        ..Default::default()
    };
    let (client, topic) = (shell.node.client(), "t".parse().unwrap());
    let batches = [batch.unwrap()];
    client
        .produce_batches(&topic, &batches, &options)
        .await
        .unwrap();
    produce(&shell, "t", others.as_bytes());

    every_reader_copies_every_value(&shell).await;
    every_format_reads_the_records_once(&shell).await;
    an_edited_value_wins_over_its_verbatim_text(&shell);
    numbers_keep_their_digits(&shell);
    sparse_matches_are_exact(&shell);
    a_recreated_topic_is_noticed(&shell).await;
}

fn produce(shell: &Shell, topic: &str, records: &[u8]) {
    shell
        .feed(&["produce", topic, "--format", "ndjson"], records)
        .ok();
}

fn consume(shell: &Shell, line: &str) -> Ran {
    let line: Vec<_> = ["consume"].into_iter().chain(line.split(' ')).collect();
    shell.run(&line)
}

/// The status, content type and bytes of the first ten records.
async fn stored(shell: &Shell, topic: &str) -> Vec<(u16, String, Vec<u8>)> {
    let (http, url) = (crate::support::http(), shell.node.url());
    let mut records = Vec::new();
    for offset in 0..10 {
        let url = format!("{url}/v1/topics/{topic}/partitions/0/records/{offset}");
        let response = http.get(url).send().await.unwrap();
        let kind = format!("{:?}", response.headers().get("content-type"));
        let status = response.status().as_u16();
        records.push((status, kind, response.bytes().await.unwrap().to_vec()));
    }
    records
}

async fn every_reader_copies_every_value(shell: &Shell) {
    let original = stored(shell, "t").await;
    let raw = format!("{}\nword\n\n\0\n\n\n", JSON_VALUES.join("\n"));
    for (copy, reader) in [
        ("topic", "--topic t"),
        ("follow", "--topic t --follow --from earliest"),
        ("group", "--topic t --group g-FORMAT"),
        ("queue", "--topic t --group q-FORMAT --queue"),
    ] {
        let read = |format| {
            let line = format!("{reader} -n 10 --format FORMAT");
            consume(shell, &line.replace("FORMAT", format))
        };
        let lines = read("ndjson");
        assert_eq!(lines.text().split(['\n', '\r']).count(), 10, "{copy}");
        produce(shell, copy, lines.ok());
        assert_eq!(stored(shell, copy).await, original, "{copy}");
        assert_eq!(read("raw").ok(), raw.as_bytes(), "{copy}");

        let posted = format!("{copy}-by-http");
        let body = std::io::Cursor::new(lines.out);
        let (client, topic) = (shell.node.client(), posted.parse().unwrap());
        let options = ProduceOptions::default();
        client.produce_ndjson(&topic, body, &options).await.unwrap();
        assert_eq!(stored(shell, &posted).await, original, "{posted}");
    }
}

async fn every_format_reads_the_records_once(shell: &Shell) {
    let client = shell.node.client();
    for format in ["text", "ndjson", "raw", "hex"] {
        let before = client.node().await.unwrap().records_out;
        consume(shell, &format!("--topic t --format {format}")).ok();
        let after = client.node().await.unwrap().records_out;
        // Finding the end of the topic reads one record more.
        assert!((10..=11).contains(&(after - before)), "{format}");
    }
    let hex = consume(shell, "--topic t --format hex -n 3");
    assert_eq!(hex.text(), "22776f726422\n6e756c6c\n37");
}

fn an_edited_value_wins_over_its_verbatim_text(shell: &Shell) {
    produce(
        shell,
        "edited",
        br#"{"value":[2],"value_verbatim":"[\n1]"}"#,
    );
    assert_eq!(consume(shell, "--topic edited --format raw").text(), "[2]");
}

fn numbers_keep_their_digits(shell: &Shell) {
    for format in ["text", "json", "ndjson", "yaml"] {
        let printed = consume(shell, &format!("--topic t --format {format}"));
        for number in [
            "98765432109876543211",
            "12345678901234567.89",
            "1e999",
            "1.50",
        ] {
            assert!(printed.text().contains(number), "{}", printed.text());
        }
    }
    let yaml = consume(shell, "--topic t --from 6 -n 1 -o yaml");
    let value =
        "  value:\n    huge: 1e999\n    id: 98765432109876543211\n    sum: 12345678901234567.89";
    assert!(yaml.text().ends_with(value), "{}", yaml.text());
    for (id, expected) in [
        ("98765432109876543211", JSON_VALUES[6]),
        ("98765432109876543212", ""),
    ] {
        let found = consume(
            shell,
            &format!("--topic t --format raw --filter-json /id={id}"),
        );
        assert_eq!(found.text(), expected);
    }
    let follow = "--topic t --follow --from earliest -n 1 --format raw";
    let found = consume(
        shell,
        &format!("{follow} --filter-json /sum=12345678901234567.89"),
    );
    assert_eq!(found.text(), JSON_VALUES[6]);
}

fn sparse_matches_are_exact(shell: &Shell) {
    let input: String = (0..300)
        .map(|i| format!("k{}:\"{i}\"\n", i % 100))
        .collect();
    let line = "produce sparse --format json --key-separator : --batch 20";
    shell
        .feed(&line.split(' ').collect::<Vec<_>>(), input.as_bytes())
        .ok();
    let found = consume(shell, "--topic sparse --filter-key k7 --format raw");
    assert_eq!(found.text(), "\"7\"\n\"107\"\n\"207\"");
}

async fn a_recreated_topic_is_noticed(shell: &Shell) {
    shell.run(&["produce", "again", "a", "b"]).ok();
    let (client, topic) = (shell.node.client(), "again".parse().unwrap());
    let page = client.read(&topic, None, &Default::default()).await;
    let position = page.unwrap().next;
    shell.run(&["topic", "delete", "again", "--yes"]).ok();
    shell.run(&["produce", "again", "c", "d", "e"]).ok();
    for format in [
        "text",
        "json",
        "ndjson",
        "yaml",
        "raw",
        "hex",
        "raw --follow -n 1",
    ] {
        let line = format!("--topic again --from {position} --format {format}");
        consume(shell, &line).failed(4, "log_truncated");
    }
}
