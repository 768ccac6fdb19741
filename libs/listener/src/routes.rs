//! What answers a request: a router, and optionally a shortcut past it for the busiest route.

use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either};
use std::sync::Arc;
use tower::Service;

/// Starts to answer a request, or returns it for the router.
pub type Shortcut = Arc<dyn Fn(Request) -> Result<BoxFuture<'static, Response>, Request> + Send + Sync>;

#[derive(Clone)]
pub struct Routes {
    pub router: Router,
    pub shortcut: Option<Shortcut>,
}

impl From<Router> for Routes {
    fn from(router: Router) -> Routes {
        Routes { router, shortcut: None }
    }
}

impl Routes {
    /// `annotate` adds the extensions that handlers use; the shortcut gets none.
    pub fn answer(
        &self,
        request: Request,
        annotate: &dyn Fn(&mut Request),
    ) -> impl Future<Output = Response> + use<> {
        let taken = match &self.shortcut {
            Some(shortcut) => shortcut(request),
            None => Err(request),
        };
        match taken {
            Ok(answer) => Either::Left(answer),
            Err(mut request) => {
                annotate(&mut request);
                // A router is always ready.
                Either::Right(self.router.clone().call(request).map(|Ok(response)| response))
            }
        }
    }
}
