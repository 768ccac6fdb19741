//! Runs one function over many items on a few threads.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

/// The results, in the order of the items. After an error no further item is begun, so the list may be shorter.
pub(crate) fn try_map<Item: Sync, Done: Send, Error: Send>(
    items: &[Item],
    threads: usize,
    work: impl Fn(&Item) -> Result<Done, Error> + Sync,
) -> Vec<Result<Done, Error>> {
    let next = AtomicUsize::new(0);
    let has_failed = AtomicBool::new(false);
    let take_items = || {
        let mut results = Vec::new();
        while !has_failed.load(Ordering::Relaxed) {
            let position = next.fetch_add(1, Ordering::Relaxed);
            let Some(item) = items.get(position) else { break };
            let result = work(item);
            has_failed.fetch_or(result.is_err(), Ordering::Relaxed);
            results.push((position, result));
        }
        results
    };

    let mut results = std::thread::scope(|scope| {
        let helpers: Vec<_> = (1..threads.min(items.len())).map(|_| scope.spawn(take_items)).collect();
        let mut results = take_items();
        for helper in helpers {
            results.extend(helper.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        }
        results
    });
    results.sort_unstable_by_key(|(position, _)| *position);
    results.into_iter().map(|(_, result)| result).collect()
}
