import { fail, get, Kind, put, register, Value } from "./idb/index";

export { idb_call } from "./idb/index";

register("function", "greet", greet);
register("procedure", "count", count);

function greet(args: Value): Value {
  return Value.string(`Hello, ${args.at(0).asString()}!`);
}

/** Runs as one transaction. */
function count(input: Value): Value {
  const name = input.get("name");
  if (name.kind !== Kind.String) return fail("name must be a string");
  const n = get("counters", name).get("count").asInt();
  const next = Value.object().with("count", Value.int(n + 1));
  put("counters", name, next);
  return next;
}
