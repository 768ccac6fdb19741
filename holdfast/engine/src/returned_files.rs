//! Fetches the files that one batch has returned, and says what became of them (`trees::returned`).

use api::ErrorCode;
use cli_base::print;
use client::Client;
use pieces::PieceId;
use std::path::{Path, PathBuf};
use std::time::Duration;
use trees::returned::{FileNames, Manifest, ManifestError, Receipt, RunFolder, Unpacked};

/// How long one node may take for one piece.
const PIECE_LIMIT: Duration = Duration::from_secs(20);

/// A batch whose result has a receipt.
pub struct ReturnedBatch {
    pub task_id: String,
    pub worker: String,
    pub receipt: Receipt,
}

/// What became of the files of a batch.
pub struct Delivery {
    pub folder: PathBuf,
    pub arrived: FileNames,
    /// A sentence for each group of files that did not arrive.
    pub problems: Vec<String>,
    /// Whether the nodes may have files that did not arrive.
    pub is_worth_retrying: bool,
}

#[derive(Debug, thiserror::Error)]
enum FetchError {
    #[error("expired, or lost from the nodes' cache")]
    Lost,
    #[error("more files came back than a run fetches by itself")]
    NoRoom,
    #[error("the nodes that this command knows are of an earlier release, so upgrade them")]
    OutdatedNodes,
    #[error(transparent)]
    Cluster(#[from] client::ClientError),
    #[error(transparent)]
    Piece(#[from] pieces::PieceError),
    #[error(transparent)]
    Manifest(#[from] ManifestError),
    #[error("can't write to {}: {error}", folder.display())]
    Write { folder: PathBuf, error: std::io::Error },
}

impl ReturnedBatch {
    /// Fetches the files if they fit into `room_bytes`, and subtracts their size from it.
    pub async fn fetch(&self, client: &Client, folder: &RunFolder, room_bytes: &mut u64) -> Delivery {
        let Receipt { files, left_out, error, .. } = &self.receipt;
        let (unpacked, fetch_error) = match self.fetch_and_unpack(client, folder, room_bytes).await {
            Ok(unpacked) => (unpacked, FetchError::Lost),
            Err(error) => (Unpacked { lost: files.clone(), ..Unpacked::default() }, error),
        };

        // If the worker could not send everything, that explains a missing piece.
        let is_worth_retrying = !matches!(fetch_error, FetchError::Lost);
        let why_lost = match error {
            Some(workers_error) if !is_worth_retrying => workers_error.clone(),
            _ => fetch_error.to_string(),
        };

        let worker = &self.worker;
        let mut problems = Vec::new();
        if unpacked.lost.count > 0 {
            problems.push(format!("{} did not come back from {worker}: {why_lost}", unpacked.lost));
        } else if error.is_some() && files.count == 0 {
            problems.push(format!("the files of a batch did not come back from {worker}: {why_lost}"));
        }
        if left_out.count > 0 {
            problems.push(format!("left on {worker}: {left_out}"));
        }
        if unpacked.refused.count > 0 {
            problems.push(format!("can't write {}", unpacked.refused));
        }
        Delivery {
            folder: folder.path_of(&self.task_id),
            arrived: unpacked.arrived,
            problems,
            is_worth_retrying,
        }
    }

    async fn fetch_and_unpack(
        &self,
        client: &Client,
        folder: &RunFolder,
        room_bytes: &mut u64,
    ) -> Result<Unpacked, FetchError> {
        let manifest_id = self.receipt.manifest.ok_or(FetchError::Lost)?;
        let manifest = Manifest::decode(&fetch_piece(client, manifest_id).await?.ok_or(FetchError::Lost)?)?;
        *room_bytes = room_bytes.checked_sub(manifest.bytes()).ok_or(FetchError::NoRoom)?;

        let mut contents = Vec::new();
        for id in manifest.pieces() {
            contents.push(fetch_piece(client, *id).await?);
        }

        let task_id = self.task_id.clone();
        let target = folder.clone();
        let unpacking = tokio::task::spawn_blocking(move || target.unpack(&task_id, &manifest, &contents));
        let unpacked = unpacking.await.unwrap_or_else(|aborted| Err(aborted.into()));
        unpacked.map_err(|error| FetchError::Write { folder: folder.path(), error })
    }
}

/// Returns the content of a piece, or `None` if no node has it.
async fn fetch_piece(client: &Client, id: PieceId) -> Result<Option<Vec<u8>>, FetchError> {
    match client.with_deadline(PIECE_LIMIT).get_returned_piece(&id.to_string()).await {
        Ok(packed) => Ok(Some(pieces::unpack(id, &packed)?)),
        Err(error) if error.code() == Some(ErrorCode::UnknownPiece) => Ok(None),
        Err(error) if error.code() == Some(ErrorCode::UnknownEndpoint) => Err(FetchError::OutdatedNodes),
        Err(error) => Err(error.into()),
    }
}

impl Delivery {
    /// Gives the path of a single file, or the folder and the first names of several.
    pub fn describe(&self) -> String {
        match &self.arrived.first[..] {
            [only] => shown_path(&self.folder.join(only)),
            _ => format!("{} has {}", shown_path(&self.folder), one_line(&self.arrived.to_string())),
        }
    }
}

/// Formats a path so that it can be opened from the working directory.
pub fn shown_path(path: &Path) -> String {
    let cwd = std::env::current_dir().unwrap_or_default();
    one_line(&path.strip_prefix(cwd).unwrap_or(path).to_string_lossy())
}

/// Makes text with names of files safe to print as one line.
pub fn one_line(text: &str) -> String {
    print::visible(text).replace('\n', "\\n")
}
