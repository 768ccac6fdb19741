//! PURE. Applies a [`Mask`] to all that a batch reports, including pytest's compressed recording.
//!
//! The names of tests stay as they are, because the client finds the verdicts by them. A name gets its mask where it is
//! made: in pytest's controller, and where a command's JUnit report is read.

use super::Mask;
use crate::{BatchReport, Properties, TestDetails};
use base64::prelude::{BASE64_STANDARD, Engine};
use flate2::write::ZlibEncoder;
use flate2::{Compression, Decompress, FlushDecompress};
use std::io::Write;
use std::path::Path;

/// The largest record of a recording that is unpacked.
const MAX_RECORD_BYTES: usize = 64 * 1024 * 1024;

impl Mask {
    /// Hides the values in every text of the report of a batch that ran in `cwd`.
    pub fn report(&self, report: &mut BatchReport, cwd: &Path) {
        if self.is_empty() {
            return;
        }

        let BatchReport { result, supplement } = report;
        self.apply(result.error.iter_mut().chain([&mut result.output]));
        for verdict in result.tests.iter_mut().chain(&mut supplement.verdicts) {
            self.apply(verdict.message.iter_mut().chain(&mut verdict.output));
            if let Some(case) = verdict.case.as_mut().filter(|case| case.class != case.of) {
                self.apply([&mut case.class]);
            }
        }
        self.apply(supplement.stop_reason.iter_mut().chain(&mut supplement.doubt));
        self.apply(supplement.runner_failure.iter_mut().chain(&mut supplement.joint_failure));

        for TestDetails { suite, file, properties, out, err, .. } in supplement.details.values_mut() {
            self.apply([suite, file, out, err].into_iter().chain(texts_of(properties)));
        }
        for (suite, mut properties) in std::mem::take(&mut supplement.suites) {
            self.apply(texts_of(&mut properties));
            supplement.suites.insert(self.text(&suite), properties);
        }

        // These words were taken from the failures, where a value in capitals looks like the name of a variable.
        let verdict_texts = result.tests.iter().flat_map(|test| test.message.iter().chain(&test.output));
        let texts: Vec<&String> = verdict_texts.chain(&result.error).chain([&result.output]).collect();
        supplement.unset.retain(|word| texts.iter().any(|text| text.contains(word)));
        supplement.reads.names.retain(|name| self.text(name) == *name);
        supplement.fixtures.retain(|name, _| self.text(name) == *name);
        for file in &mut supplement.changed {
            // The client finds a file by the project's folder, which it has sent unmasked anyway.
            let folder = file.ancestors().find(|above| cwd.starts_with(above)).unwrap_or(Path::new(""));
            let below = file.strip_prefix(folder).unwrap_or(file);
            *file = folder.join(self.text(&below.to_string_lossy()));
        }

        // What can't be read can't be masked. The controller then makes its reports from the verdicts.
        let recording = self.recording(&supplement.recording);
        supplement.is_truncated |= recording.is_none();
        supplement.recording = recording.unwrap_or_default();
    }

    /// Masks a recording, which is one zlib stream with a record in each chunk (`python/holdfast_plugin/wire.py`).
    fn recording(&self, chunks: &[String]) -> Option<Vec<String>> {
        let mut unpacker = Decompress::new(true);
        let mut packer = ZlibEncoder::new(Vec::new(), Compression::default());
        let mut masked = Vec::new();
        for chunk in chunks {
            let record = unpack(&mut unpacker, &BASE64_STANDARD.decode(chunk).ok()?)?;
            packer.write_all(self.record(&record)?.as_bytes()).ok()?;
            packer.flush().ok()?;
            masked.push(BASE64_STANDARD.encode(std::mem::take(packer.get_mut())));
        }
        Some(masked)
    }

    /// Masks the strings of a record. It is not parsed as a whole, because Python's JSON may contain `NaN`.
    fn record(&self, record: &str) -> Option<String> {
        // A record begins with its kind, which may be followed by the name of its test.
        let leading_names = match record.split('"').nth(1)? {
            // This is a database of paths and line numbers, which a replacement would break.
            "coverage" => return Some(record.to_owned()),
            "test" | "junit" => 2,
            _ => 1,
        };

        let mut masked = String::new();
        let mut rest = record;
        for position in 0.. {
            let Some(start) = rest.find('"') else { break };
            let end = start + literal_length(&rest[start..])?;
            let literal = &rest[start..end];
            masked.push_str(&rest[..start]);
            rest = &rest[end..];

            let is_field = rest.starts_with(':')
                && literal.chars().all(|c| c.is_ascii_lowercase() || "\"_$".contains(c));
            if position < leading_names || is_field {
                masked.push_str(literal);
            } else {
                masked.push_str(&self.literal(literal)?);
            }
        }
        Some(masked + rest)
    }

