use super::*;
use api::Problem;
use serde_json::{Value, json};
use std::sync::{Arc, Mutex};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

const CANCEL: &str = "/api/tasks/t/cancel";

type Answer = (u16, String);

/// A server with one answer to GET and one to POST; its address, and the order of each POST.
async fn server(at: &str, get: Answer, post: Answer) -> (String, Arc<Mutex<Vec<Option<Order>>>>) {
    let listener = TcpListener::bind(at).await.unwrap();
    let (address, orders) = (listener.local_addr().unwrap().to_string(), Arc::<Mutex<Vec<_>>>::default());
    let seen = orders.clone();
    tokio::spawn(async move {
        while let Ok((mut stream, _)) = listener.accept().await {
            let mut bytes = [0; 4096];
            let length = stream.read(&mut bytes).await.unwrap_or(0);
            let head = String::from_utf8_lossy(&bytes[..length]);
            if head.starts_with("POST /api/tasks") {
                lock(&seen).push(
                    head.lines().find_map(|line| Order::parse(line.strip_prefix("x-holdfast-order: ")?)),
                );
            }
            let (status, body) = if head.starts_with("GET") { &get } else { &post };
            let answer = format!(
                "HTTP/1.1 {status} x\r\nconnection: close\r\ncontent-length: {}\r\n\r\n{body}",
                body.len()
            );
            let _ = stream.write_all(answer.as_bytes()).await;
        }
    });
    (address, orders)
}

const ANY: &str = "127.0.0.1:0";

fn ticket(index: u64) -> Answer {
    (200, json!(Ticket { issuer: 1, term: 1, clock_ms: 0, index }).to_string())
}

fn plain(status: u16) -> Answer {
    (status, "{}".into())
}

fn problem(code: ErrorCode) -> Answer {
    (code.status(), json!(Problem::new(code, "no")).to_string())
}

async fn post(addresses: &[&String], path: &str, repeat: Repeat) -> Result<Value, ClientError> {
    Client::new(addresses.iter().copied().cloned())?.post(path, &(), repeat).await
}

#[tokio::test]
async fn any_change_passes_an_address_that_does_not_serve() {
    let problems = [ErrorCode::Unauthorized, ErrorCode::UnknownEndpoint, ErrorCode::NoLeader].map(problem);
    for answer in
        [502, 503, 500, 404, 401].map(plain).into_iter().chain(problems).chain([(200, "<html>".into())])
    {
        let (bad, _) = server(ANY, answer.clone(), answer.clone()).await;
        let (good, orders) = server(ANY, ticket(1), plain(200)).await;
        post(&[&bad, &good], CANCEL, Repeat::Never).await.unwrap();
        assert!(matches!(lock(&orders)[..], [Some(_)]), "{answer:?}");
    }
}

#[tokio::test]
async fn a_change_passes_a_proxy_that_never_answers() {
    let silent = TcpListener::bind(ANY).await.unwrap();
    let (good, _) = server(ANY, ticket(1), plain(200)).await;
    post(&[&silent.local_addr().unwrap().to_string(), &good], CANCEL, Repeat::Never).await.unwrap();
}

#[tokio::test]
async fn a_ticket_of_a_new_term_ends_the_avoidance_of_the_leader() {
    for (term, is_followed) in [(1, false), (2, true)] {
        let (leader, _) = server(ANY, plain(502), plain(502)).await;
        let new_ticket = json!(Ticket { issuer: 1, term, clock_ms: 0, index: 1 });
        let (follower, _) = server(ANY, (200, new_ticket.to_string()), plain(200)).await;
        let client = Client::new([leader.clone(), follower]).unwrap();
        let candidates = &client.shared.candidates;
        candidates.saw_term(1);

        client.post::<_, Value>(CANCEL, &(), Repeat::Never).await.unwrap();
        candidates.follow_leader(Candidate::at(&leader));

        assert_eq!(candidates.next(Instant::now(), true).address == leader, is_followed);
    }
}

#[tokio::test]
async fn the_copy_after_a_lost_answer_has_the_same_key_and_names_the_first_ticket() {
    let (lossy, first) = server(ANY, ticket(7), plain(504)).await;
    let (good, second) = server(ANY, ticket(9), plain(200)).await;
    post(&[&lossy, &good], CANCEL, Repeat::Idempotent).await.unwrap();
    let (first, second) = (lock(&first)[0].unwrap(), lock(&second)[0].unwrap());
    assert_eq!(
        (first.key.unwrap(), first.after_index, second.after_index),
        (second.key.unwrap(), None, Some(7))
    );
}

