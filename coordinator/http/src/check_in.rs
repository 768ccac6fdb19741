//! Check-ins of recovery daemons. Through the nodes, daemons learn of each other and of a pause, also
//! without a quorum, and the monitor learns what they are doing.

use crate::App;
use crate::extract::JsonBody;
use crate::problem::{ApiError, ApiResult};
use api::ErrorCode;
use api::name::{MAX_NODE_ID_BYTES, one_line};
use api::service::{CheckIn, CheckedIn, DaemonContact, MAX_DAEMONS, MAX_NOTE_CHARS, MAX_NOTES, RepairPause};
use axum::Json;
use axum::extract::State;
use coordinator_core::members::checks::MAX_MEMBERS;
use coordinator_node::raft::data_dir::REPAIR_PAUSE;
use parking_lot::Mutex;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

const REMEMBERED: Duration = Duration::from_secs(86_400);
/// No daemon counts this far, and a pause at the end of the range could never be lifted.
const MAX_PAUSE_VERSION: u64 = i64::MAX as u64;

pub(crate) struct Daemons {
    /// The most recent first.
    check_ins: Mutex<Vec<(CheckIn, Instant)>>,
    pause: Mutex<RepairPause>,
    /// The pause in the file; locked while the file is written.
    saved: Arc<tokio::sync::Mutex<RepairPause>>,
    path: PathBuf,
}

impl Daemons {
    pub fn open(data_dir: &Path) -> Daemons {
        let path = data_dir.join(REPAIR_PAUSE);
        // Each daemon keeps the pause too, and brings it again.
        let pause: RepairPause =
            serde_json::from_slice(&std::fs::read(&path).unwrap_or_default()).unwrap_or_default();
        Daemons {
            check_ins: Mutex::default(),
            saved: Arc::new(pause.clone().into()),
            pause: Mutex::new(pause),
            path,
        }
    }

    pub fn contacts(&self) -> Vec<DaemonContact> {
        let mut check_ins = self.check_ins.lock();
        check_ins.retain(|(_, at)| at.elapsed() < REMEMBERED);
        check_ins
            .iter()
            .map(|(check_in, at)| DaemonContact {
                check_in: check_in.clone(),
                age_ms: at.elapsed().as_millis() as u64,
            })
            .collect()
    }

    fn record(&self, check_in: CheckIn) {
        let mut check_ins = self.check_ins.lock();
        check_ins.retain(|(known, _)| known.id != check_in.id);
        check_ins.insert(0, (check_in, Instant::now()));
        check_ins.truncate(MAX_DAEMONS);
    }

    /// Returns the greatest pause, and saves it in the background. If that fails, the next call tries again.
    fn merge_pause(&self, brought: &RepairPause) -> RepairPause {
        let mut pause = self.pause.lock();
        if *brought > *pause {
            pause.clone_from(brought);
        }
        if let Ok(mut saved) = Arc::clone(&self.saved).try_lock_owned()
            && *saved != *pause
        {
            let (path, pause) = (self.path.clone(), pause.clone());
            tokio::task::spawn_blocking(move || {
                program::durable::replace(&path, &serde_json::to_vec(&pause)?).map(|()| *saved = pause)
            });
        }
        pause.clone()
    }
}

pub(crate) async fn check_in(
    State(app): State<App>,
    JsonBody(mut check_in): JsonBody<CheckIn>,
) -> ApiResult<Json<CheckedIn>> {
    sanitize(&mut check_in);
    if check_in.pause.version > MAX_PAUSE_VERSION {
        return Err(ApiError::new(
            ErrorCode::Validation,
            format!("`pause.version` must be at most {MAX_PAUSE_VERSION}"),
        ));
    }
    let pause = app.daemons.merge_pause(&check_in.pause);
    // A caller without an id is no daemon.
    if !check_in.id.is_empty() {
        app.daemons.record(check_in);
    }
    let mut daemons = app.daemons.contacts();
    daemons.iter_mut().for_each(|daemon| daemon.check_in.notes.clear());
    Ok(Json(CheckedIn {
        boot_nonce: app.node.boot_nonce().to_owned(),
        cluster_id: app.node.cluster_id(),
        term: app.node.view().term,
        trouble: crate::service::trouble(&app),
        pause,
        daemons,
    }))
}

fn sanitize(check_in: &mut CheckIn) {
    let clean = |text: &mut String| *text = one_line(text, MAX_NOTE_CHARS);
    let CheckIn { id, host, listen, pause, notes } = check_in;
    [id, host, listen].into_iter().chain(&mut pause.why).for_each(clean);
    notes.truncate(MAX_NOTES);
    notes.shrink_to_fit();
    for note in notes {
        note.nodes =
            note.nodes.iter().take(MAX_MEMBERS).map(|node| one_line(node, MAX_NODE_ID_BYTES)).collect();
        [&mut note.cause, &mut note.status]
            .into_iter()
            .chain(&mut note.host_evidence)
            .chain(&mut note.retry)
            .for_each(clean);
    }
}
