//! Compares 64 concurrent gets and puts with the Go client's, and checks that memory stays flat.
//!
//! IDB_URL names a running cluster, and PEER a build of scripts/clientrate. ROUNDS, MILLIS (of one measurement)
//! and OPERATIONS (of the memory check) set the size.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};
use std::{env, fs, process::Command};

use impossibledb::{Client, Collection};
use serde::{Deserialize, Serialize};

const TASKS: u64 = 64;
const KEYS: u64 = 10_000;

/// A document of about 1 KiB.
#[derive(Serialize, Deserialize)]
struct User {
    name: String,
    age: u64,
    tags: Vec<String>,
    text: String,
}

fn setting(name: &str, default: u64) -> u64 {
    env::var(name).map_or(default, |text| text.parse().expect("a number"))
}

/// Runs operations until `more` rejects their count, and returns their rate. One in `put_every` is a put.
async fn drive(users: &Collection<User>, put_every: u64, more: impl Fn(u64) -> bool + Copy + Send + 'static) -> f64 {
    let (start, count) = (Instant::now(), Arc::new(AtomicU64::new(0)));
    let mut tasks = tokio::task::JoinSet::new();
    for _ in 0..TASKS {
        let (users, count) = (users.clone(), count.clone());
        tasks.spawn(async move {
            while let n = count.fetch_add(1, Relaxed)
                && more(n)
            {
                let key = format!("user{:08}", n * 7919 % KEYS);
                if n % put_every == 0 {
                    users.put(&key, &user(&key, n)).await.unwrap();
                } else {
                    users.get(key).await.unwrap().unwrap();
                }
            }
        });
    }
    tasks.join_all().await;
    (count.load(Relaxed) - TASKS) as f64 / start.elapsed().as_secs_f64()
}

fn user(key: &str, n: u64) -> User {
    let noise = std::iter::successors(Some(n), |x| Some(x.wrapping_mul(6364136223846793005).wrapping_add(1)));
    let text = noise.take(960).map(|x| char::from(b'0' + (x >> 58) as u8)).collect();
    User { name: key.into(), age: n % 100, tags: ["red", "green", "blue"].map(Into::into).into(), text }
}

/// Runs the Go client, and returns its rate.
fn peer(url: &str, operation: &str, time: Duration) -> f64 {
    let output =
        Command::new(env::var("PEER").expect("PEER")).args([url, operation, &format!("{time:?}")]).output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8_lossy(&output.stdout).trim().parse().unwrap()
}

fn resident_kib() -> u64 {
    let status = fs::read_to_string("/proc/self/status").expect("the memory check needs Linux");
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).unwrap();
    line.split_whitespace().nth(1).unwrap().parse().unwrap()
}

#[tokio::main]
async fn main() {
    let url = env::var("IDB_URL").expect("IDB_URL");
    let users = Client::connect(&url).await.unwrap().collection("rust_bench");
    let time = Duration::from_millis(setting("MILLIS", 3000));
    drive(&users, 1, |n| n < KEYS).await;

    for (name, put_every) in [("get", u64::MAX), ("put", 1)] {
        let mut rounds = Vec::new();
        for _ in 0..setting("ROUNDS", 3) {
            let go = peer(&url, name, time);
            let mut rust = 0.0;
            for time in [time / 5, time] {
                let end = Instant::now() + time;
                rust = drive(&users, put_every, move |_| Instant::now() < end).await;
            }
            rounds.push((rust / go, rust, go));
        }
        rounds.sort_by(|a, b| a.0.total_cmp(&b.0));
        let (ratio, rust, go) = rounds[rounds.len() / 2];
        println!("{name}: Rust {rust:.0}/s, Go {go:.0}/s, ratio {ratio:.2} (median round; the target is 0.8)");
    }

    let operations = setting("OPERATIONS", 1_000_000);
    let mut samples = Vec::new();
    for _ in 0..10 {
        drive(&users, 20, move |n| n < operations / 10).await;
        samples.push(resident_kib());
    }
    println!("resident KiB after each tenth of {operations} operations: {samples:?}");
    assert!(samples[9] < samples[0] + 4096, "memory grows");
}
