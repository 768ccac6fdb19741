//! Encodes the state machine as a snapshot, and decodes it again.
//!
//! A snapshot begins with a magic string (8 bytes) and a version (u16). Blocks of about 1 MiB follow. Each block
//! has its uncompressed and its compressed length (u32 each), the xxh3-64 hash of the compressed bytes, and then
//! the LZ4-compressed bytes.
//!
//! A block contains complete records, encoded with postcard. The records come in this order: the head, worker holds
//! and token revocations if there are any, workers, runs, tasks, and an end record with the number of tasks. Each
//! [`Demand`] is written once, before the first task that has it. Equal machines produce equal bytes.
//!
//! The encoder reads from a [`Cut`], which is a view of the machine as of one log entry. So it needs no lock on the
//! machine, and no more memory than a block. It adds up the hashes of the tasks as it goes. If the sum does not
//! match the checksum that was taken with the cut, memory is damaged and the encoder fails.
//!
//! The decoder trusts nothing. It checks the magic string, version, lengths and hashes first, and then the bounds
//! of every number. Finally it compares the stored checksum with the checksum of the decoded records. Hostile bytes
//! cause a [`SnapshotError`], never a panic.
//!
//! The *head*, which error messages call the header, is the record with the machine's counters and settings. A *demand*
//! is what a task requires of a worker: its type, labels and resources.

use super::Machine;
use super::cut::{Cut, CutSum, CutTasks};
use super::queue::Demand;
use super::records::{Builder, Head, Item, ItemRef, TaskRef, WorkerBody, format1};
use super::version::MACHINE_VERSION;
use std::collections::BTreeMap;
use std::io::Read;
use std::sync::Arc;
use xxhash_rust::xxh3::xxh3_64;

const MAGIC: &[u8; 8] = b"HOLDFAST";
/// The snapshot version that this program writes. It also reads version 2, whose records are in the old format 1.
pub const SNAPSHOT_VERSION: u16 = 4;
/// The size of the two lengths and the hash with which each block begins.
const BLOCK_PREFIX_BYTES: usize = 4 + 4 + 8;
/// A block ends after the record that brings it to this size.
const BLOCK_BYTES: usize = 1024 * 1024;
/// The largest valid block. It leaves room for the largest records: a task with its config, result and errors, and
/// the head with all named leases.
const BLOCK_BOUND_BYTES: usize = 64 * 1024 * 1024;
/// One byte of LZ4 expands to at most this many bytes. A block that claims more is refused before memory is
/// allocated for it.
const LZ4_MAX_EXPANSION: usize = 255;

/// Why a snapshot could not be read or written.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum SnapshotError {
    /// The bytes don't begin as a snapshot does.
    #[error("the bytes are not a snapshot of a machine")]
    Foreign,
    /// A newer program wrote it.
    #[error(
        "the snapshot has version {found}, this program reads version {SNAPSHOT_VERSION}: update the program"
    )]
    Newer { found: u16 },
    /// Its machine has a version that this program does not know.
    #[error(
        "the snapshot has machine version {found}, this program supports up to {MACHINE_VERSION}: update the program"
    )]
    Machine { found: u32 },
    /// An older program wrote it.
    #[error(
        "the snapshot has version {found}, this program reads version {SNAPSHOT_VERSION}: use the program that wrote it"
    )]
    Older { found: u16 },
    /// The snapshot is truncated.
    #[error("the snapshot is truncated after byte {at}")]
    Short {
        /// Where the last complete block ends.
        at: u64,
    },
    /// There is data after its end.
    #[error("the snapshot has extra bytes after its end at byte {at}")]
    Long {
        /// Where it should end.
        at: u64,
    },
    /// A block does not match its hash.
    #[error("the snapshot is damaged in the block at byte {at}: its hash does not match")]
    Damaged {
        /// Where the block begins.
        at: u64,
    },
    /// A block can't be read.
    #[error("the snapshot can't be decoded: {0}")]
    Malformed(String),
    /// The records contradict each other.
    #[error("the snapshot contradicts itself: {0}")]
    Inconsistent(String),
    /// Reading the bytes failed.
    #[error("the snapshot can't be read: {0}")]
    Unreadable(String),
}

