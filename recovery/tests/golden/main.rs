//! The audit as release 7f9347b writes it: every phase, kind, gate, step and outcome, and a carried-over state.
//!
//! A line that can't be read pauses repairs, so a renamed word would stop an upgraded daemon.

use recovery::audit::Audit;
use serde_json::Value;
use std::path::Path;

/// Whether `new` has everything that `old` has. It may have more fields.
fn keeps(new: &Value, old: &Value) -> bool {
    match (new, old) {
        (_, Value::Object(old)) => old.iter().all(|(key, old)| keeps(&new[key], old)),
        (Value::Array(new), Value::Array(old)) => {
            new.len() == old.len() && new.iter().zip(old).all(|(new, old)| keeps(new, old))
        }
        _ => new == old,
    }
}

#[test]
fn released_records_are_read_and_written_unchanged() {
    let audit = Audit::open_read_only(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/golden")).unwrap();
    let mut records = audit.tail();
    for line in include_str!("audit.jsonl").lines() {
        let written = serde_json::to_value(records.next()).unwrap();
        assert!(keeps(&written, &serde_json::from_str(line).unwrap()), "{line} became {written}");
    }
}
