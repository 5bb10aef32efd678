// Canonical msgpack (docs/documents.md). Servers reject any other encoding of a value, and general libraries produce some.

import { concat, fromUtf8, toUtf8, viewOf } from "./bytes.js";
import {
  Decimal,
  Double,
  Extension,
  fromBson,
  isBson,
  isObject,
  ObjectId,
  Opaque,
  PreciseDate,
  UUID,
  unsupported,
} from "./values.js";

export const UUID_SUBTYPE = 4;
export const NIL = 0xc0;

const MAX_DEPTH = 107;
const MAX_DATE = 8.64e15;
const INITIAL_CAPACITY = 64 << 10;
const SHORT_STRING = 32;
const encoder = new TextEncoder();

/** Appends values to a reusable buffer. It throws a TypeError or RangeError for a value that has no encoding. */
export class Writer {
  length = 0;
  /** Rejects undefined fields instead of omitting them, which would make a filter match more. */
  strict = false;
  private bytes = new Uint8Array(INITIAL_CAPACITY);
  private view = viewOf(this.bytes);

  /** Returns the content and empties the writer. */
  take(): Uint8Array<ArrayBuffer> {
    const content = this.bytes.slice(0, this.length);
    this.length = 0;
    if (this.bytes.length > 16 * INITIAL_CAPACITY) this.resize(INITIAL_CAPACITY);
    return content;
  }

  /** Appends `size` bytes for the caller to fill, and returns their offset. */
  reserve(size: number): number {
    if (this.length + size > this.bytes.length) this.resize(Math.max(this.length + size, 2 * this.length));
    this.length += size;
    return this.length - size;
  }

  private resize(capacity: number): void {
    const bytes = new Uint8Array(capacity);
    bytes.set(this.bytes.subarray(0, this.length));
    this.bytes = bytes;
    this.view = viewOf(bytes);
  }

  setUint32(offset: number, n: number): void {
    this.view.setUint32(offset, n);
  }

  raw(bytes: Uint8Array): void {
    const offset = this.reserve(bytes.length);
    this.bytes.set(bytes, offset);
  }

  /** Appends a tag and the low `size` bytes of n. */
  tag(tag: number, size = 0, n = 0): void {
    const offset = this.reserve(1 + size);
    this.bytes[offset] = tag;
    for (let i = 0; i < size; i++) this.bytes[offset + size - i] = n >> (8 * i);
  }

  /** Appends the shortest of the three tags for 8, 16 and 32 bits that start at `tag8`. */
  private sized(tag8: number, n: number): void {
    if (n < 0x100) this.tag(tag8, 1, n);
    else if (n < 0x10000) this.tag(tag8 + 1, 2, n);
    else this.tag(tag8 + 2, 4, n);
  }

  private collection(fixed: number, tag16: number, count: number): void {
    if (count < 16) this.tag(fixed + count);
    else if (count < 0x10000) this.tag(tag16, 2, count);
    else this.tag(tag16 + 1, 4, count);
  }

  arrayHeader(count: number): void {
    this.collection(0x90, 0xdc, count);
  }

  mapHeader(count: number): void {
    this.collection(0x80, 0xde, count);
  }

  integer(n: number | bigint): void {
    if (n > 0xffffffff || n < -0x80000000) this.int64(n < 0 ? 0xd3 : 0xcf, BigInt(n));
    else if (n >= 0x80) this.sized(0xcc, Number(n));
    else if (n >= -0x20) this.tag(Number(n) & 0xff);
    else if (n >= -0x80) this.tag(0xd0, 1, Number(n));
    else if (n >= -0x8000) this.tag(0xd1, 2, Number(n));
    else this.tag(0xd2, 4, Number(n));
  }

  private int64(tag: number, n: bigint): void {
    this.tag(tag, 8);
    this.view.setBigInt64(this.length - 8, n);
  }