/// Turns a [`Cut`] into bytes, block by block.
#[derive(Debug)]
pub struct SnapshotEncoder {
    /// The finished bytes that the caller has not taken yet.
    out: Vec<u8>,
    /// The uncompressed records of the current block.
    block: Vec<u8>,
    /// The demands written so far, each with the index by which tasks refer to it.
    demand_indexes: BTreeMap<Arc<Demand>, u32>,
    /// The number of tasks written so far.
    tasks: u64,
    /// Adds up the records' hashes, for comparison with the cut's checksum.
    sum: CutSum,
}

impl SnapshotEncoder {
    /// Starts a snapshot by encoding everything in the cut except the tasks.
    pub fn new(cut: &Cut) -> Self {
        let mut out = Vec::with_capacity(BLOCK_BYTES);
        out.extend_from_slice(MAGIC);
        out.extend_from_slice(&SNAPSHOT_VERSION.to_le_bytes());
        let mut encoder = SnapshotEncoder {
            out,
            block: Vec::with_capacity(BLOCK_BYTES * 2),
            demand_indexes: BTreeMap::new(),
            tasks: 0,
            sum: CutSum::new(cut),
        };

        encoder.put(&ItemRef::Head(&cut.head));
        if !cut.holds.is_unused() {
            encoder.put(&ItemRef::Holds(&cut.holds));
        }
        if !cut.revocations.by_id().is_empty() {
            encoder.put(&ItemRef::Revocations(cut.revocations.by_id()));
        }
        for worker in &cut.workers {
            encoder.put(&ItemRef::Worker(WorkerBody::of(worker)));
        }
        for run in &cut.runs {
            encoder.put(&ItemRef::Run(run));
        }
        encoder
    }

    /// Encodes more tasks. They must be added in the order in which the cut returns them.
    pub fn add(&mut self, tasks: &CutTasks) {
        self.sum.add(tasks);
        for task in &tasks.0 {
            let unused_index = self.demand_indexes.len() as u32;
            let demand_index = match self.demand_indexes.get(&task.spec.demand) {
                Some(demand_index) => *demand_index,
                None => {
                    self.put(&ItemRef::Demand(&task.spec.demand));
                    self.demand_indexes.insert(Arc::clone(&task.spec.demand), unused_index);
                    unused_index
                }
            };
            self.put(&ItemRef::Task(TaskRef::of(task, demand_index)));
            self.tasks += 1;
        }
    }

    /// Takes the blocks that are complete so far.
    pub fn take(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.out)
    }

    /// Ends the snapshot and returns its remaining bytes. Fails if the records do not match the checksum of the
    /// cut.
    pub fn finish(mut self) -> Result<Vec<u8>, SnapshotError> {
        self.put(&ItemRef::End { tasks: self.tasks });
        self.finish_block();
        self.sum.finish().map_err(SnapshotError::Inconsistent)?;
        Ok(self.out)
    }

    /// Appends a record to the current block, and finishes the block if it is full.
    fn put(&mut self, item: &ItemRef) {
        // Serialising plain structs into memory has no failure.
        let _ = postcard::to_extend(item, &mut self.block);
        if self.block.len() >= BLOCK_BYTES {
            self.finish_block();
        }
    }

    /// Compresses the current block and appends it to the output.
    fn finish_block(&mut self) {
        let packed = lz4_flex::block::compress(&self.block);
        self.out.extend_from_slice(&(self.block.len() as u32).to_le_bytes());
        self.out.extend_from_slice(&(packed.len() as u32).to_le_bytes());
        self.out.extend_from_slice(&xxh3_64(&packed).to_le_bytes());
        self.out.extend_from_slice(&packed);
        self.block.clear();
    }
}

