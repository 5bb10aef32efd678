use idb::{Result, Value, object};

idb::plugin! {
    function "greet" => greet,
    procedure "count" => count,
}

fn greet(args: Value) -> Result {
    Ok(format!("Hello, {}!", args.at(0).as_str().unwrap_or_default()).into())
}

/// Runs as one transaction.
fn count(input: Value) -> Result {
    let name = input.get("name");
    let name = name.as_str().ok_or("name must be a string")?;
    let n = idb::get("counters", name)?.get("count").as_i64().unwrap_or(0);
    let next = object! { "count" => n + 1 };
    idb::put("counters", name, next.clone())?;
    Ok(next)
}
