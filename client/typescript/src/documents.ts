// Converts between the application's values and the encoded parts of messages.

import { fromBase64, toBase64, toHex } from "./bytes.js";
import { errorOf, messageOf } from "./errors.js";
import { decodeId, encodeId, type WireId } from "./id.js";
import { Code, type Document as WireDocument } from "./messages_gen.js";
import { Reader, setField, Writer } from "./msgpack.js";
import type { Document, Timestamp } from "./types.js";
import { isObject } from "./values.js";

/** The server keeps these beside the body. A document's own field of such a name is shown with a "$" before it. */
const SYSTEM_FIELDS = new Set(["_version", "_createdAt", "_updatedAt"]);

let idleWriter: Writer | undefined;

/** Encodes a value, or fails with the code. Only a document or an update may have undefined fields. */
export function encode(value: unknown, code: number): Uint8Array {
  // A getter of the value may encode another one, so the writer is taken out of the pool.
  const writer = idleWriter ?? new Writer();
  idleWriter = undefined;
  try {
    writer.strict = code !== Code.BadDocument && code !== Code.BadUpdate;
    writer.value(value);
    idleWriter = writer;
    return writer.take();
  } catch (error) {
    throw errorOf(code, messageOf(error), error);
  }
}

/** Encodes an optional part of a query. */
export function encodeQuery(value: unknown): Uint8Array | undefined {
  return value === undefined ? undefined : encode(value, Code.BadQuery);
}

/** Encodes a document without its system fields, so that what was read can be written back. */
export function encodeBody(id: WireId, document: unknown): Uint8Array {
  if (!isObject(document)) throw errorOf(Code.BadDocument, "a document must be an object");
  const body: Document = {};
  for (const name of Object.keys(document)) {
    const value = document[name];
    if (name === "_id") {
      if (value !== undefined && !sameId(id, encodeId(value)))
        throw errorOf(Code.BadId, "_id differs from the ID argument");
      if (value !== undefined && !keepsType(id, value)) body._id = value;
    } else if (!SYSTEM_FIELDS.has(name)) {
      setField(body, name[0] === "$" && SYSTEM_FIELDS.has(name.slice(1)) ? name.slice(1) : name, value);
    } else if (!isSystemValue(name, value)) {
      throw errorOf(Code.BadDocument, `${name} is a system field (write the document's own field as $${name})`);
    }
  }
  return encode(body, Code.BadDocument);
}

/** The key of 1.0 or 1n is that of 1, so the body must have such an ID. */
function keepsType(id: WireId, value: unknown): boolean {
  return typeof id === "string" || sameId(encode(decodeId(id), Code.BadId), encode(value, Code.BadId));
}

function sameId(a: WireId, b: WireId): boolean {
  return typeof a === "string" || typeof b === "string" ? a === b : toHex(a) === toHex(b);
}

function isSystemValue(name: string, value: unknown): boolean {
  if (value === undefined || value === null || Number.isInteger(value)) return true;
  return (
    name !== "_version" && (value instanceof Date || (typeof value === "string" && /^\d{4}-\d\d-\d\dT/.test(value)))
  );
}

export class Decoder {
  constructor(
    private readonly useBigInt64 = false,
    private readonly useDouble = false,
  ) {}

  value<R>(bytes: Uint8Array | null): R {
    return (bytes?.length ? new Reader(bytes, this.useBigInt64, this.useDouble).value() : undefined) as R;
  }

  /** `shown` says that the body is a projection's output, which has the system fields that it wants. */
  document<R>({ id, version, createdAt, updatedAt, body }: Omit<WireDocument, "deleted" | "meta">, shown = false): R {
    if (shown) return this.value(body);
    const document = {
      _id: decodeId(id),
      _version: Number(version),
      _createdAt: dateOf(createdAt),
      _updatedAt: dateOf(updatedAt),
    };
    if (!body) return document as R;
    const reader = new Reader(body, this.useBigInt64, this.useDouble);
    for (let n = reader.mapHeader(); n > 0; n--) {
      const name = reader.string();
      setField(document, name[0] === "_" && SYSTEM_FIELDS.has(name) ? `$${name}` : name, reader.value());
    }
    return document as R;
  }
}

/** Returns the millisecond of a timestamp. */
export function dateOf(time: Timestamp): Date {
  return new Date(Number(time >> 16n));
}

export function timestampOf(time: Timestamp | Date | string | undefined): Timestamp {
  if (time instanceof Date && time.getTime() > 0) return (BigInt(time.getTime()) << 16n) | 0xffffn;
  if (time === undefined || typeof time === "bigint") return time ?? 0n;
  if (typeof time === "string" && /^\d{1,19}$/.test(time)) return BigInt(time);
  throw errorOf(Code.BadRequest, "a timestamp must be a bigint, a commit token or a Date after 1970");
}

/** Returns a position as text that fits into a URL. */
export function formatToken(position: Uint8Array): string {
  return toBase64(position).replaceAll("+", "-").replaceAll("/", "_").replaceAll("=", "");
}

export function parseToken(token: string, what: string): Uint8Array {
  try {
    return fromBase64(token.replaceAll("-", "+").replaceAll("_", "/"));
  } catch (error) {
    throw errorOf(Code.BadCursor, `the ${what} is malformed`, error);
  }
}
