//! The state that the monitor's rounds write and its request handlers read.

use crate::access::Gate;
use crate::config::{Links, MonitorConfig};
use crate::daemon::AuditFeed;
use crate::history::{History, HistoryError};
use crate::http::view::{CoordinatorReader, KeptTrends};
use crate::incidents::{IncidentRecord, listing};
use crate::last_lines::LastLines;
use crate::metrics::{MetricsError, MonitorMetrics};
use crate::pages::{self, PageModel};
use crate::stream::Hub;
use api::run::RunPage;
use jiff::Timestamp;
use parking_lot::RwLock;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// The state that the rounds share with the request handlers.
#[derive(Debug)]
pub struct Shared {
    /// The time between two rounds.
    pub interval: Duration,
    /// The addresses of Grafana and the other tools that the pages link to.
    pub links: Links,
    pub manual: web::manual::Manual,
    /// Sends the changed parts of pages to the connected browsers.
    pub hub: Arc<Hub>,
    /// The stored measurements, events and incidents.
    pub history: History,
    /// Decides which requests may see the pages. It is unrelated to the recovery daemon's gates.
    pub gate: Gate,
    /// The monitor's own metrics.
    pub metrics: MonitorMetrics,
    /// Cancelled when the monitor shuts down.
    pub end: CancellationToken,
    /// Fetches the data for a page from the nodes.
    pub reader: CoordinatorReader,
    /// The last list of the newest runs that a node returned. The overview keeps showing it when no node answers.
    pub newest_runs: RwLock<Option<Arc<RunPage>>>,
    /// The trends of large projects' tests.
    pub trends: KeptTrends,
    /// The newest lines of the nodes' logs.
    pub last_lines: LastLines,
    /// Carries out what operators ask for.
    pub actions: crate::actions::Actions,
    /// Comparisons of diverged nodes' data, which the next round adds to the incident records.
    pub divergences: parking_lot::Mutex<Vec<api::divergence::Divergence>>,
    /// The latest load of the pools of workers, which the next round adds to the history.
    pub unrecorded_pools: parking_lot::Mutex<Option<api::pool::Pools>>,
    /// The addresses of the daemons and of the metrics endpoints. `None` until the daemons were first asked.
    pub directory: RwLock<Option<crate::directory::Directory>>,
    manual_index: OnceLock<web::manual::Index>,
    /// The result of the latest round.
    latest_model: RwLock<Option<Arc<PageModel>>>,
    /// When the latest round ended, or when the monitor started if none has.
    last_round_at: RwLock<Instant>,
    /// The recovery daemons' latest answers.
    audit: RwLock<Option<AuditFeed>>,
}

impl Shared {
    pub fn new(
        config: &MonitorConfig,
        history: History,
        gate: Gate,
        reader: CoordinatorReader,
        actions: crate::actions::Actions,
        end: CancellationToken,
    ) -> Result<Arc<Self>, MetricsError> {
        let boot_id = format!("{:x}", Timestamp::now().as_nanosecond());
        Ok(Arc::new(Shared {
            interval: config.interval,
            links: config.links.clone(),
            manual: config.manual,
            hub: Hub::new(boot_id, config.access.public_url.clone()),
            history,
            gate,
            metrics: MonitorMetrics::new()?,
            end,
            reader,
            newest_runs: RwLock::default(),
            trends: KeptTrends::default(),
            last_lines: LastLines::default(),
            actions,
            divergences: Default::default(),
            unrecorded_pools: Default::default(),
            directory: RwLock::default(),
            manual_index: OnceLock::new(),
            latest_model: RwLock::default(),
            last_round_at: RwLock::new(Instant::now()),
            audit: RwLock::default(),
        }))
    }

    /// The manual, prepared for searching. The first search prepares it.
    pub fn manual_index(&self) -> &web::manual::Index {
        self.manual_index.get_or_init(|| web::manual::Index::of(&self.manual))
    }

    /// The result of the latest round. `None` until the first round has ended.
    pub fn latest_model(&self) -> Option<Arc<PageModel>> {
        self.latest_model.read().clone()
    }

    /// The newest `limit` incidents that were open between these times, including those that are not stored yet.
    pub(crate) async fn incidents(
        &self,
        from: Timestamp,
        to: Timestamp,
        limit: usize,
    ) -> Result<Vec<IncidentRecord>, HistoryError> {
        let stored = self.history.incidents(from, to, limit).await?;
        let model = self.latest_model();
        let recent = model.as_ref().map_or(&[][..], |model| &model.records[..]);
        Ok(listing::newest(stored, recent, from..to, limit))
    }

    /// The time since the last round ended, or since the start if none has.
    pub fn time_since_last_round(&self) -> Duration {
        self.last_round_at.read().elapsed()
    }

    /// The recovery daemons' latest answers. `None` until the daemons were first asked.
    pub fn audit(&self) -> Option<AuditFeed> {
        self.audit.read().clone()
    }

    /// Stores the recovery daemons' latest answers.
    pub fn note_audit(&self, feed: AuditFeed) {
        *self.audit.write() = Some(feed);
    }

    /// Publishes a round to the metrics, the event streams and the request handlers.
    pub fn publish_round(&self, model: PageModel) {
        self.metrics.show_verdict(&model);
        self.hub.publish(pages::draw(&model, &self.hub.watched_nodes()));
        *self.latest_model.write() = Some(Arc::new(model));
        *self.last_round_at.write() = Instant::now();
    }
}
