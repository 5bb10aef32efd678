//! A token bucket for each key.

use idb::{Result, Value, object};

idb::plugin! {
    procedure "take" => take,
}

fn take(input: Value) -> Result {
    let settings = idb::settings();
    let positive = |name| settings.get(name).as_f64().filter(|n| *n > 0.0).ok_or(format!("{name} must be above 0"));
    let (capacity, per_milli) = (positive("capacity")?, positive("perSecond")? / 1000.0);
    let collection = settings.get("collection");
    let collection = collection.as_str().ok_or("the setting collection is empty")?;

    let (key, cost) = (input.get("key"), input.get("cost"));
    let key = key.as_str().ok_or("key must be a string")?;
    let cost = if cost.is_null() { Some(1.0) } else { cost.as_f64() };
    let cost = cost.filter(|n| (0.0..=capacity).contains(n)).ok_or("cost must be a number from 0 to the capacity")?;

    let (bucket, clock) = (idb::get(collection, key)?, idb::now());
    let then = bucket.get("at").as_millis().unwrap_or(clock);
    let now = clock.max(then); // another node's clock may be ahead
    let tokens = capacity.min(bucket.get("tokens").as_f64().unwrap_or(capacity) + (now - then) as f64 * per_milli);
    let millis_until = |level: f64, from: f64| ((level - from) / per_milli).ceil() as i64;
    if tokens < cost {
        let wait = millis_until(cost, tokens);
        return Ok(
            object! { "allowed" => false, "remaining" => tokens as i64, "retryAfterSeconds" => wait / 1000 + 1 },
        );
    }
    let left = tokens - cost;
    let full = Value::time(now.saturating_add(millis_until(capacity, left)));
    idb::put(collection, key, object! { "tokens" => left, "at" => Value::time(now), "fullAt" => full })?;
    Ok(object! { "allowed" => true, "remaining" => left as i64 })
}