#[tokio::test]
async fn a_change_that_may_have_happened_is_never_reported_as_not_done() {
    for answer in [plain(502), (0, String::new()), problem(ErrorCode::UnknownOutcome)] {
        let (lossy, _) = server(ANY, ticket(1), answer).await;
        let (refusing, orders) = server(ANY, ticket(1), problem(ErrorCode::Maintenance)).await;
        for (repeat, copies) in [(Repeat::Never, 0), (Repeat::Idempotent, 1)] {
            let error = post(&[&lossy, &refusing], "/api/tasks", repeat).await.unwrap_err();
            assert!(error.is_unknown_outcome(), "{error}");
            assert_eq!(lock(&orders).len(), copies);
        }
    }
}

#[tokio::test]
async fn an_earlier_release_gets_the_plain_request() {
    let (old, orders) = server(ANY, problem(ErrorCode::UnknownEndpoint), plain(200)).await;
    post(&[&old], CANCEL, Repeat::Never).await.unwrap();
    let request = crate::http::builder().build().unwrap().post(format!("http://{old}{CANCEL}"));
    crate::order::send(request, Duration::from_secs(60)).await.unwrap();
    assert_eq!(*lock(&orders), [None, None]);
}

#[tokio::test]
async fn a_refusal_that_every_address_gives_is_not_asked_for_again() {
    let (one, orders) = server(ANY, ticket(1), problem(ErrorCode::Unauthorized)).await;
    let (other, _) = server(ANY, plain(404), plain(404)).await;
    let error = post(&[&one, &other], CANCEL, Repeat::Idempotent).await.unwrap_err();
    assert_eq!((error.code(), lock(&orders).len()), (Some(ErrorCode::Unauthorized), 1));
}

#[tokio::test]
async fn a_copy_names_the_first_real_ticket_even_if_that_copy_was_refused() {
    let (old, _) = server(ANY, problem(ErrorCode::UnknownEndpoint), plain(504)).await;
    let (deposed, _) = server(ANY, ticket(7), problem(ErrorCode::NoLeader)).await;
    let (good, orders) = server(ANY, ticket(9), plain(200)).await;
    post(&[&old, &deposed, &good], CANCEL, Repeat::Idempotent).await.unwrap();
    assert_eq!(lock(&orders)[0].unwrap().after_index, Some(7));
}

#[tokio::test]
async fn a_learned_address_gets_neither_token_nor_request_unless_it_confirms_the_cluster() {
    let stranger = TcpListener::bind(ANY).await.unwrap();
    let address = stranger.local_addr().unwrap().to_string();
    let access = crate::http::Access::load(None, Some("the-token".into()), None).unwrap();
    let client = Client::with_access([address.clone()], access).unwrap();
    let member = Candidate { member_of: Some("ours".into()), ..Candidate::at(&address) };
    let listen = async {
        let (mut stream, mut bytes) = (stranger.accept().await.unwrap().0, [0; 4096]);
        let length = stream.read(&mut bytes).await.unwrap();
        let _ = stream.write_all(b"HTTP/1.1 200 OK\r\ncontent-length: 2\r\n\r\n{}").await;
        String::from_utf8_lossy(&bytes[..length]).into_owned()
    };
    let ask = client.exchange::<Value>(&member, Request::new(&Method::POST, CANCEL), Duration::from_secs(60));
    let (answer, heard) = tokio::join!(ask, listen);
    assert!(heard.starts_with("GET /api/health/live") && !heard.contains("the-token"), "{heard}");
    assert!(reason(&answer.unwrap_err()).contains("did not confirm"));
}

#[tokio::test]
async fn every_record_of_a_name_is_tried() {
    let (first, _) = server(ANY, plain(502), plain(502)).await;
    let (second, _) = server(&first.replace("127.0.0.1", "127.0.0.2"), ticket(1), plain(200)).await;
    let name = first.replace("127.0.0.1", "localhost");
    let client = Client::new([name.clone()]).unwrap();
    client.learn_records(&name, [first, second].map(|record| record.parse().unwrap()).into());
    client.shared.candidates.failed(&Candidate::at(&name), Instant::now(), true);
    client.post::<_, Value>(CANCEL, &(), Repeat::Never).await.unwrap();
}
