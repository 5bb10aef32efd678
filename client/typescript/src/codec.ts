// Encodes and decodes the protocol's messages by the layouts in messages_gen.ts.

import { EMPTY } from "./bytes.js";
import { layouts } from "./messages_gen.js";
import { NIL, Reader, type Writer } from "./msgpack.js";
import { isObject } from "./values.js";

export interface Field {
  name: string;
  /** A scalar type of client/api/schema.json, or the name of a message. */
  type: string;
  list?: boolean;
  nullable?: boolean;
  optional?: boolean;
  size?: number;
}

/** A kind of request. `request` and `reply` name its messages; an empty name is an empty body. */
export interface KindOf<Request, Reply> {
  number: number;
  request: string;
  reply: string;
  types?: [Request, Reply];
}

/** A message to send: omitted fields are zero, and any integer can be a number. */
export type Draft<T> = T extends bigint
  ? bigint | number
  : T extends Uint8Array
    ? T
    : T extends (infer E)[]
      ? readonly Draft<E>[]
      : { [K in keyof T]?: Draft<T[K]> };

interface Codec {
  zero: unknown;
  write(writer: Writer, value: never): void;
  read(reader: Reader): unknown;
}

function scalar<T>(zero: unknown, valid: (value: unknown) => boolean, write: (w: Writer, value: T) => void): Codec {
  const checked = (value: unknown): T => {
    if (!valid(value)) throw new RangeError(`the value ${String(value)} has the wrong type or is out of range`);
    return value as T;
  };
  return { zero, write: (writer, value) => write(writer, checked(value)), read: (reader) => checked(reader.value()) };
}

function unsigned(bits: number): Codec {
  const limit = 2 ** bits;
  const valid = (n: unknown): boolean =>
    (typeof n === "bigint" || Number.isSafeInteger(n)) && (n as number) >= 0 && (n as number) < limit;
  const codec = scalar<number>(0, valid, (writer, n) => writer.integer(n));
  return bits < 64 ? codec : { zero: 0n, write: codec.write, read: (reader) => BigInt(codec.read(reader) as number) };
}

function zigzag(codec: Codec): Codec {
  return {
    zero: 0n,
    write: (writer, n: bigint) => writer.integer((BigInt(n) << 1n) ^ (BigInt(n) >> 63n)),
    read(reader) {
      const n = codec.read(reader) as bigint;
      return (n >> 1n) ^ -(n & 1n);
    },
  };
}

const isString = (value: unknown): boolean => typeof value === "string";
const isBytes = (value: unknown): boolean => value instanceof Uint8Array;
const isBoolean = (value: unknown): boolean => typeof value === "boolean";
const isId = (value: unknown): boolean => isString(value) || (value instanceof Uint8Array && value[0] === 0xf8);
const writeValue = (writer: Writer, value: unknown): void => writer.value(value);

const codecs = new Map<string, Codec>([
  ["uint8", unsigned(8)],
  ["uint16", unsigned(16)],
  ["uint32", unsigned(32)],
  ["uint64", unsigned(64)],
  ["int64", zigzag(unsigned(64))],
  ["bool", scalar(false, isBoolean, writeValue)],
  ["string", scalar("", isString, writeValue)],
  ["id", scalar("", isId, writeValue)],
  ["bytes", scalar<Uint8Array>(EMPTY, isBytes, (writer, bytes) => writer.binary(bytes))],
  ["document", nullable({ zero: null, write: (writer, bytes) => writer.raw(bytes), read: (reader) => reader.skip() })],
]);

function nullable(codec: Codec): Codec {
  return {
    zero: null,
    write: (writer, value) => (value === null ? writer.tag(NIL) : codec.write(writer, value)),
    read: (reader) => (reader.peek() === NIL ? reader.value() : codec.read(reader)),
  };
}

function list(codec: Codec): Codec {
  return {
    zero: [],
    write(writer, values: never[]) {
      writer.arrayHeader(values.length);
      for (const value of values) codec.write(writer, value);
    },
    read(reader) {
      const values = [];
      for (let n = reader.arrayHeader(); n > 0; n--) values.push(codec.read(reader));
      return values;
    },
  };
}

function message(layout: Field[]): Codec {
  const fields = layout.map(({ name, optional, ...field }) => {
    let codec = codecOf(field.type);
    if (field.size) codec = { ...codec, zero: new Uint8Array(field.size) };
    if (field.nullable) codec = nullable(codec);
    return { name, optional, codec: field.list ? list(codec) : codec };
  });
  const zero = Object.fromEntries(fields.map(({ name, codec }) => [name, codec.zero]));
  return {
    zero,
    write(writer, value: Record<string, never>) {
      let count = fields.findLastIndex(({ name, optional }) => !optional || !isZero(value[name])) + 1;
      writer.arrayHeader(count);
      for (const { name, codec } of fields) {
        if (count-- === 0) break;
        codec.write(writer, (value[name] ?? codec.zero) as never);
      }
    },
    read(reader) {
      const value = { ...zero };
      const count = reader.arrayHeader();
      for (let i = 0; i < count; i++) {
        const field = fields[i];
        if (field) value[field.name] = field.codec.read(reader);
        else reader.skip();
      }
      return value;
    },
  };
}

function isZero(value: unknown): boolean {
  return isObject(value) ? Object.values(value).every(isZero) : !value || (value as ArrayLike<unknown>).length === 0;
}

function codecOf(type: string): Codec {
  let codec = codecs.get(type);
  if (!codec) {
    codec = message(layouts[type] as Field[]);
    codecs.set(type, codec);
  }
  return codec;
}

export function writeMessage(writer: Writer, name: string, value: unknown): void {
  if (name) codecOf(name).write(writer, value as never);
}

export function readMessage<T>(name: string, body: Uint8Array): T {
  const reader = new Reader(body);
  const value = name ? codecOf(name).read(reader) : {};
  if (name && reader.offset < body.length) throw new RangeError("bytes follow the message");
  return value as T;
}
