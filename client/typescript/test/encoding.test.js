import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { test } from "node:test";
import { Decimal, fromExtendedJson, newId, ObjectId, Opaque, PreciseDate, toExtendedJson, UUID } from "impossibledb";
import { fromHex, toHex } from "../dist/bytes.js";
import { readMessage, writeMessage } from "../dist/codec.js";
import { Decoder, encode } from "../dist/documents.js";
import { decodeId, encodeId } from "../dist/id.js";
import { layouts } from "../dist/messages_gen.js";
import { Reader, Writer } from "../dist/msgpack.js";
import { configure } from "../dist/options.js";
import { partitionOf } from "../dist/partition.js";
import { FrameParser } from "../dist/socket.js";
import { random } from "./support.js";

const testdata = (path) => readFileSync(new URL(`../../../testdata/${path}`, import.meta.url), "utf8");
const vectors = JSON.parse(testdata("wire/vectors.json"));
const decode = (bytes) => new Decoder().value(bytes);

function assertFields(got, want, path) {
  if (got instanceof Uint8Array) return assert.equal(toHex(got), want ?? "", path);
  if (got === null && want === "") return; // a missing document
  if (got === null || typeof got !== "object") return assert.equal(String(got), String(want), path);
  const wanted = new Map(Object.entries(want ?? []).map(([name, value]) => [name.toLowerCase(), value]));
  const fields = new Map(Object.entries(got).map(([name, value]) => [name.toLowerCase(), value]));
  for (const [name, value] of wanted) assertFields(fields.get(name), value, `${path}.${name}`);
}

function parseId(text) {
  const rest = text.slice(1);
  if (/^[0-9a-f]{24}$/.test(rest)) return new ObjectId(rest);
  if (/^[0-9a-f-]{36}$/.test(rest)) return new UUID(rest);
  if (rest.endsWith("Z")) return new Date(rest);
  return /^\d{16}$/.test(rest) ? BigInt(rest) : fromExtendedJson(JSON.parse(rest));
}

test("messages match the vectors in both directions", () => {
  const known = vectors.Messages.filter(({ Message }) => layouts[Message]);
  assert.ok(known.length > 40);
  for (const { Name, Message, Hex, Value } of known) {
    const message = readMessage(Message, fromHex(Hex));
    assertFields(message, Value, Name);
    const writer = new Writer();
    writeMessage(writer, Message, message);
    assert.equal(toHex(writer.take()), Hex, Name);
  }
});

test("malformed messages are rejected", () => {
  // The limits on lists, and the size of a request ID, apply to requests, which only servers read.
  const malformed = vectors.Refused.filter((v) => layouts[v.Message] && v.Code !== 403 && v.Message !== "RequestID");
  for (const { Name, Message, Hex, Repeat = "", Times = 0 } of malformed) {
    const bytes = new Uint8Array(Buffer.from(Hex + Repeat.repeat(Times), "hex"));
    assert.throws(() => readMessage(Message, bytes), RangeError, Name);
  }
  assert.throws(() => readMessage("GetReply", fromHex("9000")), /bytes follow/);
});

