// What a collection offers both inside and outside a transaction: queries, and writes by filter.

import type { Draft } from "./codec.js";
import { type Decoder, encode, encodeQuery, formatToken, parseToken, timestampOf } from "./documents.js";
import { errorOf, hasCode } from "./errors.js";
import { decodeId, newId } from "./id.js";
import type * as wire from "./messages_gen.js";
import { Code } from "./messages_gen.js";
import type {
  CallOptions,
  Document,
  ElementOf,
  Filter,
  FindOptions,
  IdOf,
  Path,
  QueryOptions,
  ReadOptions,
  Snapshot,
  Sort,
  Stored,
  Timestamp,
  Update,
  ValueAt,
} from "./types.js";

export const Want = { Documents: 0, Count: 1, Distinct: 2, Groups: 4 } as const;
const Level = { strict: 0, snapshot: 1, stale: 2 } as const;
const PAGE_DOCUMENTS = 1000;

/** Sends requests to the cluster, or to a transaction. */
export interface Executor {
  decoder: Decoder;
  query(request: Draft<wire.FindRequest>, options: CallOptions): Promise<wire.FindPage[]>;
  write<R>(
    request: Draft<wire.SessionWriteRequest>,
    options: CallOptions,
    convert: (reply: wire.SessionWriteReply) => R,
  ): Promise<R>;
}

export interface FilterWriteOptions<T> extends CallOptions, Pick<QueryOptions, "collation" | "let" | "hint"> {
  /** Which documents come first, if only some are written. */
  sort?: Sort<T>;
}

export interface FilterUpdateOptions<T> extends FilterWriteOptions<T> {
  /** Inserts a document if none matches. */
  upsert?: boolean;
  arrayFilters?: readonly Document[];
}

export interface FilterWriteResult<T> {
  matched: number;
  modified: number;
  upsertedId?: IdOf<T>;
  /** The commit timestamp; 0 in a transaction. */
  time: Timestamp;
}

export interface PageOptions<T> extends Omit<FindOptions<T>, "skip" | "limit" | "batchSize"> {
  /** The most documents that the page can have. */
  size: number;
  /** From the previous page of the same query. */
  cursor?: string;
}

export interface Page<R> {
  documents: R[];
  /** Continues the query in the same snapshot, in any process. It is undefined after the last page. */
  cursor: string | undefined;
}

export type AggregateOptions = Pick<QueryOptions, keyof ReadOptions | "collation" | "let">;

export function aggregateRequest(
  collection: string,
  pipeline: readonly Document[],
  options: AggregateOptions,
): Draft<wire.AggregateRequest> {
  const writes = ["$out", "$merge"].some((stage) => pipeline.at(-1)?.[stage]);
  return {
    collection,
    pipeline: encode(pipeline, Code.BadQuery),
    let: encodeQuery(options.let),
    collation: encodeQuery(options.collation),
    atTime: timestampOf(options.at),
    job: writes ? newId() : "",
  };
}

export function aggregateCursor<R>(decoder: Decoder, run: () => Promise<wire.AggregatePage[]>): Cursor<R> {
  return new Cursor(async function* () {
    for (const { results, time } of await run()) yield { documents: decoder.value<R[]>(results) ?? [], time };
  });
}

export function findRequest<T>(filter: Filter<T>, options: FindOptions<T>): Draft<wire.FindRequest> {
  const level = Level[options.level ?? "strict"];
  if (level === undefined) throw errorOf(Code.BadRequest, 'the level must be "strict", "snapshot" or "stale"');
  if (options.maxStalenessMs !== undefined && options.level !== "stale") {
    throw errorOf(Code.BadRequest, 'maxStalenessMs needs the level "stale"');
  }
  return {
    filter: encode(filter, Code.BadQuery),
    sort: encodeQuery(options.sort),
    fields: encodeQuery(options.projection),
    collation: encodeQuery(options.collation),
    let: encodeQuery(options.let),
    hint: options.hint,
    skip: options.skip,
    limit: options.limit,
    atTime: timestampOf(options.at),
    level,
    maxStale: options.level === "stale" ? Math.round((options.maxStalenessMs ?? 10_000) * 1000) : 0,
    // A strict read has every acknowledged write anyway.
    notBefore: level === Level.strict ? 0n : timestampOf(options.notBefore),
  };
}

