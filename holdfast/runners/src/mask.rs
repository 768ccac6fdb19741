//! PURE. Hides the values of variables that were passed by name.
//!
//! A value seldom appears as it is. A runner escapes it, and cuts it short: pytest prints `'postgres://a...ret@db/shop'`.
//! So a [`Mask`] knows the usual *spellings* of each value, and looks for every *stretch* of [`STRETCH_BYTES`] that a text
//! shares with one. A spelling that is shorter than that must appear whole. Of a stretch that it finds, the mask hides the
//! bytes that belong to a secret part of the value, so a URL keeps its host and loses even a short password.

mod parts;
mod report;
mod spellings;
#[cfg(test)]
mod tests;

use api::variables::PassedNames;
use parts::Part;
use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::io::{self, Read, Write};

/// Shorter values, such as `1` or `true`, are not hidden: they occur by chance.
const MIN_VALUE_CHARS: usize = 8;
/// pytest keeps this much of each end of a value in an assertion. A shorter stretch would hide ordinary words wherever they
/// appear.
const STRETCH_BYTES: usize = 12;
/// The most bytes that a stretch takes in a text, where each of its bytes may be written as `%XX`.
const LOOKAHEAD_BYTES: usize = 3 * STRETCH_BYTES;
/// How much of a file is read at a time. The first block decides whether the file is text.
const BLOCK_BYTES: usize = 64 * 1024;
const REPLACEMENT: &[u8] = b"***";

/// A set of positions, counted from the beginning of a stretch. The lowest bit is the first byte.
type Positions = u64;

/// Replaces secrets with `***`. The default hides nothing.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct Mask {
    /// The stretches to look for, each padded with zeros, with the [`Positions`] of their secret bytes.
    stretches: HashMap<[u8; STRETCH_BYTES], u16>,
    lengths: BTreeSet<usize>,
    /// For each pair of bytes, whether a stretch begins with it. This spares most positions of a text the hashing.
    beginnings: Vec<bool>,
}

