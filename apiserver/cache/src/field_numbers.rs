//! Field numbers of minipod's protobuf messages, for the code that reads or edits encoded objects. `build.rs` generates
//! them from the .proto files.
#![allow(dead_code, reason = "the cache needs only a few of the fields")]

include!(concat!(env!("OUT_DIR"), "/field_numbers.rs"));