/** A query's documents, all from one snapshot. Each iteration runs the query; the timeout applies to each page. */
export class Cursor<R> implements AsyncIterable<R> {
  /** @internal */
  constructor(private readonly pages: () => AsyncIterable<Snapshot<R>>) {}

  async *[Symbol.asyncIterator](): AsyncIterator<R> {
    for await (const page of this.pages()) yield* page.documents;
  }

  async toArray(): Promise<R[]> {
    return (await this.snapshot()).documents as R[];
  }

  /** Returns all documents and their read timestamp, which is 0 if the collection does not exist. */
  async snapshot(): Promise<Snapshot<R>> {
    const pages = [];
    for await (const page of this.pages()) pages.push(page);
    return { documents: pages.flatMap((page) => page.documents), time: pages.at(-1)?.time ?? 0n };
  }
}

/** A collection that does not exist has no documents. */
export function unlessMissing(error: unknown): never[] {
  if (hasCode(error, Code.CollectionNotFound)) return [];
  throw error;
}

export class Queries<T> {
  /** @internal */
  constructor(
    readonly name: string,
    protected readonly executor: Executor,
  ) {}

  /** Finds documents, in order of ID unless there is a sort. With a projection, name its result as R. */
  find<R = Stored<T>>(filter: Filter<T> = {}, options: FindOptions<T> = {}): Cursor<R> {
    // Each page of a sorted query reads all matches, so the server chooses its size.
    const maxDocs = options.batchSize ?? (options.sort ? 0 : PAGE_DOCUMENTS);
    const request = { ...findRequest(filter, options), collection: this.name, maxDocs };
    return new Cursor(() => this.pages<R>({ ...request }, options));
  }

  private async *pages<R>(request: Draft<wire.FindRequest>, options: CallOptions): AsyncIterable<Snapshot<R>> {
    let pages: wire.FindPage[] = await this.executor.query(request, options).catch(unlessMissing);
    for (;;) {
      let count = 0;
      for (const { docs, shown, time } of pages) {
        count += docs.length;
        yield { documents: docs.map((document) => this.executor.decoder.document<R>(document, shown)), time };
      }
      request.cursor = pages.at(-1)?.cursor;
      if (!request.cursor?.length || (request.limit && count >= request.limit)) return;
      if (request.limit) request.limit = Number(request.limit) - count;
      pages = await this.executor.query(request, options);
    }
  }

  /** Returns one page of a query. For the next, repeat the query with the page's cursor. */
  async findPage<R = Stored<T>>(filter: Filter<T>, options: PageOptions<T>): Promise<Page<R>> {
    if (!(options.size >= 1)) throw errorOf(Code.BadRequest, "the size of a page must be at least 1");
    const cursor = parseToken(options.cursor ?? "", "cursor");
    const request = { ...findRequest(filter, options), collection: this.name, maxDocs: options.size, cursor };
    const response = this.executor.query(request, options);
    const pages: wire.FindPage[] = await (options.cursor ? response : response.catch(unlessMissing));
    const next = pages.at(-1)?.cursor;
    return {
      documents: pages.flatMap(({ docs, shown }) => docs.map((one) => this.executor.decoder.document<R>(one, shown))),
      cursor: next?.length ? formatToken(next) : undefined,
    };
  }

  async findOne<R = Stored<T>>(filter: Filter<T> = {}, options: Omit<FindOptions<T>, "limit"> = {}): Promise<R | null> {
    const request = { ...findRequest(filter, options), collection: this.name, limit: 1, noCursor: true };
    const [document] = await new Cursor(() => this.pages<R>(request, options)).toArray();
    return document ?? null;
  }

