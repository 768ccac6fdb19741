//! IO: the pages of operators' actions, such as pausing repairs. A GET shows a form that describes the action, and only
//! the POST of that form carries the action out.
//!
//! An [`Order`] is an action that is ready to be sent: the request to a node or a recovery daemon, and the texts that
//! describe it. An operator logs in at the cluster through the form. The monitor keeps that login's token in a *session*,
//! which a cookie identifies. Only a *local user*, whose browser is on the monitor's own host, may act without a login,
//! and only if no program requires one.

use super::{last_round, message, or_answer, page};
use crate::access::guard::local_path;
use crate::actions::{Action, COOKIE, Choices, Operator, Order, has_no_logins};
use crate::http::{FORM, HTML, Route, html_page};
use crate::pages::{self, PageModel};
use crate::shared::Shared;
use axum::extract::{Form, Path, Query, State};
use axum::http::{HeaderMap, StatusCode, header};
use axum::response::{AppendHeaders, IntoResponse, Response};
use listener::route_table::Describe;
use serde::Deserialize;
use std::sync::Arc;
use web::incidents::ActionPage;

const MAX_FORM_BYTES: usize = 16 * 1024;
/// The lifetime of the session cookie. The token that the session stores expires within this time.
const COOKIE_SECONDS: u64 = 86_400;
/// What a page says in place of a login form that could never succeed.
const NO_LOGINS: &str = "This cluster has no users, so the monitor can't check that you may do this. Run the command \
    below instead. To act from this page, give the nodes users with enable_auth and auth_users.";

pub(super) fn routes() -> Vec<Route> {
    vec![
        html_page("/actions/{action}", "Says what an action would do, and asks for a confirmation.", confirm)
            .reads_at_most(MAX_FORM_BYTES),
        Route::post("/actions/{action}", "Carries out an action with the operator's own login.", act)
            .takes_bytes(FORM)
            .answers(200, "A page with the result.", HTML)
            .reads_at_most(MAX_FORM_BYTES),
    ]
}

/// The fields of an action's form. The page that shows the form takes the same fields from its URL.
#[derive(Default, Deserialize)]
#[serde(default)]
struct Fields {
    /// What the action applies to, such as a worker.
    target: String,
    /// The path of the page from which the operator came.
    back: String,
    note: String,
    /// How long a pause lasts. 0 means until an operator resumes the repairs.
    minutes: u16,
    username: String,
    password: String,
}

/// Builds the order for an action without sending it, or a page that says why the action is not possible.
fn prepare_order(
    shared: &Shared,
    model: &PageModel,
    action: Action,
    fields: &Fields,
    operator_name: &str,
) -> Result<Order, Box<Response>> {
    let minutes = std::num::NonZeroU16::new(fields.minutes);
    action
        .order(model, &Choices { target: &fields.target, note: &fields.note, minutes }, operator_name)
        .map_err(|why| Box::new(message(shared, StatusCode::CONFLICT, "That can't be done now", &why)))
}

/// The page that describes an order and asks for its confirmation. `operator` is none if the visitor must log in first.
fn action_form(
    model: &PageModel,
    action: Action,
    order: &Order,
    fields: &Fields,
    operator: Option<&Operator>,
) -> ActionPage {
    let refusal = match operator {
        None if has_no_logins(model) => Some(NO_LOGINS.to_owned()),
        // A local user acts without a login, so the order carries no login's token.
        Some(operator) if !operator.is_logged_in() => None,
        // The operator is logged in or has yet to log in, so the order would carry a login's token. Refuse the order if
        // its recipient can't be trusted with that token.
        _ => order.reason_to_withhold_token(),
    };

    ActionPage {
        frame: pages::still_frame(model, &order.title),
        effect: order.effect,
        command: order.command.clone(),
        target: fields.target.clone(),
        back: local_path(&fields.back).into(),
        note: matches!(action, Action::Pause | Action::HoldWorker).then(|| fields.note.clone()),
        minutes: (action == Action::Pause).then_some(fields.minutes),
        operator: operator.map(|operator| operator.name.clone()),
        is_logged_in: operator.is_some_and(Operator::is_logged_in),
        can_confirm: refusal.is_none(),
        failure: refusal,
        result: None,
    }
}

