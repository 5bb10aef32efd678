use serde_json::Value as Json;

use super::{Random, testdata, unhex};
use crate::Options;
use crate::net::codec::{Id, Raw, decode_body};
use crate::net::{cluster::partition, connection::append_frame, msg};

fn vectors(section: &str) -> Vec<Json> {
    let mut all: Json = serde_json::from_str(&testdata("wire/vectors.json")).unwrap();
    serde_json::from_value(all[section].take()).unwrap()
}

fn bytes(vector: &Json, field: &str) -> Vec<u8> {
    unhex(vector[field].as_str().unwrap())
}

#[test]
fn messages_match_the_vectors() {
    let mut known = 0;
    for vector in vectors("Messages") {
        let (name, body) = (vector["Message"].as_str().unwrap(), bytes(&vector, "Hex"));
        if let Some(again) = msg::transcode(name, &body) {
            assert_eq!(again.as_ref(), Some(&body), "{}", vector["Name"]);
            known += 1;
        }
    }
    assert!(known > 50, "{known}");
}

#[test]
fn missing_fields_are_zero_and_extra_ones_are_skipped() {
    let short: msg::LoginReply = decode_body(&unhex("92c40107c3")).unwrap();
    assert_eq!((&short.payload[..], short.done, short.until), (&[7][..], true, 0));
    let long: msg::LoginReply = decode_body(&unhex("96c400c3059081a1619101d40506")).unwrap();
    assert_eq!(long.until, 5);
}

#[test]
fn malformed_messages_are_rejected() {
    // The others exceed limits of requests, which only servers decode.
    for vector in vectors("Refused").iter().filter(|vector| vector["Code"] == 100) {
        let again = msg::transcode(vector["Message"].as_str().unwrap(), &bytes(vector, "Hex"));
        assert_eq!(again.flatten(), None, "{}", vector["Name"]);
    }
}

#[test]
fn damaged_messages_cause_no_panic() {
    let mut random = Random(1);
    for vector in vectors("Messages") {
        let (name, body) = (vector["Message"].as_str().unwrap(), bytes(&vector, "Hex"));
        for _ in 0..200 {
            if let Some(Some(again)) = msg::transcode(name, &random.damage(&body)) {
                assert_eq!(msg::transcode(name, &again).flatten(), Some(again));
            }
        }
    }
}

#[test]
fn frames_match_the_vectors() {
    for vector in vectors("Frames").iter().filter(|vector| vector["Flags"] == 0) {
        let (number, body, mut frame) = (|field: &str| vector[field].as_u64().unwrap(), bytes(vector, "Body"), vec![]);
        let (kind, timeout, id) = (number("Kind") as u8, number("Timeout") as u32, number("Request"));
        if body.is_empty() {
            append_frame(&mut frame, kind, timeout, id, &());
        } else {
            append_frame(&mut frame, kind, timeout, id, &Raw(body.into()));
        }
        assert_eq!(frame, bytes(vector, "Hex"));
    }
}

#[test]
fn partitions_match_the_vectors() {
    for vector in vectors("Partitions") {
        let text = |field: &str| vector[field].as_str().unwrap();
        let id = Id(if vector["IsBytes"] == true { unhex(text("ID")) } else { text("ID").into() });
        let mut info = msg::CollectionInfo { name: text("Collection").into(), ..Default::default() };
        info.options.separator = text("Separator").into();
        let partitions = vector["Partitions"].as_u64().unwrap() as usize;
        assert_eq!(vector["Partition"], partition(&info, &id, partitions), "{vector}");
        info.hash_name = std::mem::replace(&mut info.name, "renamed".into());
        assert_eq!(vector["Partition"], partition(&info, &id, partitions), "{vector}");
    }
}

#[test]
fn urls() {
    let url = "idb://a%40b@db1,db2:1,[::1],[::2]:5/?timeout=1m30s&silence=0.5s&name=a+b&tls=true&connections=2";
    let options: Options = url.parse().unwrap();
    assert_eq!(options.hosts, ["db1:7400", "db2:1", "[::1]:7400", "[::2]:5"]);
    assert_eq!((options.user.as_deref(), &*options.name, options.tls), (Some("a@b"), "a b", true));
    assert_eq!((options.timeout.as_secs(), options.silence.as_millis(), options.connections), (90, 500, 2));

    let check = |url: &str| url.parse::<Options>().and_then(|options| options.validate());
    check("db1:7400?timeout=0s").unwrap();
    for url in ["", "http://a", "a:0", "a:x", "::1", "a/path", "a?x=1", "a?timeout=5", "a?connections=0", "u@a"] {
        assert!(check(url).is_err(), "{url}");
    }
    for url in [
        "idb://u:secret@a:0",
        "u:secret@a?password_file=p",
        "a?token=secret&token_file=t",
        "idb://u%3Asecret@a",
        "x://u:secret@a",
        "u:secret?secret@a",
        "u:1?secret@a",
    ] {
        assert!(!check(url).unwrap_err().to_string().contains("secret"), "{url}");
    }
}