  string(text: string): void {
    if (text.length < SHORT_STRING && this.shortAscii(text)) return;
    if (/\p{Surrogate}/u.test(text)) throw new TypeError("a string has an unpaired surrogate, so it is not Unicode");
    // The header depends on the encoded size, so encode behind the longest header and then close the gap.
    const start = this.reserve(5 + 3 * text.length);
    const size = encoder.encodeInto(text, this.bytes.subarray(start + 5)).written;
    this.length = start;
    if (size < 32) this.tag(0xa0 + size);
    else this.sized(0xd9, size);
    this.bytes.copyWithin(this.length, start + 5, start + 5 + size);
    this.length += size;
  }

  private shortAscii(text: string): boolean {
    const start = this.reserve(1 + text.length);
    this.bytes[start] = 0xa0 + text.length;
    for (let i = 0; i < text.length; i++) {
      const unit = text.charCodeAt(i);
      if (unit >= 0x80) {
        this.length = start;
        return false;
      }
      this.bytes[start + 1 + i] = unit;
    }
    return true;
  }

  binary(bytes: Uint8Array): void {
    this.sized(0xc4, bytes.length);
    this.raw(bytes);
  }

  value(value: unknown, depth = 0): void {
    if (depth > MAX_DEPTH) throw new RangeError("the value is circular or nested too deeply");
    if (typeof value === "string") this.string(value);
    else if (typeof value === "number") this.number(value);
    else if (typeof value === "boolean") this.tag(value ? 0xc3 : 0xc2);
    else if (typeof value === "bigint") this.bigint(value);
    else if (value === null || (value === undefined && !this.strict)) this.tag(NIL);
    else if (Array.isArray(value)) {
      this.arrayHeader(value.length);
      for (const element of value) this.value(element, depth + 1);
    } else if (isObject(value)) this.object(value, depth);
    else if (value instanceof Uint8Array) this.binary(value);
    else if (value instanceof Double) this.float(Number(value));
    else if (isBson(value)) this.value(fromBson(value), depth);
    else {
      const { extension, bytes } = toExtension(value);
      const fixed = [1, 2, 4, 8, 16].indexOf(bytes.length);
      if (fixed >= 0) this.tag(0xd4 + fixed);
      else this.sized(0xc7, bytes.length);
      this.tag(extension);
      this.raw(bytes);
    }
  }

  private number(n: number): void {
    if (Number.isSafeInteger(n)) this.integer(n);
    else this.float(n);
  }

  private float(n: number): void {
    if (Number.isNaN(n)) this.int64(0xcb, 0x7ff8000000000000n);
    else {
      this.tag(0xcb, 8);
      this.view.setFloat64(this.length - 8, n + 0); // The sum turns -0 into 0.
    }
  }

  private bigint(n: bigint): void {
    if (BigInt.asIntN(64, n) !== n) throw new RangeError(`${n} does not fit a 64-bit integer`);
    // The long form of a small integer marks it as 64-bit.
    if (BigInt.asIntN(32, n) === n) this.int64(0xd3, n);
    else this.integer(n);
  }

  private object(object: Record<string, unknown>, depth: number): void {
    const names = Object.keys(object).filter((name) => this.strict || object[name] !== undefined);
    this.mapHeader(names.length);
    for (const name of names) {
      if (object[name] === undefined) throw new TypeError(`the field ${JSON.stringify(name)} is undefined`);
      this.string(name);
      this.value(object[name], depth + 1);
    }
  }
}

