// The library for ImpossibleDB plugins in AssemblyScript. The entry file must export idb_call again, and
// asconfig.json must name abortPlugin as abort.

import * as sys from "./idb";
import { Value } from "./value";

export { Kind, Value } from "./value";

export type Handler = (input: Value) => Value;

const handlers = new Map<string, Handler>();

/**
 * Registers a handler of a kind:
 *
 * - "function" has the array of arguments.
 * - "hook" has {collection, id, old, new, user}, and returns the document to store, or null for no change.
 * - "trigger" has {collection, id, op, old, new, key}.
 * - "procedure" has the caller's argument.
 * - "merge" has {collection, id, field, base, ours, theirs}.
 */
export function register(kind: string, name: string, handler: Handler): void {
  handlers.set(`${kind}/${name}`, handler);
}

/** Rejects the write, aborts the transaction or fails the query. Use it as `return fail("…")`. */
export function fail(message: string): Value {
  const text = String.UTF8.encode(message);
  sys.fail(changetype<usize>(text), text.byteLength);
  return Value.null();
}

/** Writes a line to the plugin's log. */
export function log(line: string): void {
  const text = String.UTF8.encode(line);
  sys.log(changetype<usize>(text), text.byteLength);
}

/**
 * Performs an operation of the plugin ABI, such as "find" or "http". If it fails, this and all later requests
 * return null, and the database fails the call with the cause.
 */
export function request(op: string, args: Value): Value {
  const message = Value.array([Value.string(op), args]).msgpack;
  const length = sys.host(message.dataStart, message.length);
  return length < 0 ? Value.null() : read(length);
}

function on(collection: string): Value {
  return Value.object().with("collection", Value.string(collection));
}

/** Returns a document, or null. */
export function get(collection: string, id: Value): Value {
  return request("get", on(collection).with("id", id));
}

/** Returns the documents that match a filter. */
export function find(collection: string, filter: Value): Value[] {
  return request("find", on(collection).with("filter", filter)).items();
}

/** Stores a new document, and returns its ID. */
export function insert(collection: string, document: Value): Value {
  return request("insert", on(collection).with("document", document));
}

/** Stores or replaces a document. */
export function put(collection: string, id: Value, document: Value): void {
  request("put", on(collection).with("id", id).with("document", document));
}

/** Applies update operators, and reports whether the document exists or was created. */
export function update(collection: string, id: Value, operators: Value, upsert: bool = false): bool {
  const args = on(collection).with("id", id).with("update", operators).with("upsert", Value.bool(upsert));
  return request("update", args).asBool();
}

/** Deletes a document. */
export function remove(collection: string, id: Value): void {
  request("delete", on(collection).with("id", id));
}

/** Returns the plugin's settings. */
export function settings(): Value {
  return request("settings", Value.null());
}

/** Returns the time of the call, as a timestamp. */
export function now(): Value {
  return request("now", Value.null());
}

function read(length: i32): Value {
  const message = new Uint8Array(length);
  sys.read(message.dataStart);
  return new Value(message);
}

function dispatch(name: string, input: Value): Value {
  if (handlers.has(name)) return handlers.get(name)(input);
  if (name === "describe") return Value.array(handlers.keys().map((key: string): Value => Value.string(key)));
  return fail(`no handler ${name}`);
}

export function idb_call(length: i32): void {
  const message = read(length);
  const result = dispatch(message.at(0).asString(), message.at(1)).msgpack;
  sys.result(result.dataStart, result.length);
}

/** Reports a thrown error or a failed assertion. */
export function abortPlugin(message: string | null, file: string | null, line: u32, column: u32): void {
  fail(`${message ? message : "abort"} at ${file ? file : "?"}:${line}:${column}`);
  unreachable();
}