  async count(filter: Filter<T> = {}, options: QueryOptions = {}): Promise<number> {
    return Number((await this.summarize(filter, options, { want: Want.Count }))?.count ?? 0);
  }

  /** Returns the sorted values of a field. The elements of an array count separately. */
  async distinct<P extends Path<Stored<T>>>(
    field: P,
    filter: Filter<T> = {},
    options: QueryOptions = {},
  ): Promise<ElementOf<ValueAt<Stored<T>, P>>[]> {
    const page = await this.summarize(filter, options, { want: Want.Distinct, field });
    return this.executor.decoder.value(page?.values ?? null) ?? [];
  }

  private async summarize(
    filter: Filter<T>,
    options: QueryOptions,
    want: Draft<wire.FindRequest>,
  ): Promise<wire.FindPage | undefined> {
    const request = { ...findRequest(filter, options), ...want, collection: this.name, noCursor: true };
    return (await this.executor.query(request, options).catch(unlessMissing)).at(-1);
  }

  /** Updates all matching documents, or `limit` of them, atomically. At most 100,000 can change. */
  async updateMany(
    filter: Filter<T>,
    update: Update<T>,
    options: FilterUpdateOptions<T> & { limit?: number } = {},
  ): Promise<FilterWriteResult<T>> {
    return this.writeWhere(filter, options, { update }, summaryOf<T>);
  }

  /** Deletes all matching documents, or `limit` of them, atomically. */
  async deleteMany(
    filter: Filter<T>,
    options: FilterWriteOptions<T> & { limit?: number } = {},
  ): Promise<FilterWriteResult<T>> {
    return this.writeWhere(filter, options, { delete: true }, summaryOf<T>);
  }

  /** Updates the first matching document, and returns it as it was before, unless `returnDocument` is "after". */
  async findOneAndUpdate(
    filter: Filter<T>,
    update: Update<T>,
    options: FilterUpdateOptions<T> & { returnDocument?: "before" | "after" } = {},
  ): Promise<Stored<T> | null> {
    const change = { update, return: options.returnDocument === "after" ? 2 : 1 };
    return this.writeWhere(filter, options, change, ({ doc }) => doc && this.executor.decoder.document(doc));
  }

  async findOneAndDelete(filter: Filter<T>, options: FilterWriteOptions<T> = {}): Promise<Stored<T> | null> {
    const change = { delete: true, return: 1 };
    return this.writeWhere(filter, options, change, ({ doc }) => doc && this.executor.decoder.document(doc));
  }

  private writeWhere<R>(
    filter: Filter<T>,
    options: FilterUpdateOptions<T> & { limit?: number },
    change: { update?: Update<T>; delete?: boolean; return?: number },
    convert: (reply: wire.SessionWriteReply) => R,
  ): Promise<R> {
    // On the wire, 0 means all documents.
    if (options.limit === 0) throw errorOf(Code.BadRequest, "the limit of a write must be at least 1");
    if (lacksOperands(change.update)) throw errorOf(Code.BadUpdate, "every operator of the update is undefined");
    const query = {
      ...findRequest(filter, options),
      update: change.delete ? undefined : encode(change.update, Code.BadUpdate),
      arrayFilters: encodeQuery(options.arrayFilters),
      upsert: options.upsert,
    };
    const where = { query, delete: change.delete, return: change.return, upsertId: options.upsert ? newId() : "" };
    return this.executor.write({ collection: this.name, where }, options, convert);
  }
}

function summaryOf<T>({ matched, modified, upsertedId, time }: wire.SessionWriteReply): FilterWriteResult<T> {
  const result: FilterWriteResult<T> = { matched: Number(matched), modified: Number(modified), time };
  if (upsertedId) result.upsertedId = decodeId(upsertedId) as IdOf<T>;
  return result;
}

/** Encoding omits undefined values, which would turn such an update into a replacement. */
function lacksOperands(update: object | undefined): boolean {
  const operators = Object.entries(update ?? {}).filter(([name]) => name.startsWith("$"));
  return operators.length > 0 && operators.every(([, operand]) => operand === undefined);
}
