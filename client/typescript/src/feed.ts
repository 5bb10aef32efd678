import { type Cluster, POLL_MS } from "./cluster.js";
import type { Draft } from "./codec.js";
import { type Decoder, encodeQuery, formatToken, parseToken, timestampOf } from "./documents.js";
import { decodeId } from "./id.js";
import { type FeedEvent, Kind, type WatchPage, type WatchRequest } from "./messages_gen.js";
import type { Operation } from "./operation.js";
import type { CallOptions, Filter, IdOf, Stored, Timestamp } from "./types.js";

const CATALOG_CHANGES: Record<number, "create" | "drop"> = { 1: "create", 5: "drop" };

/** The timeout applies to the start of the feed, and the signal to all of it. */
export interface WatchOptions<T> extends CallOptions {
  /** Only documents that match before or after the change. */
  filter?: Filter<T>;
  /** Continues after a change of an earlier feed. */
  resumeToken?: string;
  /** Begins with the changes after this time, instead of now. */
  after?: Timestamp | Date;
  /** Includes each document as it was before the change. */
  before?: boolean;
}

/** A change of a document, or of a collection. */
export type Change<T> = {
  collection: string;
  /** The commit timestamp. */
  time: Timestamp;
  /** The next change has the same timestamp, usually because it belongs to the same transaction. */
  more: boolean;
  resumeToken: string;
} & (
  | { type: "insert" | "update"; id: IdOf<T>; version: number; document: Stored<T>; before?: Stored<T> }
  | { type: "delete"; id: IdOf<T>; version: number; document?: undefined; before?: Stored<T> }
  | { type: "create" | "alter" | "drop"; id?: undefined; version?: undefined; document?: undefined; before?: undefined }
);

/** Changes in commit order, each once, across failures. It fails with HistoryExpired if it falls behind the retention. */
export class Feed<T> implements AsyncIterable<Change<T>> {
  private next = 0;
  private closed = false;

  private constructor(
    private readonly cluster: Cluster,
    private readonly decoder: Decoder,
    private readonly request: Draft<WatchRequest>,
    private readonly lifetime: Operation,
    private page: WatchPage,
  ) {}

  /** @internal */
  static async start<T>(
    cluster: Cluster,
    decoder: Decoder,
    collection: string,
    options: WatchOptions<T>,
  ): Promise<Feed<T>> {
    const request = { collection, filter: encodeQuery(options.filter), before: options.before };
    const start = { from: parseToken(options.resumeToken ?? "", "resume token"), after: timestampOf(options.after) };
    const [page] = await cluster.read(Kind.Watch, { ...request, ...start }, cluster.operation(options));
    return new Feed(cluster, decoder, request, cluster.operation({ signal: options.signal, timeoutMs: 0 }), page);
  }

  /** The position after the last change that was yielded. It also advances while there are no changes. */
  get resumeToken(): string {
    const { events, from, until } = this.page;
    return formatToken(this.next === events.length ? until : (events[this.next - 1]?.place ?? from));
  }

  /** Ends the iteration. Leaving a loop early does not: the next loop continues. */
  close(): void {
    this.closed = true;
    this.lifetime.cancel(new Error("the feed is closed"));
  }

  async *[Symbol.asyncIterator](): AsyncIterator<Change<T>> {
    try {
      for (;;) {
        this.lifetime.check();
        const event = this.page.events[this.next];
        if (event) {
          this.next++;
          yield this.changeOf(event);
          continue;
        }
        const current = this.page;
        const request = { ...this.request, from: current.until, waitMillis: POLL_MS };
        const page = await this.cluster.poll(Kind.Watch, request, this.lifetime);
        // A concurrent iteration may have fetched the same page.
        if (this.page === current) [this.page, this.next] = [page, 0];
      }
    } catch (error) {
      if (!this.closed) throw error;
    }
  }

  private changeOf({ collection, time, more, place, what, doc, was, cut }: FeedEvent): Change<T> {
    const common = { collection, time, more, resumeToken: formatToken(place) };
    if (what) return { type: CATALOG_CHANGES[what] ?? "alter", ...common };
    const change = { ...common, id: decodeId(doc.id) as IdOf<T>, version: Number(doc.version) };
    const before = was.version && !cut ? { before: this.decoder.document<Stored<T>>(was) } : {};
    if (doc.deleted) return { type: "delete", ...change, ...before };
    // A restored document is inserted with an earlier creation time.
    const inserted = doc.createdAt === doc.updatedAt || doc.version === 1n || (this.request.before && !was.version);
    const document = this.decoder.document<Stored<T>>(doc);
    return { type: inserted ? "insert" : "update", ...change, ...before, document };
  }
}
