/** The type of a Value. Other is a time, decimal, object ID, and so on. */
export enum Kind {
  Null,
  Bool,
  Int,
  Float,
  String,
  Bytes,
  Array,
  Object,
  Other,
}

function bigEndian(bytes: Uint8Array, start: i32, width: i32): u64 {
  let n: u64 = 0;
  for (let i = 0; i < width; i++) n = (n << 8) | bytes[start + i];
  return n;
}

/** A value's kind, the size of its header, and the number of bytes, elements or fields that follow. */
class Head {
  constructor(
    public kind: Kind,
    public size: i32,
    public n: i32,
  ) {}
}

function sized(bytes: Uint8Array, at: i32, kind: Kind, width: i32, more: i32 = 0): Head {
  return new Head(kind, 1 + width, i32(bigEndian(bytes, at + 1, width)) + more);
}

function head(bytes: Uint8Array, at: i32 = 0): Head {
  const b = i32(bytes[at]);
  if (b < 0x80 || b >= 0xe0) return new Head(Kind.Int, 1, 0);
  if (b < 0x90) return new Head(Kind.Object, 1, b & 15);
  if (b < 0xa0) return new Head(Kind.Array, 1, b & 15);
  if (b < 0xc0) return new Head(Kind.String, 1, b & 31);
  if (b < 0xc2) return new Head(Kind.Null, 1, 0);
  if (b < 0xc4) return new Head(Kind.Bool, 1, 0);
  if (b < 0xc7) return sized(bytes, at, Kind.Bytes, 1 << (b - 0xc4));
  if (b < 0xca) return sized(bytes, at, Kind.Other, 1 << (b - 0xc7), 1);
  if (b < 0xcc) return new Head(Kind.Float, 1, 4 << (b - 0xca));
  if (b < 0xd4) return new Head(Kind.Int, 1, 1 << (b & 3));
  if (b < 0xd9) return new Head(Kind.Other, 1, 1 + (1 << (b - 0xd4)));
  if (b < 0xdc) return sized(bytes, at, Kind.String, 1 << (b - 0xd9));
  if (b < 0xde) return sized(bytes, at, Kind.Array, 2 << (b - 0xdc));
  return sized(bytes, at, Kind.Object, 2 << (b - 0xde));
}

/** Returns the end of the value that starts at an offset. */
function skip(bytes: Uint8Array, start: i32): i32 {
  let end = start;
  for (let left = 1; left > 0; left--) {
    const h = head(bytes, end);
    end += h.size;
    if (h.kind === Kind.Array) left += h.n;
    else if (h.kind === Kind.Object) left += 2 * h.n;
    else end += h.n;
  }
  return end;
}

/** Encodes a tag, a number of some width, and further bytes. The database shortens wide headers. */
function encode(tag: u8, width: i32 = 0, n: u64 = 0, parts: Uint8Array[] = []): Value {
  let at = 1 + width;
  const bytes = new Uint8Array(parts.reduce((sum: i32, part: Uint8Array): i32 => sum + part.length, at));
  bytes[0] = tag;
  for (let i = 0; i < width; i++) bytes[width - i] = u8(n >> (8 * i));
  for (let i = 0; i < parts.length; i++) {
    bytes.set(parts[i], at);
    at += parts[i].length;
  }
  return new Value(bytes);
}

function encodeAll(tag: u8, n: i32, values: Value[]): Value {
  const parts = values.map((value: Value): Uint8Array => value.msgpack);
  return encode(tag, 4, n, parts);
}

/**
 * A database value in MessagePack. It is decoded on demand, so what a plugin passes on keeps its exact type.
 * The accessors return zero, "" or nothing for a value of another kind.
 */
export class Value {
  constructor(public readonly msgpack: Uint8Array) {}

  static null(): Value {
    return encode(0xc0);
  }

  static bool(value: bool): Value {
    return encode(value ? 0xc3 : 0xc2);
  }