export function toExtension(value: unknown): Opaque {
  if (value instanceof Opaque) return value;
  if (value instanceof Decimal) return new Opaque(Extension.Decimal, value.bytes);
  if (value instanceof ObjectId) return new Opaque(Extension.ObjectId, value.bytes);
  if (value instanceof UUID) return new Opaque(Extension.Binary, concat([Uint8Array.of(UUID_SUBTYPE), value.bytes]));
  if (value instanceof RegExp) {
    return new Opaque(Extension.Bson, toUtf8(`\x0b${value.source}\0${value.flags.replace(/[dg]/g, "")}`));
  }
  if (!(value instanceof Date)) throw unsupported(value);
  if (Number.isNaN(value.getTime())) throw new RangeError("a date is invalid");
  const bytes = new Uint8Array(12);
  const seconds = Math.floor(value.getTime() / 1000);
  viewOf(bytes).setUint32(0, value.getUTCMilliseconds() * 1e6 + (value instanceof PreciseDate ? value.nanoseconds : 0));
  viewOf(bytes).setBigInt64(4, BigInt(seconds));
  return new Opaque(Extension.Date, bytes);
}

export function fromExtension(extension: number, bytes: Uint8Array): unknown {
  if (extension === Extension.Decimal) return new Decimal(bytes);
  if (extension === Extension.ObjectId) return new ObjectId(bytes);
  if (extension === Extension.Binary && bytes.length === 17 && bytes[0] === UUID_SUBTYPE)
    return new UUID(bytes.slice(1));
  if (extension === Extension.Date) {
    const nanoseconds = viewOf(bytes).getUint32(0);
    const time = Number(viewOf(bytes).getBigInt64(4)) * 1000 + Math.floor(nanoseconds / 1e6);
    if (Math.abs(time) <= MAX_DATE)
      return nanoseconds % 1e6 ? new PreciseDate(time, nanoseconds % 1e6) : new Date(time);
  }
  return new Opaque(extension, bytes);
}

/** Returns an integer as a number if that is exact. */
export function narrow(n: bigint): number | bigint {
  return Number.isSafeInteger(Number(n)) ? Number(n) : n;
}

/** Sets a field that comes from stored data, where `__proto__` is an ordinary name. */
export function setField(object: Record<string, unknown>, name: string, value: unknown): void {
  if (name !== "__proto__") object[name] = value;
  else Object.defineProperty(object, name, { value, enumerable: true, writable: true, configurable: true });
}

/** Reads values. It throws a RangeError for malformed input, and allocates no more than the input justifies. */
export class Reader {
  offset = 0;

  constructor(
    readonly bytes: Uint8Array,
    /** Returns every 64-bit integer as a bigint, not only those beyond 2^53. */
    private readonly useBigInt64 = false,
    /** Returns a whole float as a Double. */
    private readonly useDouble = false,
  ) {}

  peek(): number {
    const byte = this.bytes[this.offset];
    if (byte === undefined) throw new RangeError("the data is truncated");
    return byte;
  }

  /** Reads a big-endian number of at most 6 bytes. */
  uint(size: number): number {
    let n = 0;
    for (let i = 0; i < size; i++, this.offset++) n = n * 256 + this.peek();
    return n;
  }

  /** Returns a view of the next bytes. */
  take(size: number): Uint8Array {
    if (size > this.bytes.length - this.offset) throw new RangeError("the data is truncated");
    this.offset += size;
    return this.bytes.subarray(this.offset - size, this.offset);
  }

  private header(fixed: number, tag16: number): number {
    const tag = this.uint(1);
    if ((tag & 0xf0) === fixed) return tag & 0x0f;
    if (tag === tag16 || tag === tag16 + 1) return this.uint(tag === tag16 ? 2 : 4);
    throw new RangeError(`unexpected type 0x${tag.toString(16)}`);
  }

  arrayHeader(): number {
    return this.header(0x90, 0xdc);
  }

  mapHeader(): number {
    return this.header(0x80, 0xde);
  }

