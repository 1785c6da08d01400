//! Tests of Avro schemas through their crate-wide methods.
