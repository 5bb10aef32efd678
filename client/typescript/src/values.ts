// The document values that JavaScript lacks.

import { concat, fromHex, toHex, viewOf } from "./bytes.js";

export const Extension = { Decimal: 1, ObjectId: 2, Binary: 3, Bson: 5, Date: 255 } as const;

const EXPONENT_BIAS = 6176;
const MAX_EXPONENT = 6111;
const DIGITS = 34;
const NAN = 0x7cn << 120n;
const INFINITY = 0x78n << 120n;

/** An IEEE 754 decimal128 of up to 34 digits. It keeps trailing zeros and has no arithmetic. */
export class Decimal {
  /** The 16 bytes of the number, big-endian. */
  readonly bytes: Uint8Array;

  /** Throws a RangeError if the text is not a number, or would have to be rounded. */
  constructor(value: string | Uint8Array) {
    this.bytes = sized(typeof value === "string" ? parseDecimal(value) : value, 16, "a decimal");
  }

  toString(): string {
    const high = viewOf(this.bytes).getBigUint64(0);
    const sign = high >> 63n ? "-" : "";
    const special = (high >> 58n) & 0x1fn;
    if (special === 0x1fn) return "NaN";
    if (special === 0x1en) return `${sign}Infinity`;
    const exponent = Number((high >> 49n) & 0x3fffn) - EXPONENT_BIAS;
    const digits = BigInt.asUintN(113, BigInt(`0x${toHex(this.bytes)}`)).toString();
    const magnitude = exponent + digits.length - 1;
    if (exponent > 0 || magnitude < -6) {
      const fraction = digits.length > 1 ? `.${digits.slice(1)}` : "";
      return `${sign}${digits[0]}${fraction}E${magnitude < 0 ? "" : "+"}${magnitude}`;
    }
    if (exponent === 0) return sign + digits;
    const padded = digits.padStart(1 - exponent, "0");
    return `${sign}${padded.slice(0, exponent)}.${padded.slice(exponent)}`;
  }

  toJSON(): string {
    return this.toString();
  }
}

function parseDecimal(text: string): Uint8Array {
  const toBytes = (bits: bigint): Uint8Array => fromHex(bits.toString(16).padStart(32, "0"));
  const sign = text.startsWith("-") ? 1n << 127n : 0n;
  if (text === "NaN") return toBytes(NAN);
  if (/^[+-]?Infinity$/.test(text)) return toBytes(sign | INFINITY);
  const match = /^[+-]?(?=\.?\d)(\d*)(?:\.(\d*))?(?:e([+-]?\d+))?$/i.exec(text);
  if (!match) throw new RangeError(`${JSON.stringify(text)} is not a decimal number`);
  const [, whole, fraction = "", power = "0"] = match;
  let digits = (whole + fraction).replace(/^0+/, "");
  let exponent = Number(power) - fraction.length;
  if (digits === "") exponent = Math.max(-EXPONENT_BIAS, Math.min(exponent, MAX_EXPONENT));
  // Moving zeros between the digits and the exponent keeps the value.
  for (; (digits.length > DIGITS || exponent < -EXPONENT_BIAS) && digits.endsWith("0"); exponent++) {
    digits = digits.slice(0, -1);
  }
  for (; exponent > MAX_EXPONENT && digits.length < DIGITS; exponent--) digits += "0";
  if (digits.length > DIGITS || exponent > MAX_EXPONENT || exponent < -EXPONENT_BIAS) {
    throw new RangeError(`${text} does not fit a decimal128 without rounding`);
  }
  return toBytes(sign | (BigInt(exponent + EXPONENT_BIAS) << 113n) | BigInt(digits));
}

/** A number that is stored as a float, even if it is whole. */
export class Double extends Number {
  // Without a member of its own, the type would accept any number.
  get [Symbol.toStringTag](): "Double" {
    return "Double";
  }
}

/** MongoDB's 12-byte identifier. */
export class ObjectId {
  readonly bytes: Uint8Array;