  static int(value: i64): Value {
    // The wider form would be typed as 64-bit.
    return value === i64(i32(value)) ? encode(0xd2, 4, value) : encode(0xd3, 8, value);
  }

  static float(value: f64): Value {
    return encode(0xcb, 8, reinterpret<u64>(value));
  }

  static string(value: string): Value {
    const text = Uint8Array.wrap(String.UTF8.encode(value, false, String.UTF8.ErrorMode.REPLACE));
    return encode(0xdb, 4, text.length, [text]);
  }

  static bytes(value: Uint8Array): Value {
    return encode(0xc6, 4, value.length, [value]);
  }

  static array(items: Value[]): Value {
    return encodeAll(0xdd, items.length, items);
  }

  /** Returns an empty object. Add fields with `with`. */
  static object(): Value {
    return encode(0x80);
  }

  get kind(): Kind {
    return head(this.msgpack).kind;
  }

  /** Whether the value is null or missing. */
  get isNull(): bool {
    return this.kind === Kind.Null;
  }

  asBool(): bool {
    return this.msgpack[0] === 0xc3;
  }

  asInt(): i64 {
    const h = head(this.msgpack);
    if (h.kind !== Kind.Int) return 0;
    if (h.n === 0) return i8(this.msgpack[0]);
    const shift = this.msgpack[0] < 0xd0 ? 0 : 64 - 8 * h.n;
    return i64(bigEndian(this.msgpack, 1, h.n) << shift) >> shift;
  }

  /** Returns a float or an integer. */
  asFloat(): f64 {
    return this.kind === Kind.Float ? reinterpret<f64>(bigEndian(this.msgpack, 1, 8)) : f64(this.asInt());
  }

  asString(): string {
    const text = this.payload(Kind.String);
    return String.UTF8.decodeUnsafe(text.dataStart, text.length);
  }

  asBytes(): Uint8Array {
    return this.payload(Kind.Bytes);
  }

  /** Returns a timestamp as milliseconds since 1970. */
  asMillis(): i64 {
    const bytes = this.payload(Kind.Other);
    if (bytes.length !== 13 || bytes[0] !== 0xff) return 0;
    return i64(bigEndian(bytes, 5, 8)) * 1000 + i64(bigEndian(bytes, 1, 4)) / 1_000_000;
  }

  /** Returns the elements of an array. */
  items(): Value[] {
    return this.children(Kind.Array);
  }

  /** Returns an element of an array, or null. */
  at(index: i32): Value {
    const items = this.items();
    return index >= 0 && index < items.length ? items[index] : Value.null();
  }

  /** Returns the names of an object's fields. */
  keys(): string[] {
    const names = this.children(Kind.Object).filter((_: Value, i: i32): bool => i % 2 === 0);
    return names.map((name: Value): string => name.asString());
  }

  /** Returns a field of an object, or null. */
  get(name: string): Value {
    const index = this.keys().indexOf(name);
    return index < 0 ? Value.null() : this.children(Kind.Object)[2 * index + 1];
  }

  /** Returns an object with one field replaced or appended. */
  with(name: string, value: Value): Value {
    const fields = this.children(Kind.Object);
    const index = this.keys().indexOf(name);
    if (index < 0) {
      fields.push(Value.string(name));
      fields.push(value);
    } else {
      fields[2 * index + 1] = value;
    }
    return encodeAll(0xdf, fields.length / 2, fields);
  }

  private payload(want: Kind): Uint8Array {
    const h = head(this.msgpack);
    return this.msgpack.subarray(h.kind === want ? h.size : this.msgpack.length);
  }

  private children(want: Kind): Value[] {
    const children: Value[] = [];
    const h = head(this.msgpack);
    for (let at = h.size; h.kind === want && at < this.msgpack.length; ) {
      const end = skip(this.msgpack, at);
      children.push(new Value(this.msgpack.subarray(at, end)));
      at = end;
    }
    return children;
  }
}
