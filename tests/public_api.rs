//! Programs written against releases e63c93d, 6db1ad5, a253101, 0a894cf, 780262f, a651178, 173f570 and 05eac2e still compile and run.
//!
//! The modules name every public path, method, field, variant and trait implementation of 05eac2e,
//! which include those of the earlier releases, so removing or moving one is a compile error here.
//! `cargo semver-checks` cannot check this, because it does not follow re-exports between crates.
//! Fix the library, not the lists; new items are not listed.
#![allow(clippy::unwrap_used, clippy::panic, clippy::module_inception)]
#![allow(clippy::disallowed_types)]
// The lists are compiled and never run.
#![allow(dead_code, deprecated, drop_bounds, unused_imports)]

/// Checks that a second path names the same type as the first, not another type of that name.
macro_rules! same {
    ($($type:ty = $first:ty;)+) => {
        fn same() {
            $(let _: fn(&$type) = |_: &$first| ();)+
        }
    };
}

/// Names the constants of each type.
macro_rules! constants {
    ($($type:ty: $($name:ident)+;)+) => {
        fn constants() {
            $($(const _: $type = $name;)+)+
        }
    };
}

/// Names all fields of each struct: one more would break struct literals in users' programs.
macro_rules! fields {
    ($($type:ident: $($name:ident)*;)+) => {
        fn fields() {
            $(_ = |$type { $($name: _),* }: $type| ();)+
        }
    };
}

/// Names the public fields of structs that also have private ones or are `#[non_exhaustive]`.
macro_rules! some_fields {
    ($($type:ident: $($name:ident)+;)+) => {
        fn some_fields() {
            $(_ = |$type { $($name: _,)+ .. }: $type| ();)+
        }
    };
}

/// Names the constructors of tuple and unit structs.
macro_rules! tuples {
    ($($type:ident $(($($slot:pat),+))?)+) => {
        fn tuples() {
            // Without `self::`, the name of a former unit struct would be a variable.
            $(_ = |self::$type $(($($slot),+))?: $type| ();)+
        }
    };
}

/// Names all variants of each enum and all their fields: one more would break a `match` in users'
/// programs.
macro_rules! variants {
    ($($type:ident: $($name:ident $(($($slot:pat),+))? $({$($field:ident)*})?)+;)+) => {
        fn variants() {
            $(_ = |value: $type| match value {
                $($type::$name $(($($slot),+))? $({ $($field: _),* })? => (),)+
            };)+
        }
    };
}

/// Names the variants of `#[non_exhaustive]` enums and all their fields.
macro_rules! some_variants {
    ($($type:ident: $($name:ident $(($($slot:pat),+))? $({$($field:ident)*})?)+;)+) => {
        fn some_variants() {
            $(_ = |value: $type| {
                matches!(value, $($type::$name $(($($slot),+))? $({ $($field: _),* })?)|+)
            };)+
        }
    };
}

/// Names the methods and constants of each type. Generic methods need a call to infer their types.
macro_rules! methods {
    ($($type:ty: $($name:ident)+;)+) => {
        fn methods() {
            $($(_ = <$type>::$name;)+)+
        }
    };
}

/// Checks that each type before the colon implements each trait after it.
macro_rules! impls {
    ($($($type:ty),+: $($bound:path),+;)+) => {
        fn impls() {
            use crate::bounds::*;
            $({
                fn implements<T: $($bound +)+>() {}
                $(implements::<$type>();)+
            })+
        }
    };
}

/// An argument of any type, for calls that are only type-checked.
fn any<T>() -> T {
    panic!("the lists are never run")
}

#[path = "public_api/api.rs"]
mod api;
#[path = "public_api/bounds.rs"]
mod bounds;
#[path = "public_api/broker.rs"]
mod broker;
#[path = "public_api/client_crate.rs"]
mod client_crate;
#[path = "public_api/cluster.rs"]
mod cluster;
#[path = "public_api/futures.rs"]
mod futures;
#[path = "public_api/interfaces.rs"]
mod interfaces;
#[path = "public_api/partitions.rs"]
mod partitions;
#[path = "public_api/traits.rs"]
mod traits;
#[path = "public_api/types.rs"]
mod types;
#[path = "public_api/unnamed.rs"]
mod unnamed;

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
