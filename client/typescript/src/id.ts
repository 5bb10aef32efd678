// Document IDs on the wire: a string is itself, and any other value is an order-preserving key (docs/protocol.md, IDs).

import { concat, fromHex, fromUtf8, randomBytes, toHex, toUtf8, viewOf } from "./bytes.js";
import { errorOf, messageOf } from "./errors.js";
import { Code } from "./messages_gen.js";
import { fromExtension, narrow, Reader, setField, toExtension } from "./msgpack.js";
import { Decimal, Double, Extension, fromBson, isBson, isObject, Opaque } from "./values.js";

export type WireId = string | Uint8Array;

const MARK = 0xf8;
const Class = { Null: 0x18, Number: 0x20, String: 0x28, Object: 0x30, Array: 0x38, Binary: 0x40 } as const;
const [OBJECT_ID, BOOLEAN, DATE] = [0x48, 0x50, 0x58];
/** The classes of rare BSON types that MongoDB allows in IDs: their type number and the size of their content. */
const BSON_CLASSES = new Map([
  [0x08, { type: 0xff, size: 0 }],
  [0x10, { type: 0x06, size: 0 }],
  [0x60, { type: 0x11, size: 8 }],
  [0xf0, { type: 0x7f, size: 0 }],
]);
/** A number has 64 bits of a float, 16 of the distance to an integer, and 144 of a decimal. */
const NUMBER_BITS = 224;

/** Returns a new document ID of 24 characters. It begins with the time, so IDs sort roughly by age. */
export function newId(): string {
  const bits = (BigInt(Date.now()) << 72n) | BigInt(`0x${toHex(randomBytes(9))}`);
  const digits = bits.toString(32).padStart(24, "0");
  return digits.replace(/[i-v]/g, (digit) => "jkmnpqrstvwxyz".charAt(digit.charCodeAt(0) - "i".charCodeAt(0)));
}

export function encodeId(id: unknown): WireId {
  if (typeof id === "string") return id;
  try {
    if (Array.isArray(id)) throw new TypeError("it is an array");
    return concat([Uint8Array.of(MARK), Uint8Array.from(keyOf(id))]);
  } catch (error) {
    throw errorOf(Code.BadId, `invalid ID: ${messageOf(error)}`, error);
  }
}

export function decodeId(id: WireId): unknown {
  if (typeof id === "string") return id;
  const reader = new Reader(id.subarray(1));
  return readKey(reader.uint(1), reader);
}

/** Returns the value's class, followed by its content. */
function keyOf(value: unknown): number[] {
  if (value === null) return [Class.Null];
  if (typeof value === "boolean") return [BOOLEAN, Number(value)];
  if (typeof value === "string") return [Class.String, ...escaped(value)];
  if (typeof value === "number" || typeof value === "bigint") return [Class.Number, ...numberKey(value)];
  if (value instanceof Double) return keyOf(Number(value));
  if (isBson(value)) return keyOf(fromBson(value));
  if (Array.isArray(value)) return [Class.Array, ...value.flatMap(keyOf), 0];
  if (value instanceof Uint8Array) return binaryKey([0, ...value]);
  if (isObject(value)) {
    const fields = Object.entries(value).flatMap(([name, field]) => {
      const key = keyOf(field);
      return [...key.slice(0, 1), ...escaped(name), ...key.slice(1)];
    });
    return [Class.Object, ...fields, 0];
  }
  const { extension, bytes } = toExtension(value);
  if (extension === Extension.ObjectId) return [OBJECT_ID, ...bytes];
  if (extension === Extension.Binary) return binaryKey([...bytes]);
  if (extension === Extension.Date) return [DATE, (bytes[4] ?? 0) ^ 0x80, ...bytes.slice(5), ...bytes.slice(0, 4)];
  for (const [keyClass, { type }] of BSON_CLASSES) {
    if (extension === Extension.Bson && bytes[0] === type) return [keyClass, ...bytes.slice(1)];
  }
  throw new TypeError("this client cannot address a document by a decimal, pattern or code (use a filter on _id)");
}

function escaped(text: string): number[] {
  return [...[...toUtf8(text)].flatMap((byte) => (byte ? [byte] : [0, 0xff])), 0, 1];
}

