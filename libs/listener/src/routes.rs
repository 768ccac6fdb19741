//! What answers a request: a router, and optionally a shortcut past it for the busiest route.

use crate::connections::{CertifiedPeer, ConnectionPermit, RemoteAddress};
use axum::Router;
use axum::extract::Request;
use axum::http::Extensions;
use axum::response::Response;
use futures_util::FutureExt;
use futures_util::future::{BoxFuture, Either};
use std::sync::{Arc, OnceLock};
use tower::Service;

/// A fast path that is tried before the router. It returns `Err` with the request if the router has to answer.
pub type Shortcut = Arc<dyn Fn(Request) -> Result<BoxFuture<'static, Response>, Request> + Send + Sync>;

/// The router and the shortcut with which a listener answers requests.
#[derive(Clone)]
pub struct Routes {
    pub router: Router,
    pub shortcut: Option<Shortcut>,
    /// Routes that replace these as soon as the cell is set, even on connections that are already open.
    successor: Option<Arc<OnceLock<Routes>>>,
}

impl From<Router> for Routes {
    fn from(router: Router) -> Routes {
        Routes { router, shortcut: None, successor: None }
    }
}

impl Routes {
    /// Returns routes that answer as these do until `successor` is set, and as the successor does afterwards.
    pub fn until(self, successor: Arc<OnceLock<Routes>>) -> Routes {
        Routes { successor: Some(successor), ..self }
    }

    /// Answers a request that has already passed through another router, as while a node is starting.
    pub fn answer_again(&self, request: Request) -> impl Future<Output = Response> + use<> {
        let (mut parts, body) = request.into_parts();

        // Keep only the connection's extensions. The first router has stored its path parameters in an extension, and
        // this router would add to them instead of replacing them.
        let earlier = std::mem::take(&mut parts.extensions);
        copy_extension::<RemoteAddress>(&earlier, &mut parts.extensions);
        copy_extension::<CertifiedPeer>(&earlier, &mut parts.extensions);
        copy_extension::<ConnectionPermit>(&earlier, &mut parts.extensions);
        copy_extension::<hyper::upgrade::OnUpgrade>(&earlier, &mut parts.extensions);
        self.answer(Request::from_parts(parts, body), &|_| {})
    }

    /// Answers a request through the shortcut or the router. `annotate` adds the extensions that handlers use, and is
    /// called only if the request goes to the router.
    pub fn answer(
        &self,
        request: Request,
        annotate: &dyn Fn(&mut Request),
    ) -> impl Future<Output = Response> + use<> {
        let current = self.successor.as_deref().and_then(OnceLock::get).unwrap_or(self);
        let shortcut_answer = match &current.shortcut {
            Some(shortcut) => shortcut(request),
            None => Err(request),
        };
        match shortcut_answer {
            Ok(answer) => Either::Left(answer),
            Err(mut request) => {
                annotate(&mut request);
                // A router is always ready.
                Either::Right(current.router.clone().call(request).map(|Ok(response)| response))
            }
        }
    }
}

fn copy_extension<T: Clone + Send + Sync + 'static>(from: &Extensions, to: &mut Extensions) {
    if let Some(extension) = from.get::<T>() {
        to.insert(extension.clone());
    }
}
