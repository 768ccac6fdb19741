//! Querying DuckDB without holding up other requests.
//!
//! Queries block, so they run on dedicated threads, a limited number at once: when the database is slow, the
//! next query is refused instead of filling those threads.

use super::App;
use super::problem::{ApiError, ApiResult};
use super::read::{Consistency, INDEX_LIMIT};
use api::ErrorCode;
use coordinator_store::{Store, StoreError};
use std::sync::Arc;
use std::time::Duration;

/// Queries that may run at once, or wait for each other inside the store.
pub const MAX_QUERIES: usize = 16;
/// How long a query waits for its turn.
const TURN_LIMIT: Duration = Duration::from_secs(5);

impl App {
    /// Queries the store on a dedicated thread.
    pub async fn ask_store<T: Send + 'static>(
        &self,
        ask: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> ApiResult<T> {
        let turn = tokio::time::timeout(TURN_LIMIT, Arc::clone(&self.store_queries).acquire_owned()).await;
        let Ok(Ok(turn)) = turn else {
            let why =
                format!("the limit of {MAX_QUERIES} waiting database queries is reached; try again later");
            return Err(ApiError::new(ErrorCode::Overloaded, why));
        };

        let store = Arc::clone(&self.store);
        let query = tokio::task::spawn_blocking(move || {
            let answer = ask(&store);
            drop(turn);
            answer
        });

        match query.await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(error)) => {
                Err(ApiError::new(ErrorCode::Unavailable, format!("the database can't answer: {error}")))
            }
            Err(error) => {
                Err(ApiError::new(ErrorCode::Internal, format!("the database query failed: {error}")))
            }
        }
    }

    /// Waits until the state machine is fresh enough for the read, and returns the index that the store must reach
    /// for the same read. Returns 0 if the read accepts a store of any age.
    pub async fn index_for_store(&self, consistency: Consistency, min_index: Option<u64>) -> ApiResult<u64> {
        let index = self.catch_up(consistency, min_index).await?;
        let needs_fresh_store = consistency == Consistency::Linearizable || min_index.is_some();
        Ok(if needs_fresh_store { index } else { 0 })
    }

    /// Queries the store once it holds the effects of `index`.
    pub async fn ask_store_at<T: Send + 'static>(
        &self,
        index: u64,
        ask: impl FnOnce(&Store) -> Result<T, StoreError> + Send + 'static,
    ) -> ApiResult<T> {
        self.store_caught_up(index).await?;
        self.ask_store(ask).await
    }

    /// Waits until the store holds the effects of `index`.
    pub async fn store_caught_up(&self, index: u64) -> ApiResult<()> {
        if self.store.applied_index() >= index {
            return Ok(());
        }
        self.ask_store(move |store| store.wait_for(index, INDEX_LIMIT)).await
    }
}
