// Queries as plain data, which both servers and browsers can use. This module does not import React.

import { encodeQuery } from "../documents.js";
import { errorOf, messageOf } from "../errors.js";
import {
  type CallOptions,
  type Client,
  Code,
  type Document,
  type Filter,
  fromExtendedJson,
  IdbError,
  type IdOf,
  type Snapshot,
  type Sort,
  type Stored,
  type Timestamp,
  toExtendedJson,
} from "../index.js";

/** A query on a collection of T. Equal queries share one subscription, so they can be written inline. */
export interface Query<T = Document> {
  collection: string;
  filter?: Filter<T>;
  sort?: Sort<T>;
  projection?: Document;
  skip?: number;
  limit?: number;
}

/** In place of a query or an ID, makes a hook send nothing and return no data. */
export const skipToken: unique symbol = Symbol.for("impossibledb.skipToken");
export type SkipToken = typeof skipToken;

/** A query with its result, as strings that any framework can send from the server to the browser. */
export interface Preloaded<T = Document> {
  readonly key: string;
  readonly result: string;
  /** Never set; it carries the document type. */
  readonly type?: T;
}

/** The result of a write, or any object with its commit timestamp or commit token. */
export interface Committed {
  time: Timestamp | string;
}

/** The query that `useDocument` runs. */
export function documentQuery<T = Document>(collection: string, id: IdOf<T>): Query<T> {
  return { collection, filter: { _id: { $eq: id } } as Filter<T> };
}

/** Runs a query once. `useQuery` renders the result at once, and then receives only its changes. */
export async function preload<T = Document>(
  db: Client,
  query: Query<T>,
  options: CallOptions = {},
): Promise<Preloaded<T>> {
  const { collection, filter, ...shape } = query;
  // Unlike the result of a find, a live result has a digest from which a subscription can resume.
  const live = db.collection<T>(collection).live(filter, shape);
  const result = await live.ready(options).catch((error: unknown) => {
    if (!(error instanceof IdbError && error.code === Code.Unsupported)) throw error;
    const cursor = db.collection<T>(collection).find(filter, { ...options, ...shape });
    return cursor.snapshot(); // The "fetch" transport has no live queries.
  });
  return { key: keyOf(query), result: encode(result) };
}

/** Adds system fields to a document for an optimistic insert. Version 0 means that it is not stored yet. */
export function draft<T>(document: T & { _id: IdOf<T> }): Stored<T> {
  const now = new Date();
  return { ...document, _version: 0, _createdAt: now, _updatedAt: now };
}

/** Begins the key of a query that cannot be sent. The reason follows. */
const INVALID = "!";

/** The text that identifies a query. `queryOf` reverses it, unless `errorOfKey` returns an error. */
export function keyOf<T>(source: Query<T> | Preloaded<T>): string {
  if ("key" in source) return source.key;
  const { collection, filter = {}, sort, projection, skip, limit } = source;
  try {
    // JSON would omit an undefined condition, and the filter would match more than intended.
    for (const part of [filter, sort, projection]) encodeQuery(part);
  } catch (error) {
    return INVALID + messageOf(error);
  }
  const fields = Object.entries({ collection, filter, sort, projection, skip, limit });
  return encode(Object.fromEntries(fields.filter(([, value]) => value !== undefined)));
}

export function errorOfKey(key: string): Error | undefined {
  return key.startsWith(INVALID) ? errorOf(Code.BadQuery, key.slice(INVALID.length)) : undefined;
}

export function queryOf(key: string): Query {
  return fromExtendedJson(JSON.parse(key));
}

export function snapshotOf(result: string): Snapshot<Stored<Document>> {
  return fromExtendedJson(JSON.parse(result));
}

function encode(value: unknown): string {
  return JSON.stringify(toExtendedJson(value));
}