test("frames are reassembled from any chunks", () => {
  const frames = vectors.Frames.map(({ Hex }) => Hex);
  const stream = fromHex(frames.join(""));
  for (const size of [1, 7, 20, 64, stream.length]) {
    const parser = new FrameParser();
    const got = [];
    for (let i = 0; i < stream.length; i += size) got.push(...parser.push(stream.slice(i, i + size)));
    assert.deepEqual(got.map(toHex), frames);
  }
  assert.throws(() => new FrameParser().push(Buffer.from("HTTP/1.1 400 Bad Request")), /not idb's protocol/);
});

test("IDs and partitions match the vectors", () => {
  for (const { ID, Hex } of vectors.IDs) {
    assert.equal(toHex(encodeId(parseId(ID))), Hex, ID);
    assert.deepEqual(decodeId(fromHex(Hex)), parseId(ID));
  }
  for (const { Collection, Separator, ID, IsBytes, Partitions, Partition } of vectors.Partitions) {
    const collection = { name: Collection, options: { separator: Separator } };
    assert.equal(partitionOf(collection, IsBytes ? fromHex(ID) : ID, Partitions), Partition, ID);
  }
  // The vectors have no key of 32 bytes or more. This value is from the reference implementation of XXH64.
  const long = { name: "Nobody inspects", options: { separator: "" } };
  assert.equal(partitionOf(long, "the spammish repetition", 2 ** 32), 3907960967);
  assert.match(newId(), /^[0-9a-hjkmnp-tv-z]{24}$/);
});

test("stored values are written back unchanged", () => {
  const rows = (testdata("doc/values.tsv") + testdata("doc/form2.tsv")).trim().split("\n");
  for (const [json, hex] of rows.filter((row) => !row.startsWith("#")).map((row) => row.split("\t"))) {
    const value = new Decoder(true).value(fromHex(hex));
    assert.equal(new Reader(fromHex(`${hex}00`)).skip().length, hex.length / 2, json);
    assert.deepEqual(fromExtendedJson(JSON.parse(JSON.stringify(toExtendedJson(value)))), value, json);
    if (value instanceof Decimal) {
      assert.equal(String(value), JSON.parse(json).$numberDecimal);
      assert.deepEqual(new Decimal(String(value)), value);
    }
    // JavaScript cannot tell a whole float from an integer.
    const wholeFloat = [...hex.matchAll(/cb(.{16})/g)].some(([, bits]) =>
      Number.isSafeInteger(decode(fromHex(`cb${bits}`))),
    );
    if (!wholeFloat) assert.equal(toHex(encode(value, 102)), hex, json);
  }
});

function randomValue(next, depth = 0) {
  const bytes = (length) => Uint8Array.from({ length }, () => next(256));
  const text = () =>
    Array.from({ length: next(2) ? next(8) : next(300) }, () => ["a", "\0", "é", "😀", "\ufeff"][next(5)]).join("");
  const makers = [
    () => null,
    () => next(2) === 0,
    () => (next(2) ? 1 : -1) * (2 ** next(53) + next(2)),
    () => (next(2) ? 1n : -1n) * (2n ** BigInt(53 + next(10)) + BigInt(next(2000))),
    () => next(1000) + 0.25,
    text,
    () => bytes(next(300)),
    () => new Date(next(2 ** 42) - 2 ** 41),
    () => new PreciseDate(next(2 ** 42) - 2 ** 41, 1 + next(999_999)),
    () => new ObjectId(bytes(12)),
    () => new UUID(bytes(16)),
    () => new Opaque(3, Uint8Array.of(0x80, ...bytes(next(20)))),
    () => Array.from({ length: next(20) }, () => randomValue(next, depth + 1)),
    () =>
      Object.fromEntries(
        Array.from({ length: next(20) }, () => [["__proto__", "$date", text()][next(3)], randomValue(next, depth + 1)]),
      ),
  ];
  return makers[next(depth < 2 ? makers.length : makers.length - 2)]();
}

test("random values survive msgpack, JSON and use as an ID; damaged ones fail cleanly", () => {
  for (let seed = 1; seed <= 400; seed++) {
    const next = random(Math.imul(seed, 0x9e3779b1));
    const value = { value: randomValue(next) };
    const bytes = encode(value, 102);
    assert.deepEqual(decode(bytes), value, `seed ${seed}`);
    assert.deepEqual(fromExtendedJson(JSON.parse(JSON.stringify(toExtendedJson(value)))), value, `seed ${seed}`);
    assert.deepEqual(decodeId(encodeId(value)), value, `seed ${seed}`);
    assert.throws(() => decode(bytes.subarray(0, 1 + next(bytes.length - 1))), RangeError, `seed ${seed}`);
    for (let i = 0; i < 10; i++) {
      bytes[next(bytes.length)] = next(256);
      try {
        decode(bytes);
      } catch (error) {
        assert.ok(error instanceof RangeError, `seed ${seed}: ${error}`);
      }
    }
  }
});

test("values that would be altered are rejected", () => {
  const circular = {};
  circular.self = circular;
  for (const value of [2n ** 63n, "\ud800", new Date(Number.NaN), new Map(), () => {}, Symbol(), circular]) {
    assert.throws(() => encode({ value }, 102), { name: "InvalidRequestError", code: 102 });
  }
  for (const text of ["", ".", "1,5", "1e", "1".repeat(35), "1e6145", "1e-6177", "1e99999999999999999999"]) {
    assert.throws(() => new Decimal(text), RangeError, text);
  }
  assert.throws(() => encode({ owner: undefined }, 110), /"owner" is undefined/);
  assert.deepEqual(decode(encode({ a: undefined, b: [undefined] }, 102)), { b: [null] });
});

test("an instance of a class is converted, stored as its fields, or rejected", async () => {
  const bson = await import("mongodb");
  const sdk = await import("impossibledb");
  const [id, uuid] = [new bson.ObjectId(), new bson.UUID()];
  class Point {
    x = 1;
  }
  class Money {
    #cents = 5;
    get cents() {
      return this.#cents;
    }
  }
  class Day {
    internal = 1;
    toJSON() {
      return "2026-01-01";
    }
  }
  for (const value of [new Money(), new Day(), new bson.Timestamp(1n), new bson.Code("x")]) {
    assert.throws(() => encode({ value }, 102), { code: 102, message: new RegExp(value.constructor.name) });
  }
  for (const [foreign, own] of [
    [id, new sdk.ObjectId(String(id))],
    [uuid, new sdk.UUID(String(uuid))],
    [new bson.Decimal128("19.90"), new Decimal("19.90")],
    [new bson.Long(5), 5n],
    [new bson.Int32(5), 5],
    [new bson.Double(5), new sdk.Double(5)],
    [new bson.Binary(Uint8Array.of(1)), Uint8Array.of(1)],
    [new Point(), { x: 1 }],
  ]) {
    assert.deepEqual(encode([foreign], 102), encode([own], 102));
    assert.deepEqual(encode(sdk.fromExtendedJson(sdk.toExtendedJson(foreign)), 102), encode(own, 102));
  }
});

test("URLs", () => {
  const config = configure("idb://a%40b@db1,[::1]:7410/?timeout=1m1.5s&password_file=p&tls_ca=ca.pem&name=x", {
    name: "y",
  });
  assert.deepEqual(config.seeds, ["db1:7400", "[::1]:7410"]);
  assert.deepEqual([config.user, config.timeoutMs, config.tls, config.name], ["a@b", 61_500, true, "y"]);
  assert.deepEqual(configure(["wss://a/db/", "http://b:1"], {}).seeds, [
    "https://a/db/v1/native",
    "http://b:1/v1/native",
  ]);
  const options = ["timeout=5", "tls=maybe", "connections=2", "colour=red"].map((option) => `idb://a/?${option}`);
  const secrets = [
    "idb://ada:secret@a:0",
    "idb://ada:1?secret@a",
    "idb://ada:secret@a?password_file=p",
    "a?token=secret&token_file=t",
    "idb://ada:secret/x@a",
    "ada:secret?secret@a",
  ];
  for (const url of [
    "",
    undefined,
    "mongodb://a",
    "idb://a:0",
    "idb://a/b",
    "idb://ada@a",
    "http://a?tls=true",
    ["a", "http://b"],
    ...options,
    ...secrets,
  ]) {
    assert.throws(
      () => configure(url, {}),
      (error) => error.code === 100 && !error.message.includes("secret"),
      String(url),
    );
  }
});
