// Values as JSON without loss, with the type markers of docs/documents.md.

import { fromBase64, toBase64 } from "./bytes.js";
import { Decimal, Double, fromBson, isBson, isObject, ObjectId, Opaque, PreciseDate, UUID } from "./values.js";

export type Json = null | boolean | number | string | Json[] | { [field: string]: Json };

const markers = new Map<string, (text: string) => unknown>([
  ["$numberLong", BigInt],
  ["$float", Number],
  ["$numberDouble", (text) => new Double(text)],
  ["$numberDecimal", (text) => new Decimal(text)],
  ["$oid", (text) => new ObjectId(text)],
  ["$uuid", (text) => new UUID(text)],
  ["$bytes", fromBase64],
  ["$date", parseDate],
  ["$regExp", (text) => new RegExp(text.slice(1, text.lastIndexOf("/")), text.slice(text.lastIndexOf("/") + 1))],
  ["$opaque", (text) => new Opaque(fromBase64(text)[0] ?? 0, fromBase64(text).slice(1))],
]);

/** Converts a value, such as a document, filter or snapshot, to plain JSON data. `fromExtendedJson` reverses it. */
export function toExtendedJson(value: unknown): Json {
  if (value === null || value === undefined) return null;
  if (typeof value === "string" || typeof value === "boolean") return value;
  if (typeof value === "number") return Number.isFinite(value) ? value : { $float: String(value) };
  if (typeof value === "bigint") return { $numberLong: String(value) };
  if (Array.isArray(value)) return value.map(toExtendedJson);
  if (value instanceof Date) return { $date: formatDate(value) };
  if (value instanceof Uint8Array) return { $bytes: toBase64(value) };
  if (isBson(value)) return toExtendedJson(fromBson(value));
  if (value instanceof Double) return { $numberDouble: String(value) };
  if (value instanceof Decimal) return { $numberDecimal: String(value) };
  if (value instanceof ObjectId) return { $oid: String(value) };
  if (value instanceof UUID) return { $uuid: String(value) };
  if (value instanceof RegExp) return { $regExp: String(value) };
  if (value instanceof Opaque) return { $opaque: toBase64(Uint8Array.from([value.extension, ...value.bytes])) };
  if (!isObject(value)) throw new TypeError(`${Object.prototype.toString.call(value)} has no JSON form`);
  const fields = Object.entries(value).filter(([, field]) => field !== undefined);
  const object = Object.fromEntries(fields.map(([name, field]) => [name, toExtendedJson(field)]));
  return fields.some(([name]) => name === "$literal" || markers.has(name)) ? { $literal: object } : object;
}

export function fromExtendedJson<T = unknown>(json: Json): T {
  if (Array.isArray(json)) return json.map(fromExtendedJson) as T;
  if (json === null || typeof json !== "object") return json as T;
  let fields = Object.entries(json);
  if (fields[0] && fields.length === 1) {
    const [name, content] = fields[0];
    const parse = markers.get(name);
    if (parse && typeof content === "string") return parse(content) as T;
    if (name === "$literal" && isObject(content)) fields = Object.entries(content);
  }
  return Object.fromEntries(fields.map(([name, field]) => [name, fromExtendedJson(field)])) as T;
}

function formatDate(date: Date): string {
  const fraction = date instanceof PreciseDate ? String(date.nanoseconds).padStart(6, "0") : "";
  return date.toISOString().replace("Z", `${fraction}Z`);
}

function parseDate(text: string): Date {
  const milliseconds = Date.parse(text);
  if (Number.isNaN(milliseconds)) throw new RangeError(`${JSON.stringify(text)} is not a date`);
  const nanoseconds = Number(/\.\d{3}(\d{1,6})/.exec(text)?.[1]?.padEnd(6, "0") ?? 0);
  return nanoseconds ? new PreciseDate(milliseconds, nanoseconds) : new Date(milliseconds);
}