/// Shows the form of an action. Nothing is carried out.
async fn confirm(
    State(shared): State<Arc<Shared>>,
    Path(action): Path<Action>,
    headers: HeaderMap,
    Query(fields): Query<Fields>,
) -> Response {
    let model = or_answer!(last_round(&shared));
    // This order is only described and never sent, so it needs no operator's name.
    let order = or_answer!(prepare_order(&shared, &model, action, &fields, ""));
    let operator = shared.actions.operator(&headers, &model);
    page(StatusCode::OK, &action_form(&model, action, &order, &fields, operator.as_ref()))
}

/// An operator who may act.
struct Admitted {
    operator: Operator,
    /// The secret for the session's cookie, if this request has started the session.
    new_session_secret: Option<String>,
}

/// Admits the sender of a form who has a session or is a local user. Any other sender is logged in with the form's name
/// and password. An error says why the sender may not act.
async fn admit(
    shared: &Shared,
    model: &PageModel,
    headers: &HeaderMap,
    fields: &Fields,
) -> Result<Admitted, String> {
    if let Some(operator) = shared.actions.operator(headers, model) {
        return Ok(Admitted { operator, new_session_secret: None });
    }
    if has_no_logins(model) {
        return Err(NO_LOGINS.to_owned());
    }
    if fields.username.is_empty() {
        return Err("Log in to act.".to_owned());
    }

    let (operator, secret) = shared.actions.log_in(model, &fields.username, &fields.password).await?;
    Ok(Admitted { operator, new_session_secret: Some(secret) })
}

/// Carries out the action of a submitted form. If the operator has no session yet, the form's login starts one.
async fn act(
    State(shared): State<Arc<Shared>>,
    Path(action): Path<Action>,
    headers: HeaderMap,
    Form(fields): Form<Fields>,
) -> Response {
    // Require an `Origin` header. If there is one, `login::check` has already verified that it names this monitor.
    if !headers.contains_key(header::ORIGIN) {
        return message(
            &shared,
            StatusCode::FORBIDDEN,
            "Nothing was done",
            "An action must come from a page of this monitor. In a script, use the holdfast command.",
        );
    }

    let model = or_answer!(last_round(&shared));
    let admitted = admit(&shared, &model, &headers, &fields).await;

    // Prepare the order even if the sender was refused, because the page of the refusal shows the form again.
    let operator_name = admitted.as_ref().map_or("", |admitted| admitted.operator.name.as_str());
    let order = or_answer!(prepare_order(&shared, &model, action, &fields, operator_name));

    let Admitted { operator, new_session_secret } = match admitted {
        Ok(admitted) => admitted,
        Err(why) => {
            program::passing!(warn, action = order.title, why, "an action was refused");
            return page(
                StatusCode::FORBIDDEN,
                &ActionPage { failure: Some(why), ..action_form(&model, action, &order, &fields, None) },
            );
        }
    };
    let form = action_form(&model, action, &order, &fields, Some(&operator));
    let cookie = new_session_secret
        .map(|secret| (header::SET_COOKIE, shared.gate.cookie(COOKIE, &secret, COOKIE_SECONDS)));

    // A spawned task finishes and records the action even if the browser disconnects.
    let done = tokio::spawn(async move { shared.actions.carry_out(&order, &operator).await }).await;
    let answer = match done.unwrap_or_else(|error| Err(error.to_string())) {
        Ok(result) => page(StatusCode::OK, &ActionPage { result: Some(result), ..form }),
        Err(why) => page(StatusCode::BAD_GATEWAY, &ActionPage { failure: Some(why), ..form }),
    };
    (AppendHeaders(cookie), answer).into_response()
}
