// The types of documents, filters and updates, and the options and results that several modules share.

import type { Decimal, Double, ObjectId, Opaque, UUID } from "./values.js";

/** A commit or read timestamp: Unix milliseconds times 65,536, plus a counter. As decimal text it is a commit token. */
export type Timestamp = bigint;

export type Document = Record<string, unknown>;

type Scalar = string | number | bigint | boolean | Date | Uint8Array | Decimal | Double | ObjectId | UUID | Opaque;

/** The type of a collection's IDs: string, unless the document type declares `_id`. */
export type IdOf<T> = string extends keyof T
  ? Scalar | Document
  : "_id" extends keyof T
    ? NonNullable<T["_id"]>
    : string;

/** A document as it is read, with its system fields. */
export type Stored<T> = T & { _id: IdOf<T>; _version: number; _createdAt: Date; _updatedAt: Date };

/** A document as it is written. Writes ignore the system fields, except `_id`. */
export type Input<T> = T extends unknown
  ? { [K in keyof T as Exclude<K, "_id" | "_version" | "_createdAt" | "_updatedAt">]: T[K] } & { _id?: IdOf<T> }
  : never;

type Position = `${number}` | "$" | `$[${string}]`;

/** The dotted paths of T. Below four levels, any path is accepted. */
export type Path<T, Depth extends 0[] = []> = unknown extends T
  ? string
  : T extends Scalar | null | undefined
    ? never
    : Depth["length"] extends 4
      ? string
      : T extends readonly (infer E)[]
        ? Position | `${Position}.${Path<E, [...Depth, 0]>}` | Path<E, [...Depth, 0]>
        : { [K in keyof T & string]: K | `${K}.${Path<T[K], [...Depth, 0]>}` }[keyof T & string];

type Child<T, K> = unknown extends T
  ? unknown
  : T extends readonly (infer E)[]
    ? K extends Position
      ? E
      : Child<E, K>
    : T[K & keyof T];

/** The type of the value at a path. */
export type ValueAt<T, P> = P extends `${infer K}.${infer Rest}` ? ValueAt<Child<T, K>, Rest> : Child<T, P>;

export type ElementOf<V> = V extends readonly (infer E)[] ? E : V;
type Operand<V> = V | ElementOf<V> | null | (Extract<ElementOf<V>, string> extends never ? never : RegExp);
type Numeric = number | bigint | Decimal | Double;

type Operators<V> = { [K in "$eq" | "$ne" | "$gt" | "$gte" | "$lt" | "$lte"]?: Operand<V> } & {
  [K in "$in" | "$nin" | "$all"]?: readonly Operand<V>[];
} & {
  [K in "$type" | "$mod" | "$elemMatch" | `$bits${string}` | `$geo${string}` | `$near${string}`]?: unknown;
} & { $exists?: boolean; $size?: number; $regex?: string | RegExp; $options?: string; $not?: Operators<V> | RegExp };

/** A filter in MongoDB's query language (docs/query.md). */
export type Filter<T> = {
  [P in Path<Stored<T>>]?: Operand<ValueAt<Stored<T>, P>> | Operators<ValueAt<Stored<T>, P>>;
} & {
  [K in "$and" | "$or" | "$nor"]?: readonly Filter<T>[];
} & { [K in "$expr" | "$text" | "$jsonSchema" | "$comment"]?: unknown };

type Values<T> = { [P in Path<T>]?: ValueAt<T, P> };
type Numbers<T> = { [P in Path<T> as Extract<ValueAt<T, P>, Numeric> extends never ? Untyped<T, P> : P]?: Numeric };
type Untyped<T, P> = unknown extends ValueAt<T, P> ? P : never;
type Each<E> = E | { $each: readonly E[]; $position?: number; $slice?: number; $sort?: 1 | -1 | Document };

/** Update operators (docs/updates.md), or a pipeline that computes the new document. */
export type Update<T> =
  | ({ [K in "$set" | "$setOnInsert" | "$min" | "$max"]?: Values<T> } & { [K in "$inc" | "$mul"]?: Numbers<T> } & {
      [K in "$push" | "$addToSet"]?: { [P in Path<T>]?: Each<ElementOf<ValueAt<T, P>>> };
    } & {
      [K in "$unset" | "$rename" | "$currentDate" | "$bit" | "$pop" | "$pull" | "$pullAll"]?: {
        [P in Path<T>]?: unknown;
      };
    })
  | readonly Document[];

export type Sort<T> = { [P in Path<Stored<T>>]?: 1 | -1 | { $meta: string } };

export interface CallOptions {
  /** Stops waiting. A write that was already sent then fails with OutcomeUnknownError. */
  signal?: AbortSignal;
  /** Replaces the client's timeout, which covers all attempts. 0: none. */
  timeoutMs?: number;
}

export interface ReadOptions extends CallOptions {
  /** Reads the past. A Date includes everything until the end of its millisecond. */
  at?: Timestamp | Date;
}

export interface QueryOptions extends ReadOptions {
  /** "strict" is the default. See docs/transactions.md#read-levels. */
  level?: "strict" | "snapshot" | "stale";
  /** The maximum age of a stale read; 10 seconds by default. */
  maxStalenessMs?: number;
  /** A commit token: at any level, the query sees the write with this timestamp. */
  notBefore?: Timestamp | string;
  collation?: Document;
  let?: Document;
  /** The name of the index to use. */
  hint?: string;
}

export interface FindOptions<T> extends QueryOptions {
  sort?: Sort<T>;
  projection?: Document;
  skip?: number;
  limit?: number;
  /** The number of documents per request. */
  batchSize?: number;
}

export interface WriteConditions {
  /** Writes only if the document has this version. */
  ifVersion?: number;
  /** Writes only if the document exists (true), or does not exist (false). */
  ifExists?: boolean;
  /** A filter for each `$[name]` of an update. */
  arrayFilters?: readonly Document[];
}

export interface WriteOptions extends CallOptions, WriteConditions {
  /** Returns the document as written. */
  returnDocument?: boolean;
}

export interface WriteResult<T = Document> {
  id: IdOf<T>;
  version: number;
  /** The commit timestamp. */
  time: Timestamp;
  /** The document did not exist before. */
  created: boolean;
  /** With `returnDocument`. */
  document?: Stored<T>;
}

/** The whole result of a query at one timestamp. */
export interface Snapshot<R> {
  readonly documents: readonly R[];
  readonly time: Timestamp;
}