  /** Takes 24 hexadecimal digits or 12 bytes. */
  constructor(value: string | Uint8Array) {
    this.bytes = sized(typeof value === "string" ? fromHex(value) : value, 12, "an object ID");
  }

  toString(): string {
    return toHex(this.bytes);
  }

  toJSON(): string {
    return this.toString();
  }
}

/** A UUID that is stored as 16 bytes. */
export class UUID {
  readonly bytes: Uint8Array;

  /** Takes the usual text form or 16 bytes. The default is a random UUID. */
  constructor(value: string | Uint8Array = crypto.randomUUID()) {
    this.bytes = sized(typeof value === "string" ? fromHex(value.replaceAll("-", "")) : value, 16, "a UUID");
  }

  toString(): string {
    return toHex(this.bytes).replace(/^(.{8})(.{4})(.{4})(.{4})/, "$1-$2-$3-$4-");
  }

  toJSON(): string {
    return this.toString();
  }
}

/** A stored date with digits below the millisecond, which it keeps when it is written back. */
export class PreciseDate extends Date {
  /** The nanoseconds after `getTime()`, from 0 to 999,999. */
  readonly nanoseconds: number;

  constructor(milliseconds: number, nanoseconds: number) {
    super(milliseconds);
    this.nanoseconds = nanoseconds;
  }
}

/** A value of a rarer BSON type, as its msgpack extension (docs/protocol.md). It can be written back unchanged. */
export class Opaque {
  readonly extension: number;
  readonly bytes: Uint8Array;

  constructor(extension: number, bytes: Uint8Array) {
    this.extension = extension;
    this.bytes = bytes;
  }
}

function sized(bytes: Uint8Array, length: number, what: string): Uint8Array {
  if (!bytes) throw new TypeError(`${what} needs its text or ${length} bytes`);
  if (bytes.length !== length) throw new RangeError(`${what} has ${length} bytes, not ${bytes.length}`);
  return bytes;
}

/** Reports whether a value is stored as an object of its own fields. */
export function isObject(value: unknown): value is Record<string, unknown> {
  if (Object.prototype.toString.call(value) !== "[object Object]") return false;
  const prototype = Object.getPrototypeOf(value);
  if (prototype === Object.prototype || prototype === null || Object.getPrototypeOf(prototype) === null) return true;
  return !(value instanceof Opaque) && hasDataFields(value as Record<string, unknown>, prototype);
}

/** An instance's fields are not its data if it stands for a scalar, or keeps all its state private. */
function hasDataFields(instance: Record<string, unknown>, prototype: object): boolean {
  if ("_bsontype" in instance) return false;
  if (Object.keys(instance).length === 0) return Object.getOwnPropertyNames(prototype).length <= 1;
  return typeof instance.toJSON !== "function" || typeof instance.toJSON() === "object";
}

/** A value of MongoDB's driver. */
interface Bson {
  _bsontype: unknown;
}

export function isBson(value: unknown): value is Bson {
  return typeof value === "object" && value !== null && "_bsontype" in value && !isObject(value);
}

export function fromBson(value: Bson): unknown {
  switch (value._bsontype) {
    case "ObjectId":
      return new ObjectId(String(value));
    case "Decimal128":
      return new Decimal(String(value));
    case "Long":
      return BigInt(String(value));
    case "Int32":
      return Number(value);
    case "Double":
      return new Double(value);
    case "Binary": {
      const binary = value as unknown as { buffer: Uint8Array; position: number; sub_type: number };
      const bytes = binary.buffer.subarray(0, binary.position);
      return binary.sub_type ? new Opaque(Extension.Binary, concat([Uint8Array.of(binary.sub_type), bytes])) : bytes;
    }
  }
  throw unsupported(value);
}

export function unsupported(value: unknown): TypeError {
  const name = value?.constructor?.name || typeof value;
  return new TypeError(`[object ${name}] cannot be stored (convert it to a plain object or a supported value)`);
}