    /// Masks one string of JSON.
    fn literal(&self, literal: &str) -> Option<String> {
        let mut reader = serde_json::Deserializer::from_str(literal);
        let text = serde::Deserializer::deserialize_bytes(&mut reader, LossyText).ok()?;
        let masked = self.text(&text);
        if masked == text { Some(literal.to_owned()) } else { serde_json::to_string(&masked).ok() }
    }
}

/// Reads a string of JSON that may have lone surrogates, which Python makes of output that is not UTF-8.
struct LossyText;

impl serde::de::Visitor<'_> for LossyText {
    type Value = String;

    fn expecting(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.write_str("a string")
    }

    fn visit_bytes<E>(self, bytes: &[u8]) -> Result<String, E> {
        Ok(String::from_utf8_lossy(bytes).into_owned())
    }
}

fn texts_of(properties: &mut Properties) -> impl Iterator<Item = &mut String> {
    properties.iter_mut().flat_map(|(name, value)| [name, value])
}

/// The length of the string with which `json` begins, including its quotes.
fn literal_length(json: &str) -> Option<usize> {
    let mut at = 1;
    loop {
        match json.as_bytes().get(at)? {
            b'"' => return Some(at + 1),
            b'\\' => at += 2,
            _ => at += 1,
        }
    }
}

/// Unpacks the next chunk of a stream.
fn unpack(stream: &mut Decompress, chunk: &[u8]) -> Option<String> {
    let start = stream.total_in();
    let mut record = Vec::new();
    while record.len() <= MAX_RECORD_BYTES {
        let read_bytes = (stream.total_in() - start) as usize;
        let written_bytes = record.len();
        record.reserve(4096);
        stream.decompress_vec(&chunk[read_bytes..], &mut record, FlushDecompress::Sync).ok()?;
        if record.len() == written_bytes && stream.total_in() - start == read_bytes as u64 {
            return String::from_utf8(record).ok();
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;
    use serde_json::json;

    #[test]
    fn a_record_keeps_its_structure_and_its_tests_name() {
        let record = r#"["test",["test_traceback",{"reprtraceback":["a traceback","\udcff",NaN]}]]"#;

        let masked = Mask::new(["traceback"]).record(record).unwrap();

        assert_eq!(masked, record.replace("a traceback", "a ***"));
    }

    #[test]
    fn a_changed_file_is_masked_below_the_folder_of_the_run() {
        let mut report = BatchReport::default();
        report.supplement.changed = vec!["/hunter22/Jm4x/Q7pL+a2/out.txt".into()];

        Mask::new(["hunter22", "Jm4x/Q7pL+a2"]).report(&mut report, Path::new("/hunter22/tests"));

        assert_eq!(report.supplement.changed, [Path::new("/hunter22/***/out.txt")]);
    }

    #[test]
    fn a_recording_that_cannot_be_read_is_dropped() {
        let mut report = BatchReport::default();
        report.supplement.recording = vec![BASE64_STANDARD.encode("no zlib stream")];

        Mask::new(["hunter22"]).report(&mut report, Path::new("/shop"));

        assert!(report.supplement.recording.is_empty() && report.supplement.is_truncated);
    }

    proptest! {
        #![proptest_config(crate::seeded(16))]

        #[test]
        fn each_chunk_comes_back_with_only_the_value_replaced(text in "\\PC{0,20}", repeats in 0..4000_usize) {
            let record = |value: &str| json!(["log", text.repeat(repeats) + value]).to_string();
            let mut packer = ZlibEncoder::new(Vec::new(), Compression::fast());
            let chunks = [(); 2].map(|()| {
                packer.write_all(record("hunter\"22").as_bytes()).unwrap();
                packer.flush().unwrap();
                BASE64_STANDARD.encode(std::mem::take(packer.get_mut()))
            });

            let masked = Mask::new(["hunter\"22"]).recording(&chunks).unwrap();

            let mut stream = Decompress::new(true);
            let unpacked = masked.iter().map(|chunk| unpack(&mut stream, &BASE64_STANDARD.decode(chunk).unwrap()));
            prop_assert_eq!(Vec::from_iter(unpacked), vec![Some(record("***")); 2]);
        }
    }
}
