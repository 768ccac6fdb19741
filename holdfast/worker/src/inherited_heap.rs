//! Frees the [reaper](super::reaper)'s copy of the worker's heap.
//!
//! A fork shares its memory pages with the worker, but keeps the old content of every page that the worker changes
//! later. While the worker receives a project, this wastes megabytes per task.
//!
//! Only the arenas of glibc's `malloc` are freed, because they are known to hold nothing but allocations, which a reaper
//! never uses. With another allocator nothing matches, and the copy stays.

#![allow(unsafe_code)] // The standard library can't discard pages.

use rustix::fs::{Mode, OFlags};
use std::ops::Range;

/// glibc reserves this much for an arena, at a multiple of it. The part that is not in use yet has no permissions.
const ARENA_BYTES: usize = 64 << 20;
/// The line of an anonymous mapping is shorter than this.
const MAX_LINE_BYTES: usize = 128;

/// Returns the pages of glibc's arenas to the kernel. Makes system calls only, and does nothing if `/proc` can't be
/// read.
///
/// # Safety
///
/// The process must have one thread, and must never again use the allocator or anything that it has allocated.
pub unsafe fn discard() {
    let Ok(maps) = rustix::fs::open(c"/proc/self/maps", OFlags::RDONLY, Mode::empty()) else { return };

    // The lines are assembled in a fixed buffer, because this function must not allocate. A longer line counts as empty.
    // An arena takes two lines: its writable part, and then the reserved rest.
    let mut chunk = [0_u8; 4096];
    let mut line = [0_u8; MAX_LINE_BYTES];
    let mut length = 0;
    let mut previous_writable = None;
    while let Ok(count @ 1..) = rustix::io::read(&maps, &mut chunk[..]) {
        for &byte in &chunk[..count] {
            if byte != b'\n' {
                if let Some(cell) = line.get_mut(length) {
                    *cell = byte;
                }
                length += 1;
                continue;
            }

            let text = line.get(..length).and_then(|bytes| str::from_utf8(bytes).ok()).unwrap_or_default();
            if let Some(used) = previous_writable.filter(|used| is_arena(used, text)) {
                // SAFETY: the range holds only allocations, which the caller has given up.
                unsafe { libc::madvise(used.start as *mut _, used.len(), libc::MADV_DONTNEED) };
            }
            previous_writable = anonymous_range(text, "rw-p");
            length = 0;
        }
    }
}

/// Whether a writable mapping and the one on the next line make up an arena.
fn is_arena(used: &Range<usize>, next_line: &str) -> bool {
    let Some(reserve) = anonymous_range(next_line, "---p") else { return false };
    used.start.is_multiple_of(ARENA_BYTES)
        && reserve.start == used.end
        && reserve.end - used.start == ARENA_BYTES
}

/// The addresses on a line of `/proc/self/maps`, if the mapping has these permissions and no name.
fn anonymous_range(line: &str, permissions: &str) -> Option<Range<usize>> {
    let mut fields = line.split_ascii_whitespace();
    let (start, end) = fields.next()?.split_once('-')?;

    // The offset, the device and the inode come before the name.
    if fields.next()? != permissions || fields.nth(3).is_some() {
        return None;
    }
    Some(usize::from_str_radix(start, 16).ok()?..usize::from_str_radix(end, 16).ok()?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_aligned_anonymous_mapping_with_its_reserve_is_an_arena() {
        let matches =
            |first, second| anonymous_range(first, "rw-p").is_some_and(|used| is_arena(&used, second));
        let used = "74000000-74021000 rw-p 00000000 00:00 0 ";
        let reserve = "74021000-78000000 ---p 00000000 00:00 0 ";
        assert!(matches(used, reserve));

        assert!(!matches("74000000-74021000 rw-p 00000000 08:01 7 /lib/libc.so.6", reserve));
        assert!(!matches("74001000-74021000 rw-p 00000000 00:00 0 ", reserve));
        assert!(!matches(used, "74021000-74022000 ---p 00000000 00:00 0 "));
    }
}