impl Machine {
    /// Encodes the whole machine in one call.
    pub fn encode_snapshot(&self) -> Vec<u8> {
        // A cut's id serves only to read its tasks in steps. This function reads them directly, so any id will do.
        let mut encoder = SnapshotEncoder::new(&self.cut_of(0));
        for task in self.tasks.all() {
            encoder.add(&CutTasks(vec![task.clone()]));
        }
        let mut bytes = encoder.take();
        // If the checksum does not match, the last block is left out, so the reader finds the snapshot invalid.
        bytes.extend(encoder.finish().unwrap_or_default());
        bytes
    }

    /// Decodes the bytes that [`Machine::encode_snapshot`] returned.
    pub fn decode_snapshot(bytes: &[u8]) -> Result<Machine, SnapshotError> {
        Machine::read_snapshot(bytes)
    }

    /// Reads a snapshot that a [`SnapshotEncoder`] wrote.
    pub fn read_snapshot(from: impl Read) -> Result<Machine, SnapshotError> {
        let mut blocks = Blocks::open(from)?;
        let mut builder: Option<Builder> = None;

        while let Some(block) = blocks.next_block()? {
            let mut rest = block.as_slice();
            while !rest.is_empty() {
                let decoded = if blocks.is_format1 {
                    format1::take_item(rest)
                } else {
                    postcard::take_from_bytes(rest)
                };
                let (item, after) = decoded.map_err(|error| SnapshotError::Malformed(error.to_string()))?;
                rest = after;

                if let Item::End { tasks } = item {
                    let Some(builder) = builder else {
                        return Err(SnapshotError::Inconsistent("it has no header".into()));
                    };
                    if !rest.is_empty() {
                        return Err(SnapshotError::Malformed(format!("{} bytes after the end", rest.len())));
                    }
                    blocks.expect_end()?;
                    return builder.finish(tasks, blocks.is_format1);
                }

                if let Item::Head(head) = &item
                    && head.version > MACHINE_VERSION
                {
                    return Err(SnapshotError::Machine { found: head.version });
                }
                add_record(&mut builder, item).map_err(SnapshotError::Inconsistent)?;
            }
        }

        // The bytes ran out before the end record.
        Err(SnapshotError::Short { at: blocks.at })
    }
}

/// Adds a record to the builder. The first record must be the head, which creates the builder.
fn add_record(builder: &mut Option<Builder>, item: Item) -> Result<(), String> {
    match (builder, item) {
        (builder @ None, Item::Head(head)) => {
            *builder = Some(Builder::new(Head::clone(&head))?);
            Ok(())
        }
        (Some(_), Item::Head(_)) => Err("it has two headers".into()),
        (None, _) => Err("it does not begin with its header".into()),
        (Some(builder), Item::Worker(worker)) => builder.add_worker(worker),
        (Some(builder), Item::Run(run)) => builder.add_run(*run),
        (Some(builder), Item::Demand(demand)) => {
            builder.add_demand(demand);
            Ok(())
        }
        (Some(builder), Item::Holds(holds)) => {
            builder.set_holds(holds);
            Ok(())
        }
        (Some(builder), Item::Revocations(by_id)) => {
            builder.set_revocations(by_id);
            Ok(())
        }
        (Some(builder), Item::Task(task)) => builder.add_task(task),
        (Some(_), Item::End { .. }) => Ok(()),
    }
}

/// Reads block after block.
struct Blocks<R> {
    from: R,
    /// The byte offset of the next block.
    at: u64,
    is_format1: bool,
}

impl<R: Read> Blocks<R> {
    /// Reads and checks the magic string and the version.
    fn open(mut from: R) -> Result<Self, SnapshotError> {
        let mut start = [0; 10];
        let count = read_full(&mut from, &mut start)?;
        if count < 10 || &start[..8] != MAGIC {
            return Err(SnapshotError::Foreign);
        }
        let found = u16::from_le_bytes([start[8], start[9]]);
        match found {
            SNAPSHOT_VERSION | format1::SNAPSHOT_VERSION => {
                Ok(Blocks { from, at: 10, is_format1: found == format1::SNAPSHOT_VERSION })
            }
            _ if found < SNAPSHOT_VERSION => Err(SnapshotError::Older { found }),
            _ => Err(SnapshotError::Newer { found }),
        }
    }