  string(): string {
    const tag = this.uint(1);
    if (tag >> 5 !== 5 && (tag < 0xd9 || tag > 0xdb)) throw new RangeError("expected a string");
    const size = tag >> 5 === 5 ? tag & 0x1f : this.uint(1 << (tag - 0xd9));
    if (size >= 13) return fromUtf8(this.take(size));
    // For short ASCII strings, such as field names, a loop is faster than a call of the decoder.
    let text = "";
    for (let i = 0; i < size; i++) {
      const byte = this.bytes[this.offset + i] ?? 0x80;
      if (byte >= 0x80) return fromUtf8(this.take(size));
      text += String.fromCharCode(byte);
    }
    this.offset += size;
    return text;
  }

  value(depth = 0): unknown {
    if (depth > MAX_DEPTH) throw new RangeError("the value is nested too deeply");
    const tag = this.peek();
    if (tag >> 5 === 5 || (tag >= 0xd9 && tag <= 0xdb)) return this.string();
    if (tag >> 4 === 8 || tag === 0xde || tag === 0xdf) {
      const object = {};
      for (let n = this.mapHeader(); n > 0; n--) setField(object, this.string(), this.value(depth + 1));
      return object;
    }
    if (tag >> 4 === 9 || tag === 0xdc || tag === 0xdd) {
      const array = [];
      for (let n = this.arrayHeader(); n > 0; n--) array.push(this.value(depth + 1));
      return array;
    }
    this.offset++;
    if (tag < 0x80) return tag;
    if (tag >= 0xe0) return tag - 0x100;
    if (tag === NIL) return null;
    if (tag === 0xc2 || tag === 0xc3) return tag === 0xc3;
    if (tag === 0xcb) return this.float();
    if (tag >= 0xcc && tag <= 0xd3) return this.integer(1 << (tag & 3), tag >= 0xd0);
    if (tag >= 0xc4 && tag <= 0xc6) return this.take(this.uint(1 << (tag - 0xc4))).slice();
    if (tag === 0xc1 || tag === 0xca) throw new RangeError(`unexpected type 0x${tag.toString(16)}`);
    const size = tag >= 0xd4 ? 1 << (tag - 0xd4) : this.uint(1 << (tag - 0xc7));
    return fromExtension(this.uint(1), this.take(size).slice());
  }

  private float(): number | Double {
    const n = viewOf(this.take(8)).getFloat64(0);
    return this.useDouble && Number.isSafeInteger(n) ? new Double(n) : n;
  }

  private integer(size: number, signed: boolean): number | bigint {
    if (size === 8) {
      const bits = (BigInt(this.uint(4)) << 32n) | BigInt(this.uint(4));
      const n = signed ? BigInt.asIntN(64, bits) : bits;
      return this.useBigInt64 ? n : narrow(n);
    }
    const n = this.uint(size);
    if (signed) return (n << (32 - 8 * size)) >> (32 - 8 * size);
    return this.useBigInt64 && n > 0x7fffffff ? BigInt(n) : n;
  }

  /** Returns a view of the next value's encoding. */
  skip(): Uint8Array {
    const start = this.offset;
    for (let left = 1; left > 0; left--) {
      const tag = this.peek();
      if (tag >> 4 === 8 || tag === 0xde || tag === 0xdf) left += 2 * this.mapHeader();
      else if (tag >> 4 === 9 || tag === 0xdc || tag === 0xdd) left += this.arrayHeader();
      else {
        this.offset++;
        const size = this.payloadSize(tag);
        this.offset += size;
      }
    }
    const size = this.offset - start;
    this.offset = start;
    return this.take(size);
  }

  private payloadSize(tag: number): number {
    if (tag >> 5 === 5) return tag & 0x1f;
    if (tag < 0xc4 || tag >= 0xe0) return 0;
    if (tag <= 0xc6) return this.uint(1 << (tag - 0xc4));
    if (tag <= 0xc9) return this.uint(1 << (tag - 0xc7)) + 1;
    if (tag <= 0xd3) return 1 << (tag & 3);
    if (tag <= 0xd8) return (1 << (tag - 0xd4)) + 1;
    return this.uint(1 << (tag - 0xd9));
  }
}
