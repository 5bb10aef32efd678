// Keeps the number of referencing documents in the referenced one.

import { Kind, register, settings, update, Value } from "../../assemblyscript/index";

export { idb_call } from "../../assemblyscript/index";

register("trigger", "count", count);

function count(change: Value): Value {
  const config = settings();
  const field = config.get("field").asString();
  const before = change.get("old").get(field);
  const after = change.get("new").get(field);
  if (before.msgpack.join() !== after.msgpack.join()) {
    add(config, before, -1);
    add(config, after, 1);
  }
  return Value.null();
}

function add(config: Value, id: Value, amount: i64): void {
  if (!isID(id)) return;
  const increment = Value.object().with(config.get("counter").asString(), Value.int(amount));
  update(config.get("target").asString(), id, Value.object().with("$inc", increment));
}

/** A request with an invalid ID would fail, and stop the trigger. */
function isID(value: Value): bool {
  const isObjectID = value.msgpack.length === 15 && value.msgpack[0] === 0xc7 && value.msgpack[2] === 2;
  const isUUID = value.msgpack.length === 20 && value.msgpack[0] === 0xc7 && value.msgpack[2] === 3;
  const length = String.UTF8.byteLength(value.asString());
  return isObjectID || isUUID || value.kind === Kind.Int || (length > 0 && length <= 512);
}