    /// The content of the next block; none at the end of the bytes.
    fn next_block(&mut self) -> Result<Option<Vec<u8>>, SnapshotError> {
        let at = self.at;
        let mut prefix = [0; BLOCK_PREFIX_BYTES];
        match read_full(&mut self.from, &mut prefix)? {
            0 => return Ok(None),
            BLOCK_PREFIX_BYTES => {}
            _ => return Err(SnapshotError::Short { at }),
        }

        // The hash does not cover the two lengths, so they are checked before they size any buffer.
        let u32_at = |i: usize| u32::from_le_bytes([prefix[i], prefix[i + 1], prefix[i + 2], prefix[i + 3]]);
        let length = u32_at(0) as usize;
        let packed_length = u32_at(4) as usize;
        let max_packed_length = lz4_flex::block::get_maximum_output_size(length);
        let max_length = packed_length.saturating_mul(LZ4_MAX_EXPANSION);
        if length == 0 || length > BLOCK_BOUND_BYTES.min(max_length) || packed_length > max_packed_length {
            return Err(SnapshotError::Malformed(format!("a block at byte {at} of {length} bytes")));
        }

        // The length may still be false, so the buffer grows only as bytes arrive.
        let mut packed = Vec::with_capacity(packed_length.min(BLOCK_BYTES));
        let count = self.from.by_ref().take(packed_length as u64).read_to_end(&mut packed);
        if count.map_err(|error| SnapshotError::Unreadable(error.to_string()))? < packed_length {
            return Err(SnapshotError::Short { at });
        }

        let mut hash = [0; 8];
        hash.copy_from_slice(&prefix[8..]);
        if xxh3_64(&packed) != u64::from_le_bytes(hash) {
            return Err(SnapshotError::Damaged { at });
        }

        let block = lz4_flex::block::decompress(&packed, length)
            .map_err(|error| SnapshotError::Malformed(format!("a block at byte {at}: {error}")))?;
        if block.len() != length {
            return Err(SnapshotError::Malformed(format!("a block at byte {at} with a different length")));
        }

        self.at += (BLOCK_PREFIX_BYTES + packed_length) as u64;
        Ok(Some(block))
    }

    /// Checks that no bytes follow the last block.
    fn expect_end(&mut self) -> Result<(), SnapshotError> {
        match read_full(&mut self.from, &mut [0])? {
            0 => Ok(()),
            _ => Err(SnapshotError::Long { at: self.at }),
        }
    }
}

/// Fills the buffer as far as there are bytes.
fn read_full(from: &mut impl Read, buffer: &mut [u8]) -> Result<usize, SnapshotError> {
    let mut count = 0;
    while count < buffer.len() {
        match from.read(&mut buffer[count..]) {
            Ok(0) => break,
            Ok(more) => count += more,
            Err(error) if error.kind() == std::io::ErrorKind::Interrupted => {}
            Err(error) => return Err(SnapshotError::Unreadable(error.to_string())),
        }
    }
    Ok(count)
}

/// `Arc<str>` as text.
pub(crate) mod shared_text {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::sync::Arc;

    pub(crate) fn serialize<S: Serializer>(text: &Arc<str>, out: S) -> Result<S::Ok, S::Error> {
        (**text).serialize(out)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Arc<str>, D::Error> {
        Ok(Arc::from(<&str>::deserialize(input)?))
    }
}

/// `Option<Arc<str>>` as optional text.
pub(crate) mod maybe_shared_text {
    use serde::{Deserialize, Deserializer, Serialize, Serializer};
    use std::sync::Arc;

    pub(crate) fn serialize<S: Serializer>(text: &Option<Arc<str>>, out: S) -> Result<S::Ok, S::Error> {
        text.as_deref().serialize(out)
    }

    pub(crate) fn deserialize<'de, D: Deserializer<'de>>(input: D) -> Result<Option<Arc<str>>, D::Error> {
        Ok(Option::<&str>::deserialize(input)?.map(Arc::from))
    }
}
