//! The handlers that `make bench-all PARTS=plugincost` measures, beside those of the example normalize.

use idb::{Result, Value, object};

idb::plugin! {
    procedure "transfer" => transfer,
    procedure "spin" => |_| loop { std::hint::black_box(()) },
    procedure "recurse" => |_| Ok(recurse(0).into()),
    procedure "allocate" => |_| loop { std::hint::black_box(vec![1_u8; 1 << 20]).leak(); },
}

fn transfer(input: Value) -> Result {
    let amount = input.get("amount").as_i64().ok_or("amount must be an integer")?;
    let (from, to) = (input.get("from"), input.get("to"));
    let balance = |id| -> Result<i64> { Ok(idb::get("accounts", id)?.get("balance").as_i64().ok_or("no account")?) };
    let (source, target) = (balance(&from)?, balance(&to)?);
    if source < amount {
        return Err("insufficient funds".into());
    }
    idb::put("accounts", from, object! { "balance" => source - amount })?;
    idb::put("accounts", to, object! { "balance" => target + amount })?;
    Ok(().into())
}

fn recurse(depth: i64) -> i64 {
    if depth < 0 { 0 } else { recurse(depth + 1) ^ recurse(depth + 2).rotate_left(1) }
}