impl Mask {
    /// Creates the mask that hides these values.
    pub fn new<'a>(values: impl IntoIterator<Item = &'a str>) -> Mask {
        let mut mask = Mask::default();
        for value in values.into_iter().filter(|value| is_long_enough(value)) {
            mask.add_value(&parts::of(value));
            for secret in parts::inner_secrets(value).iter().filter(|secret| is_long_enough(secret)) {
                mask.add_value(&[Part::secret(secret)]);
            }
        }
        mask
    }

    /// Creates the mask for the variables of a batch or a process, to which the worker has added the passed values.
    pub fn of(env: &BTreeMap<String, String>) -> Mask {
        let Ok(Some(passed)) = PassedNames::from_env(env) else { return Mask::default() };
        Mask::new(passed.names.iter().filter_map(|name| env.get(name)).map(String::as_str))
    }

    /// Returns the value, unless it is a URL without a secret, and the secrets within it, such as a password.
    pub fn secrets_in(value: &str) -> Vec<String> {
        let mut secrets = Vec::from_iter(parts::inner_secrets(value));
        secrets.extend(parts::of(value).iter().any(|part| part.is_secret).then(|| value.to_owned()));
        secrets.retain(|secret| is_long_enough(secret));
        secrets
    }

    /// Whether `text` has the whole of `secret`, in any spelling.
    pub fn is_spelled_in(secret: &str, text: &str) -> bool {
        let decoded = String::from_utf8_lossy(&::program::percent_decode(text)).into_owned();
        let escaped = spellings::ESCAPES.iter().flat_map(|escape| spellings::quotings(&escape(secret)));
        escaped
            .chain(spellings::in_base64(secret))
            .any(|spelling| text.contains(&spelling) || decoded.contains(&spelling))
    }

    /// Makes this mask hide what `other` hides too.
    pub fn extend(&mut self, other: &Mask) {
        self.lengths.extend(&other.lengths);
        for (stretch, secret) in &other.stretches {
            self.insert(*stretch, *secret);
        }
    }

    fn add_value(&mut self, parts: &[Part]) {
        for escape in spellings::ESCAPES {
            let escaped: Vec<_> = parts.iter().map(|part| spellings::quotings(&escape(part.text))).collect();
            for quoting in 0..3 {
                let spelled =
                    parts.iter().zip(&escaped).map(|(part, texts)| Part { text: &texts[quoting], ..*part });
                self.add_spelling(spelled);
            }
        }

        for part in parts.iter().filter(|part| part.is_secret && is_long_enough(part.text)) {
            for spelling in spellings::in_base64(part.text) {
                self.add_spelling([Part::secret(&spelling)]);
            }
        }
    }

    fn add_spelling<'a>(&mut self, parts: impl IntoIterator<Item = Part<'a>>) {
        let flagged = |part: Part<'a>| part.text.bytes().map(move |byte| (byte, part.is_secret));
        let (bytes, are_secret): (Vec<u8>, Vec<bool>) = parts.into_iter().flat_map(flagged).unzip();

        let length = bytes.len().min(STRETCH_BYTES);
        for (stretch, are_secret) in bytes.windows(length).zip(are_secret.windows(length)) {
            let secret = are_secret.iter().rev().fold(0, |bits, is_secret| bits << 1 | u16::from(*is_secret));
            // The indentation of a value is that of any traceback too.
            if secret != 0 && !stretch.trim_ascii().is_empty() {
                self.lengths.insert(length);
                self.insert(padded(stretch), secret);
            }
        }
    }

    fn insert(&mut self, stretch: [u8; STRETCH_BYTES], secret: u16) {
        self.beginnings.resize(1 << 16, false);
        self.beginnings[first_pair(&stretch)] = true;
        *self.stretches.entry(stretch).or_default() |= secret;
    }

    /// Whether there is nothing to hide.
    pub fn is_empty(&self) -> bool {
        self.stretches.is_empty()
    }

    /// Returns `bytes` with the secrets hidden. The result is borrowed if there were none.
    pub fn bytes<'a>(&self, bytes: &'a [u8]) -> Cow<'a, [u8]> {
        if self.is_empty() || (0..bytes.len()).all(|at| self.secret_bytes(&bytes[at..]) == 0) {
            return Cow::Borrowed(bytes);
        }
        Cow::Owned(Pass::default().over(self, bytes, bytes.len()))
    }

    /// Returns `text` with the secrets hidden.
    pub fn text(&self, text: &str) -> String {
        String::from_utf8_lossy(&self.bytes(text.as_bytes())).into_owned()
    }

    /// Hides the secrets in each of these texts.
    pub fn apply<'a>(&self, texts: impl IntoIterator<Item = &'a mut String>) {
        for text in texts {
            if let Cow::Owned(masked) = self.bytes(text.as_bytes()) {
                *text = String::from_utf8_lossy(&masked).into_owned();
            }
        }
    }

    /// Copies a file block by block, with the secrets hidden. A file that is not text keeps its length, so that the offsets
    /// in it stay right.
    pub fn copy(&self, file: &mut dyn Read, masked: &mut dyn Write) -> io::Result<()> {
        if self.is_empty() {
            return io::copy(file, masked).map(drop);
        }

        let mut unread = Vec::new();
        let mut pass = None;
        loop {
            let is_last = file.take(BLOCK_BYTES as u64).read_to_end(&mut unread)? < BLOCK_BYTES;
            let pass =
                pass.get_or_insert_with(|| Pass { keeps_length: !is_text(&unread), ..Pass::default() });

            // A stretch that begins near the end of a block may continue in the next.
            let decided = if is_last { unread.len() } else { unread.len() - LOOKAHEAD_BYTES };
            masked.write_all(&pass.over(self, &unread, decided))?;
            unread.drain(..decided);
            if is_last {
                return Ok(());
            }
        }
    }

    /// The secret bytes of the stretches with which `rest` begins, as it is or with its escapes undone.
    fn secret_bytes(&self, rest: &[u8]) -> Positions {
        let [first, second, ..] = rest else { return 0 };
        if !self.beginnings[first_pair(rest)]
            && !matches!((first, second), (b'%' | b'\\', _) | (_, b'%' | b'\\'))
        {
            return 0;
        }

        let mut unescaped = [0; STRETCH_BYTES];
        let mut sources = [0; STRETCH_BYTES];
        let (mut count, mut at) = (0, 0);
        while count < STRETCH_BYTES && at < rest.len() {
            let (byte, width) = unescape(&rest[at..]);
            unescaped[count] = byte;
            sources[count] = ((1 << width) - 1) << at;
            (count, at) = (count + 1, at + width);
        }

        let found = if at > count { self.look_up(&unescaped[..count]) } else { 0 };
        let in_text = sources.iter().enumerate().filter(|(position, _)| found >> position & 1 == 1);
        in_text.fold(self.look_up(rest), |all, (_, source): (usize, &Positions)| all | source)
    }

    fn look_up(&self, rest: &[u8]) -> Positions {
        let candidates = self.lengths.iter().filter_map(|length| rest.get(..*length));
        let found = candidates.filter_map(|candidate| self.stretches.get(&padded(candidate)));
        found.fold(0, |all, secret| all | Positions::from(*secret))
    }
}

