//! The event stream, which sends a browser each part of its page again when that part has changed.
//!
//! A *fragment* is the HTML of one part of a page, and a *watcher* is a connected browser. The [`Hub`] keeps the newest
//! version of each fragment, with the sequence number of its last change. It sends each watcher the fragments that
//! changed after the last number that the watcher received, in at most one batch per second.
//!
//! So there is no backlog of events that could overflow:
//!
//! - A slow watcher skips the versions that it missed.
//! - A watcher that reconnects with `Last-Event-ID` gets exactly the fragments that changed meanwhile.
//! - A watcher whose id dates from before a restart of the monitor gets a `resync` event, and then every fragment.

use crate::access::PublicUrl;
use crate::pages::RenderedParts;
use axum::response::sse::Event;
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use tokio_stream::wrappers::ReceiverStream;

/// The most streams at once.
pub const MAX_STREAMS: usize = 128;
/// The least time between two batches to one watcher.
const BATCH_INTERVAL: Duration = Duration::from_secs(1);
/// The most events that wait to be sent on one stream. A batch has at most ten events.
const STREAM_BUFFER_EVENTS: usize = 16;

/// Which page is watched.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WatchedPage {
    Cluster,
    /// The page of all nodes.
    Nodes,
    /// The page of the node of that name.
    Node(String),
    /// Any other page. Its stream carries only the verdict and the `round` events.
    Plain,
}

impl WatchedPage {
    /// The ids of the cluster-wide fragments that this page shows.
    const fn fragment_ids(&self) -> &'static [&'static str] {
        match self {
            WatchedPage::Cluster => {
                &["verdict", "findings", "topology", "nodes", "repair", "protection", "day"]
            }
            WatchedPage::Nodes => &["verdict", "nodes", "links"],
            WatchedPage::Node(_) | WatchedPage::Plain => &["verdict"],
        }
    }
}

/// The newest version of a fragment.
#[derive(Debug)]
struct CachedFragment {
    html: Arc<str>,
    /// The sequence number at which the HTML last changed.
    changed_seq: u64,
}

/// Everything that the hub can send.
#[derive(Debug, Default)]
struct State {
    /// The sequence number, which grows whenever fragments are stored.
    seq: u64,
    /// The cluster-wide fragments, by their id.
    cluster: BTreeMap<&'static str, CachedFragment>,
    /// The fragment of each watched node's page, by the node's name.
    nodes: BTreeMap<String, CachedFragment>,
    /// The fields of the `round` event, which ends every batch.
    round: serde_json::Map<String, serde_json::Value>,
    /// When the latest round was published.
    drawn_at: Option<std::time::Instant>,
}

/// Stores the rendered fragments and notifies subscribers.
#[derive(Debug)]
pub struct Hub {
    /// Identifies this start of the monitor.
    boot: String,
    /// The monitor's address behind a reverse proxy, to which the links in fragments are adapted.
    public_url: Option<PublicUrl>,
    state: Mutex<State>,
    /// Wakes the watchers with the newest sequence number.
    changed: watch::Sender<u64>,
    /// How many streams are open.
    streams: AtomicUsize,
    /// Nodes whose pages are watched, and by how many.
    watchers_by_node: Mutex<BTreeMap<String, usize>>,
}

/// Counts as one watcher of a node's page until it is dropped.
struct NodeWatch {
    hub: Arc<Hub>,
    name: String,
}

impl NodeWatch {
    fn begin(hub: &Arc<Hub>, page: &WatchedPage) -> Option<NodeWatch> {
        let WatchedPage::Node(name) = page else { return None };
        *hub.watchers_by_node.lock().entry(name.clone()).or_default() += 1;
        Some(NodeWatch { hub: hub.clone(), name: name.clone() })
    }
}

impl Drop for NodeWatch {
    fn drop(&mut self) {
        let mut watchers = self.hub.watchers_by_node.lock();
        if let Some(count) = watchers.get_mut(&self.name) {
            *count -= 1;
            if *count == 0 {
                watchers.remove(&self.name);
            }
        }
    }
}

/// One of the [`MAX_STREAMS`] slots for a stream. Dropping it frees the slot.
#[derive(Debug)]
pub struct StreamSlot(Arc<Hub>);

impl Drop for StreamSlot {
    fn drop(&mut self) {
        self.0.streams.fetch_sub(1, Ordering::Relaxed);
    }
}

/// A watcher's position, from the id of its last event.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Position {
    /// The watcher has received nothing yet.
    Fresh,
    /// The watcher has received everything up to this sequence number.
    At(u64),
    /// The watcher's last event id is invalid, or dates from before a restart of the monitor.
    Lost,
}

impl Hub {
    /// Creates a hub. `boot` differs with each start of the monitor, and is part of every event id.
    pub fn new(boot: String, public_url: Option<PublicUrl>) -> Arc<Self> {
        let changed = watch::Sender::new(0);
        Arc::new(Hub {
            boot,
            public_url,
            state: Mutex::default(),
            changed,
            streams: AtomicUsize::new(0),
            watchers_by_node: Mutex::default(),
        })
    }

    /// Stores the rendered parts and wakes the watchers. A part counts as changed only if its HTML differs.
    pub fn publish(&self, drawn: RenderedParts) {
        let seq = {
            let mut state = self.state.lock();
            state.seq += 1;
            let seq = state.seq;
            for (id, html) in drawn.cluster {
                store_if_changed(&mut state.cluster, id, html, seq);
            }
            let named: Vec<&String> = drawn.nodes.iter().map(|(name, _)| name).collect();
            state.nodes.retain(|name, _| named.contains(&name));
            for (name, html) in drawn.nodes {
                store_if_changed(&mut state.nodes, name, html, seq);
            }
            state.round = drawn.round;
            state.drawn_at = Some(std::time::Instant::now());
            seq
        };
        self.changed.send_replace(seq);
    }