/** `content` begins with the subtype. */
function binaryKey(content: number[]): number[] {
  const size = content.length - 1;
  return [Class.Binary, ...(size < 0xff ? [size] : [0xff, 0, 0, size >> 8, size & 0xff]), ...content];
}

function numberKey(value: number | bigint): number[] {
  if (typeof value === "bigint" && BigInt.asIntN(64, value) !== value) throw new RangeError("it exceeds 64 bits");
  const magnitude = value < 0 ? -value : value;
  const float = new DataView(new ArrayBuffer(8));
  float.setFloat64(0, Number(magnitude));
  if (Number(magnitude) > magnitude) float.setBigUint64(0, float.getBigUint64(0) - 1n);
  const distance = typeof magnitude === "bigint" ? magnitude - BigInt(float.getFloat64(0)) : 0n;
  const bits = (((float.getBigUint64(0) | (1n << 63n)) << 16n) | distance).toString(2).replace(/0+$/, "");
  const groups = bits.match(/.{1,7}/g) ?? [];
  const bytes = groups.map((group, i) => Number.parseInt(group.padEnd(7, "0") + (i < groups.length - 1 ? 1 : 0), 2));
  return value < 0 || Number.isNaN(value) ? bytes.map((byte) => byte ^ 0xff) : bytes;
}

function readKey(keyClass: number, reader: Reader): unknown {
  switch (keyClass) {
    case Class.Null:
      return null;
    case BOOLEAN:
      return reader.uint(1) === 1;
    case Class.Number:
      return readNumber(reader);
    case Class.String:
      return fromUtf8(readEscaped(reader));
    case OBJECT_ID:
      return fromExtension(Extension.ObjectId, reader.take(12).slice());
    case DATE: {
      const seconds = reader.take(8).map((byte, i) => (i ? byte : byte ^ 0x80));
      return fromExtension(Extension.Date, concat([reader.take(4), seconds]));
    }
    case Class.Binary: {
      const size = reader.uint(1);
      const content = reader.take(1 + (size < 0xff ? size : reader.uint(4))).slice();
      return content[0] ? fromExtension(Extension.Binary, content) : content.slice(1);
    }
    case Class.Array: {
      const array = [];
      for (let next = reader.uint(1); next; next = reader.uint(1)) array.push(readKey(next, reader));
      return array;
    }
    case Class.Object: {
      const object = {};
      for (let next = reader.uint(1); next; next = reader.uint(1)) {
        setField(object, fromUtf8(readEscaped(reader)), readKey(next, reader));
      }
      return object;
    }
  }
  const bson = BSON_CLASSES.get(keyClass);
  return new Opaque(Extension.Bson, bson ? Uint8Array.of(bson.type, ...reader.take(bson.size)) : readEscaped(reader));
}

function readEscaped(reader: Reader): Uint8Array {
  const bytes = [];
  for (let byte = reader.uint(1); byte || reader.uint(1) === 0xff; byte = reader.uint(1)) bytes.push(byte);
  return Uint8Array.from(bytes);
}

function readNumber(reader: Reader): number | bigint | Decimal {
  const negative = reader.peek() < 0x80;
  let bits = "";
  for (let byte = 1; byte & 1; ) {
    byte = reader.uint(1) ^ (negative ? 0xff : 0);
    bits += (byte >> 1).toString(2).padStart(7, "0");
  }
  const part = (from: number, to: number): bigint => BigInt(`0b${bits.padEnd(NUMBER_BITS, "0").slice(from, to)}`);
  if (part(80, NUMBER_BITS)) {
    const digits = part(96, NUMBER_BITS).toString().replace(/0+$/, "");
    return new Decimal(`${negative ? "-" : ""}${digits}E${Number(part(80, 96)) - 8192 - digits.length + 1}`);
  }
  const float = viewOf(fromHex(part(1, 64).toString(16).padStart(16, "0"))).getFloat64(0);
  if (!Number.isInteger(float) || float > 2 ** 63 || (float === 2 ** 63 && !negative)) return negative ? -float : float;
  const magnitude = BigInt(float) + part(64, 80);
  return narrow(negative ? -magnitude : magnitude);
}
