use serde::{Deserialize, Serialize};

use super::{Random, testdata, unhex};
use crate::net::{codec::Id, codec::Raw, msg};
use crate::value::{encode, from_bytes, id, to_document};
use crate::{Code, DateTime, Decimal, Document, ObjectId, Record, Uuid, Value, doc, record::split_system_fields};

fn rows(name: &str) -> Vec<Vec<String>> {
    testdata(name).lines().map(|line| line.split('\t').map(String::from).collect()).collect()
}

#[test]
fn values_survive_a_round_trip() {
    for row in [rows("doc/values.tsv"), rows("doc/form2.tsv")].concat() {
        let value: Value = from_bytes(&unhex(&row[1])).unwrap();
        let through_serde = &to_document(&doc! { "v": value.clone() }).unwrap()["v"];
        assert_eq!(*through_serde.to_bytes(), unhex(&row[1]), "{}", row[0]);

        let json: serde_json::Value = serde_json::from_str(&row[0]).unwrap();
        if let Some(text) = json["$numberDecimal"].as_str() {
            assert_eq!(Value::Decimal(text.parse().unwrap()), value);
            assert_eq!(serde_json::to_value(&value).unwrap(), text);
        }
    }
}

#[test]
fn ids_match_the_vectors() {
    let with_id = rows("doc/form2.tsv").into_iter().filter(|row| row.get(5).is_some_and(|id| !id.is_empty()));
    let mut count = 0;
    for row in with_id {
        let encoded = id::encode(&from_bytes(&unhex(&row[1])).unwrap()).unwrap();
        assert_eq!(encoded.0, unhex(&row[5]), "{}", row[0]);
        assert_eq!(id::encode(&id::decode(&encoded).unwrap()).unwrap().0, encoded.0, "{}", row[0]);
        count += 1;
    }
    assert!(count > 50, "{count}");
    for invalid in ["".into(), vec![1].into(), Value::from(doc! { "a": "x".repeat(1024) })] {
        assert!(id::encode(&invalid).is_err());
    }
}

fn random_value(random: &mut Random, depth: usize) -> Value {
    let n = random.next();
    let text = |random: &mut Random| ["", "a", "\0", "é\0\u{1}", "日本"][random.below(5)].repeat(random.below(4));
    match random.below(if depth < 3 { 12 } else { 10 }) {
        0 => Value::Null,
        1 => (n > u64::MAX / 2).into(),
        2 => (n as i64 >> random.below(64)).into(),
        3 => (f64::from(n as i32) + 0.5).into(),
        4 => Value::Decimal(format!("{}1E-{}", n as i64, 3 + random.below(6000)).parse().unwrap()),
        5 => text(random).into(),
        6 => vec![n as u8; random.below(300)].into(),
        7 => chrono::DateTime::from_timestamp_nanos(n as i64).into(),
        8 => ObjectId([n as u8; 12]).into(),
        9 => Uuid([n as u8; 16]).into(),
        10 => Value::Array((0..random.below(4)).map(|_| random_value(random, depth + 1)).collect()),
        _ => Value::Document((0..random.below(4)).map(|_| (text(random), random_value(random, depth + 1))).collect()),
    }
}

#[test]
fn random_values_survive_and_damaged_ones_cause_no_panic() {
    let mut random = Random(2);
    for _ in 0..3000 {
        let value = Value::from(doc! { "v": random_value(&mut random, 0) });
        assert_eq!(from_bytes::<Value>(&value.to_bytes()).unwrap(), value);
        _ = from_bytes::<Value>(&random.damage(&value.to_bytes()));
        if let Ok(encoded) = id::encode(&value) {
            assert_eq!(id::decode(&encoded).unwrap(), value);
            _ = id::decode(&Id(random.damage(&encoded.0)));
        }
        let text = format!("{}.25E{}", random.next(), random.next() as i16);
        let text = random.damage(text.as_bytes());
        if let Ok(decimal) = String::from_utf8_lossy(&text).parse::<Decimal>() {
            assert_eq!(decimal.to_string().parse::<Decimal>().unwrap(), decimal);
        }
    }
}

#[test]
fn serde_types_become_canonical_or_are_rejected() {
    let numbers = indexmap::indexmap! { "zero" => -0.0_f32, "half" => 0.5, "nan" => -f32::NAN };
    assert_eq!(encode(to_document(&numbers).unwrap()), encode(doc! { "zero": 0.0, "half": 0.5, "nan": f64::NAN }));
    assert_eq!(*encode(-0.0), unhex("cb0000000000000000"));
    assert_eq!(to_document(&indexmap::indexmap! { "n" => u64::MAX }).unwrap_err().code(), Code::BAD_DOCUMENT);
    assert!(to_document(&indexmap::indexmap! { 1 => 1 }).is_err());
    assert!(to_document(&[1]).is_err());
    assert!(from_bytes::<Value>(&[0x91; 100_000]).is_err());
    for text in ["", "-", "--1", "1.2.3", "1e", "1E+7000", "1E-6177", &"1".repeat(35)] {
        assert!(text.parse::<Decimal>().is_err(), "{text}");
    }
}

#[test]
fn the_macro_builds_nested_documents() {
    let (name, n) = (String::from("computed"), 2);
    let document = doc! { "a": null, "b": [1, -n, { "c": [] }, [null]], name: n + 1, "d": Some("x"), };
    assert_eq!(
        serde_json::to_string(&document).unwrap(),
        r#"{"a":null,"b":[1,-2,{"c":[]},[null]],"computed":3,"d":"x"}"#
    );
}

#[test]
fn system_fields_are_given_to_structs_that_declare_them() {
    #[derive(Serialize, Deserialize)]
    struct Declared {
        _id: f64,
        _version: u64,
        #[serde(rename = "_updatedAt")]
        updated: DateTime,
        #[serde(rename = "$_version")]
        own: String,
    }
    let body = Raw(encode(doc! { "_id": 5.0, "_version": "own" }));
    let id = id::encode(&5.into()).unwrap();
    let stored = msg::Document { id, version: 3, updated_at: 1000 << 16, body, ..Default::default() };

    let plain = Record::<Document>::decode(&stored, false).unwrap();
    assert_eq!((plain.id, plain.body), (5.0.into(), doc! { "$_version": "own" }));
    let declared = Record::<Declared>::decode(&stored, false).unwrap().body;
    assert_eq!((declared._id, declared._version, declared.updated.0.timestamp()), (5.0, 3, 1));

    let mut fields = to_document(&declared).unwrap();
    assert_eq!(split_system_fields(&mut fields).unwrap(), Some(5.0.into()));
    assert_eq!(fields, doc! { "_version": "own" });
    assert!(split_system_fields(&mut fields).is_err());
}