    /// The nodes whose pages are being watched: only these pages are rendered in each round.
    pub fn watched_nodes(&self) -> BTreeSet<String> {
        self.watchers_by_node.lock().keys().cloned().collect()
    }

    /// Renders a node's page with `draw` and stores it, unless it is stored already. So the first watcher of that page
    /// need not wait for the next round.
    pub fn offer_node(&self, name: &str, draw: impl FnOnce() -> Option<String>) {
        if self.state.lock().nodes.contains_key(name) {
            return;
        }
        let Some(html) = draw() else { return };
        let mut state = self.state.lock();
        state.seq += 1;
        let seq = state.seq;
        store_if_changed(&mut state.nodes, name.to_owned(), html, seq);
    }

    /// Takes a slot for one more stream, if one is free.
    pub fn take_slot(self: &Arc<Self>) -> Option<StreamSlot> {
        let taken = self.streams.try_update(Ordering::Relaxed, Ordering::Relaxed, |open| {
            (open < MAX_STREAMS).then_some(open + 1)
        });
        taken.ok().map(|_| StreamSlot(self.clone()))
    }

    /// Parses the id of a watcher's last event, which has the form `BOOT-SEQ`.
    fn position(&self, last_id: Option<&str>) -> Position {
        let Some(id) = last_id.filter(|id| !id.is_empty()) else { return Position::Fresh };
        let of_this_boot = id.rsplit_once('-').filter(|(boot, _)| *boot == self.boot);
        match of_this_boot.and_then(|(_, seq)| seq.parse::<u64>().ok()) {
            Some(seq) if seq <= self.state.lock().seq => Position::At(seq),
            _ => Position::Lost,
        }
    }

    /// Returns the watcher's new sequence number, and the events for the fragments that changed after `since`.
    ///
    /// Only the last event carries an id, so a watcher that is disconnected mid-batch gets the whole batch again.
    fn batch(&self, page: &WatchedPage, since: u64) -> (u64, Vec<Event>) {
        let state = self.state.lock();
        if state.seq == 0 || state.seq == since {
            return (since, Vec::new());
        }

        let mut events = Vec::new();
        let mut add = |id: &str, fragment: &CachedFragment| {
            if fragment.changed_seq > since {
                let html = self.public_url.as_ref().map(|url| url.localize(&fragment.html));
                events.push(Event::default().event(id).data(html.as_deref().unwrap_or(&fragment.html)));
            }
        };
        for part in page.fragment_ids() {
            if let Some(fragment) = state.cluster.get(part) {
                add(part, fragment);
            }
        }
        if let WatchedPage::Node(name) = page
            && let Some(fragment) = state.nodes.get(name)
        {
            add("node", fragment);
        }

        let mut round = state.round.clone();
        let age_ms = state.drawn_at.map_or(0, |at| at.elapsed().as_millis() as u64);
        round.insert("age_ms".into(), age_ms.into());
        round.insert("boot".into(), self.boot.clone().into());
        let data = serde_json::Value::Object(round).to_string();
        events.push(Event::default().event("round").id(format!("{}-{}", self.boot, state.seq)).data(data));
        (state.seq, events)
    }

    /// Starts the stream of one watcher. It ends when `end` completes or the watcher disconnects.
    pub fn watch(
        self: &Arc<Self>,
        slot: StreamSlot,
        page: WatchedPage,
        last_id: Option<&str>,
        end: impl Future<Output = ()> + Send + 'static,
    ) -> ReceiverStream<Result<Event, !>> {
        let (sender, receiver) = mpsc::channel(STREAM_BUFFER_EVENTS);
        let position = self.position(last_id);
        let hub = self.clone();

        // Register the watch before the task starts, so that the next round already renders the node's page.
        let node_watch = NodeWatch::begin(self, &page);
        tokio::spawn(async move {
            // The task owns both guards, so they are released when the stream ends.
            let _slot = slot;
            let _node_watch = node_watch;
            tokio::select! {
                () = end => {}
                () = sender.closed() => {}
                _ = hub.feed(&page, position, &sender) => {}
            }
        });
        ReceiverStream::new(receiver)
    }

    /// Sends batch after batch until the watcher is gone. The result is an `Option` only so that `?` can end the loop.
    async fn feed(
        &self,
        page: &WatchedPage,
        position: Position,
        sender: &mpsc::Sender<Result<Event, !>>,
    ) -> Option<()> {
        let mut changed = self.changed.subscribe();
        let mut since = match position {
            Position::At(seq) => seq,
            Position::Fresh | Position::Lost => 0,
        };
        if position == Position::Lost {
            sender.send(Ok(Event::default().event("resync").data("everything follows"))).await.ok()?;
        }

        loop {
            let (seq, events) = self.batch(page, since);
            let sent_any = !events.is_empty();
            for event in events {
                sender.send(Ok(event)).await.ok()?;
            }
            since = seq;
            if sent_any {
                tokio::time::sleep(BATCH_INTERVAL).await;
            }
            changed.wait_for(|seq| *seq > since).await.ok()?;
        }
    }
}

/// Stores `html` under `id` as changed at `seq`, unless the same HTML is already stored.
fn store_if_changed<K: Ord>(fragments: &mut BTreeMap<K, CachedFragment>, id: K, html: String, seq: u64) {
    // A carriage return would end a line of the event stream. Replace it with a space, which HTML treats alike.
    let html = if html.contains('\r') { html.replace('\r', " ") } else { html };
    if fragments.get(&id).is_none_or(|known| *known.html != html) {
        fragments.insert(id, CachedFragment { html: html.into(), changed_seq: seq });
    }
}
