//! Programs written against release e63c93d still compile and run.
//!
//! The modules name every public item, method, field and variant of that release, so removing or
//! moving one is a compile error here. Fix the library, not the lists; new items are not listed.
#![allow(clippy::unwrap_used, clippy::panic, clippy::module_inception)]
// The lists are compiled and never run.
#![allow(dead_code, deprecated, unused_imports)]

/// Names the methods and constants of each type. Generic methods need a call to infer their types.
macro_rules! methods {
    ($($type:ident: $($name:ident)+;)+) => {
        fn methods() {
            $($(_ = $type::$name;)+)+
        }
    };
}

/// Names all fields of each struct: one more would break struct literals in users' programs.
macro_rules! fields {
    ($($type:ident: $($name:ident)+;)+) => {
        fn fields() {
            $(_ = |$type { $($name: _),+ }: $type| ();)+
        }
    };
}

/// Names the public fields of structs that also have private ones.
macro_rules! some_fields {
    ($($type:ident: $($name:ident)+;)+) => {
        fn some_fields() {
            $(_ = |$type { $($name: _,)+ .. }: $type| ();)+
        }
    };
}

/// Names all variants of each enum: one more would break a `match` in users' programs.
macro_rules! variants {
    ($($type:ident: $($name:ident)+;)+) => {
        fn variants() {
            $(_ = |value: $type| match value { $($type::$name { .. } => ()),+ };)+
        }
    };
}

/// An argument of any type, for calls that are only type-checked.
fn any<T>() -> T {
    panic!("the lists are never run")
}

#[path = "public_api/broker.rs"]
mod broker;
#[path = "public_api/cluster.rs"]
mod cluster;
#[path = "public_api/interfaces.rs"]
mod interfaces;
#[path = "public_api/partitions.rs"]
mod partitions;

#[tokio::test(flavor = "multi_thread")]
async fn a_program_written_against_the_first_release_still_runs() {
    let storage = tempfile::tempdir().unwrap();
    let open = || pilgrimage::Broker::new("embedded", 1, 1, storage.path());

    // Both paths name one type, and it can be cloned into a task.
    let broker: pilgrimage::broker::Broker = open().await.unwrap();
    broker.create_topic("greetings", None).await.unwrap();
    let shared = broker.clone();
    let sent = tokio::spawn(async move { shared.publish_with_ack("greetings", "hello").await });
    sent.await.unwrap().unwrap();
    broker.close().await;
    drop(broker);

    let broker = open().await.unwrap();
    let received = broker.receive_message("greetings").await.unwrap().unwrap();
    assert_eq!(received.record.value.as_deref(), Some(&b"hello"[..]));
    assert_eq!(broker.receive_message("greetings").await.unwrap(), None);
    broker.close().await;
}

/// A private field can take auto traits away.
fn known_keys_are_unwind_safe() -> impl std::panic::UnwindSafe + std::panic::RefUnwindSafe {
    pilgrimage::storage::KnownKeys::default()
}
