//! Responses that a healthy node does not give, from a scripted one.

use std::sync::{Arc, Mutex};

use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpListener;

use crate::net::codec::{Wire, decode_body};
use crate::net::{connection::append_frame, msg};
use crate::{Client, Code, Collection, Options, Result, Secret, doc};

type Requests = Arc<Mutex<Vec<msg::WriteRequest>>>;

async fn connect(version: u32, codes: &[u16]) -> Result<(Collection, Requests)> {
    let (address, requests) = start(version, codes).await;
    Ok((Client::connect(&address).await?.collection("c"), requests))
}

/// Starts a node that responds to its writes with the codes, and records them. Its tokens expire at once,
/// and its SCRAM challenge has too few iterations.
async fn start(version: u32, codes: &[u16]) -> (String, Requests) {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    let (codes, requests) = (codes.to_vec(), Requests::default());
    let writes = requests.clone();
    tokio::spawn(async move {
        let (mut socket, _) = listener.accept().await.unwrap();
        let mut number = 0;
        let mut rejections = codes.iter().copied();
        while let Ok(length) = socket.read_u32().await {
            let mut frame = vec![0; length as usize];
            socket.read_exact(&mut frame).await.unwrap();
            let reply: Box<dyn Wire + Send> = match frame[0] {
                msg::HELLO => {
                    Box::new(msg::HelloReply { version, max_frame: 1 << 20, max_in_flight: 8, ..Default::default() })
                }
                msg::LOGIN if decode_body::<msg::LoginRequest>(&frame[16..]).unwrap().mechanism != "BEARER" => {
                    let first = decode_body::<msg::LoginRequest>(&frame[16..]).unwrap().payload;
                    let nonce = str::from_utf8(&first).unwrap().split_once(",r=").unwrap().1;
                    let payload = format!("r={nonce}x,s=c2FsdA==,i=4095").into_bytes().into();
                    Box::new(msg::LoginReply { payload, ..Default::default() })
                }
                msg::LOGIN => Box::new(msg::LoginReply { done: true, until: 1, ..Default::default() }),
                msg::COLLECTION => {
                    number += 1;
                    Box::new(msg::CollectionInfo { id: number, ..Default::default() })
                }
                msg::WRITE => {
                    let mut writes = writes.lock().unwrap();
                    let code = codes[writes.len()];
                    writes.push(decode_body(&frame[16..]).unwrap());
                    let error = (code != 0).then(|| Box::new(msg::Error { code, ..Default::default() }));
                    Box::new(msg::WriteReply {
                        results: vec![msg::WriteResult { error, ..Default::default() }],
                        ..Default::default()
                    })
                }
                msg::SESSION_WRITE => Box::new(msg::Error { code: rejections.next().unwrap(), ..Default::default() }),
                _ => Box::new(msg::Topology::default()),
            };
            let mut out = Vec::new();
            append_frame(&mut out, frame[0], 0, u64::from_be_bytes(frame[8..16].try_into().unwrap()), &*reply);
            out[5] = if frame[0] == msg::SESSION_WRITE { 1 | 4 } else { 1 }; // a response, or an error
            socket.write_all(&out).await.unwrap();
        }
    });
    (address, requests)
}

#[tokio::test]
async fn writes_follow_the_retry_table() {
    // The responses, the reported code, and the number of different request IDs and collections.
    let table: [(&[u16], u16, usize, u32); 11] = [
        (&[503, 404, 500, 0], 0, 1, 1),
        (&[600, 0], 0, 1, 1),
        (&[142], 142, 1, 1),
        (&[600, 142], 600, 1, 1),
        (&[600, 300], 300, 1, 1),
        (&[700, 700, 700], 600, 1, 1),
        (&[601, 0], 0, 2, 1),
        (&[601, 601, 601, 601], 601, 4, 1),
        (&[600, 601], 600, 1, 1),
        (&[201, 0], 0, 1, 2),
        (&[600, 201], 600, 1, 1),
    ];
    for (codes, reported, ids, collections) in table {
        let (collection, requests) = connect(2, codes).await.unwrap();
        let result = collection.put("a", &doc! {}).await;
        let mut requests = requests.lock().unwrap();
        assert_eq!(
            (result.err().map_or(0, |error| error.code().0), requests.len()),
            (reported, codes.len()),
            "{codes:?}"
        );
        let number = requests.last().unwrap().number;
        requests.dedup_by_key(|request| request.items[0].request_id.random);
        assert_eq!((requests.len(), number), (ids, collections), "{codes:?}");
    }
}

#[tokio::test]
async fn a_repeated_write_starts_in_doubt() {
    let (collection, requests) = connect(2, &[600, 142, 142]).await.unwrap();
    let id = collection.delete("a").await.unwrap_err().request_id().unwrap();
    assert_eq!(collection.delete("a").request_id(id).await.unwrap_err().code(), Code::OUTCOME_UNKNOWN);
    assert!(requests.lock().unwrap().iter().all(|request| request.items[0].request_id == id.to_wire()));
}

#[tokio::test]
async fn an_unrecorded_rejection_leaves_a_write_by_filter_in_doubt() {
    let table: [(&[u16], u16); 5] =
        [(&[302], 302), (&[600, 302], 600), (&[600, 200], 600), (&[600, 300], 300), (&[600, 100], 100)];
    for (codes, reported) in table {
        let (collection, _) = connect(2, codes).await.unwrap();
        assert_eq!(collection.find(doc! {}).delete().await.unwrap_err().code().0, reported, "{codes:?}");
    }
}

#[tokio::test]
async fn a_weak_scram_challenge_is_rejected() {
    let mut options: Options = format!("idb://ada@{}", start(2, &[]).await.0).parse().unwrap();
    options.password = Some("password".into());
    let error = Client::with_options(options).await.err().unwrap();
    assert!(error.to_string().contains("iteration count"), "{error}");
}

#[tokio::test]
async fn an_older_server_is_rejected() {
    assert_eq!(connect(1, &[]).await.err().unwrap().code(), Code::BAD_VERSION);
}

#[tokio::test]
async fn a_token_is_renewed_on_its_connection() {
    let mut options: Options = start(2, &[]).await.0.parse().unwrap();
    let (called, mut calls) = tokio::sync::mpsc::unbounded_channel();
    options.token = Some(Secret::from_fn(move || std::future::ready(called.send(()).map(|()| "token".into()))));
    let _client = Client::with_options(options).await.unwrap();
    for _ in 0..2 {
        tokio::time::timeout(std::time::Duration::from_secs(60), calls.recv()).await.unwrap();
    }
}