/// Shows nothing of the values.
impl std::fmt::Debug for Mask {
    fn fmt(&self, formatter: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        formatter.debug_struct("Mask").finish_non_exhaustive()
    }
}

/// How far the masking of one text has come.
#[derive(Default)]
struct Pass {
    /// Whether each secret byte becomes a `*`. Otherwise adjacent ones share one [`REPLACEMENT`].
    keeps_length: bool,
    /// Which of the next bytes are known to be secret.
    ahead: Positions,
    was_secret: bool,
}

impl Pass {
    /// Masks the first `count` of `bytes`. The next call begins with the others.
    fn over(&mut self, mask: &Mask, bytes: &[u8], count: usize) -> Vec<u8> {
        let mut masked = Vec::with_capacity(count);
        for at in 0..count {
            self.ahead |= mask.secret_bytes(&bytes[at..]);
            let is_secret = self.ahead & 1 == 1;
            if !is_secret {
                masked.push(bytes[at]);
            } else if self.keeps_length {
                masked.push(b'*');
            } else if !self.was_secret {
                masked.extend_from_slice(REPLACEMENT);
            }
            self.ahead >>= 1;
            self.was_secret = is_secret;
        }
        masked
    }
}

fn is_long_enough(secret: &str) -> bool {
    secret.chars().count() >= MIN_VALUE_CHARS
}

/// Whether a file with this beginning is text. The beginning may end within a character.
fn is_text(beginning: &[u8]) -> bool {
    let is_utf8 = std::str::from_utf8(beginning).err().is_none_or(|error| error.error_len().is_none());
    is_utf8 && !beginning.contains(&0) && !beginning.starts_with(b"%PDF")
}

/// The byte that the beginning of `rest` stands for, and how many bytes it takes there.
fn unescape(rest: &[u8]) -> (u8, usize) {
    let digit = |byte: &u8| char::from(*byte).to_digit(16);
    match rest {
        [b'%', high, low, ..] => match (digit(high), digit(low)) {
            (Some(high), Some(low)) => ((high * 16 + low) as u8, 3),
            _ => (b'%', 1),
        },
        [b'\\', next, ..] if next.is_ascii_punctuation() || *next == b' ' => (*next, 2),
        _ => (rest[0], 1),
    }
}

fn first_pair(bytes: &[u8]) -> usize {
    usize::from(u16::from_be_bytes([bytes[0], bytes[1]]))
}

fn padded(stretch: &[u8]) -> [u8; STRETCH_BYTES] {
    let mut padded = [0; STRETCH_BYTES];
    padded[..stretch.len()].copy_from_slice(stretch);
    padded
}
