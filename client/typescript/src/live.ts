// Live queries (docs/protocol.md, "Live queries").

import { type Cluster, notify, POLL_MS, POLL_TIMEOUT_MS } from "./cluster.js";
import type { Draft } from "./codec.js";
import type { Connection } from "./connection.js";
import { type Decoder, timestampOf } from "./documents.js";
import { AuthError, errorOf, fromResponse, hasCode } from "./errors.js";
import { Code, type FindRequest, Kind, type LivePage } from "./messages_gen.js";
import { isTransient } from "./retry.js";
import type { CallOptions, FindOptions, Snapshot, Timestamp } from "./types.js";

const ENTER = 1;
const LEAVE = 4;
/** Queries that one request can add. */
const MAX_ADDED = 10_000;

export interface LiveOptions<T, R>
  extends Pick<FindOptions<T>, "sort" | "projection" | "skip" | "limit" | "collation" | "let"> {
  /** The result until the first one arrives, as from server rendering. */
  initial?: LiveSnapshot<R>;
  /** Ends the query with the signal's reason as its error. */
  signal?: AbortSignal;
}

export interface LiveSnapshot<R> extends Snapshot<R> {
  /** Identifies the result, so that a query that starts from it receives only the changes. */
  readonly digest?: bigint;
}

/** A query as its set sees it. */
interface Member {
  request: Draft<FindRequest>;
  listeners: Set<() => void>;
  current?: LiveSnapshot<unknown>;
  error?: Error;
  /** `current` has come from the server since the query last started. */
  fresh: boolean;
}

/** A store with a query's current result. It runs while it has subscribers, and resumes after failures. */
export class LiveQuery<R> implements AsyncIterable<LiveSnapshot<R>> {
  private readonly member: Member;
  private readonly signal: AbortSignal | undefined;
  /** The set's `discardedUntil` when the query lost its last subscriber. The set does not know such a query. */
  private idleSince: Timestamp;
  private readonly abort = (): void => this.set.fail(this.member, this.signal?.reason);

  /** @internal */
  constructor(
    private readonly set: LiveSet,
    request: Draft<FindRequest>,
    { initial, signal }: Pick<LiveOptions<unknown, R>, "initial" | "signal">,
  ) {
    this.member = { request, listeners: new Set(), current: initial, fresh: false };
    this.signal = signal;
    this.idleSince = set.discardedUntil;
  }

  /** A new object whenever the time advances. Documents that have not changed keep their identity. */
  get current(): LiveSnapshot<R> | undefined {
    if (this.member.listeners.size === 0 && this.idleSince !== this.set.discardedUntil) return undefined;
    return this.member.current as LiveSnapshot<R> | undefined;
  }

  /** Why the query has ended. A first subscriber starts it again, and so does a login after an AuthError. */
  get error(): Error | undefined {
    return this.member.error;
  }

  /** Calls the listener when `current` or `error` changes. By then, all queries of the client have advanced. */
  readonly subscribe = (listener: () => void): (() => void) => {
    const { listeners } = this.member;
    const call = (): unknown => listeners.has(call) && listener();
    if (listeners.add(call).size === 1) {
      this.signal?.addEventListener("abort", this.abort);
      if (this.signal?.aborted) this.abort();
      else this.set.add(this.member);
    }
    return () => {
      if (!listeners.delete(call) || listeners.size > 0) return;
      this.signal?.removeEventListener("abort", this.abort);
      this.set.remove(this.member);
      this.idleSince = this.set.discardedUntil;
    };
  };

  /** Waits for a result from the server. With `notBefore`, all queries of the client advance to include that commit. */
  async ready(options: CallOptions & { notBefore?: Timestamp | string } = {}): Promise<LiveSnapshot<R>> {
    const time = timestampOf(options.notBefore);
    const operation = this.set.cluster.operation(options, this.set.cluster.lifetime);
    const cleanups: (() => void)[] = [];
    const result = new Promise<LiveSnapshot<R>>((resolve, reject) => {
      const check = (): void => {
        if (this.error) reject(this.error);
        else if (this.member.fresh && this.current && this.current.time >= time) resolve(this.current);
      };
      cleanups.push(this.subscribe(check), this.set.demand(time, reject));
      check();
    });
    try {
      return await operation.wait(result);
    } finally {
      for (const cleanup of cleanups) cleanup();
    }
  }

  /** Yields the result whenever its documents have changed. A slow consumer skips results. */
  async *[Symbol.asyncIterator](): AsyncIterator<LiveSnapshot<R>> {
    let wake = (): void => {};
    const unsubscribe = this.subscribe(() => wake());
    try {
      for (let last: readonly R[] | undefined; ; ) {
        if (this.error) throw this.error;
        if (this.member.fresh && this.current && this.current.documents !== last) {
          last = this.current.documents;
          yield this.current;
        } else {
          await new Promise<void>((resolve) => {
            wake = resolve;
          });
        }
      }
    } finally {
      unsubscribe();
    }
  }
}

/** The running queries of a client. They share one set on one node, so they advance together. */
export class LiveSet {
  /** Results up to this time may be those of an earlier user. */
  discardedUntil = -1n;
  private readonly members = new Set<Member>();
  /** Queries that have ended with an error, and still have subscribers. */
  private readonly failed = new Set<Member>();
  /** Commit timestamps that callers wait for. */
  private readonly demands = new Set<{ time: Timestamp; reject(error: unknown): void }>();
  private time = 0n;
  private running = false;
  /** Makes the waiting request return. */
  private interrupt: (() => void) | undefined;

  constructor(
    readonly cluster: Cluster,
    private readonly decoder: Decoder,
  ) {
    cluster.onLogin = () => this.restart((error) => hasCode(error, Code.NotLoggedIn));
  }

  /** Starts the queries again that have failed for lack of a login or a permission. */
  restart(selects = (error: unknown): boolean => error instanceof AuthError): void {
    for (const member of [...this.failed]) {
      if (!selects(member.error)) continue;
      this.add(member);
      notify(member.listeners);
    }
  }

  discardResults(): void {
    const times = [this.discardedUntil + 1n, this.cluster.clock.now, this.time];
    for (const member of [...this.members, ...this.failed]) {
      times.push(member.current?.time ?? 0n);
      member.current = undefined;
      member.fresh = false;
      notify(member.listeners);
    }
    for (const time of times) if (time > this.discardedUntil) this.discardedUntil = time;
  }

  add(member: Member): void {
    if (member.current && member.current.time <= this.discardedUntil) member.current = undefined;
    this.failed.delete(member);
    member.error = undefined;
    member.fresh = false;
    this.members.add(member);
    this.interrupt?.();
    if (!this.running) this.run();
  }

  remove(member: Member): void {
    this.failed.delete(member);
    if (this.members.delete(member)) this.interrupt?.();
  }

  fail(member: Member, error: unknown): void {
    member.error = error instanceof Error ? error : new Error(String(error));
    this.remove(member);
    if (member.listeners.size > 0) this.failed.add(member);
    notify(member.listeners);
  }

  demand(time: Timestamp, reject: (error: unknown) => void): () => void {
    const demand = { time, reject };
    this.demands.add(demand);
    if (time > this.time) this.interrupt?.();
    return () => this.demands.delete(demand);
  }

  private async run(): Promise<void> {
    this.running = true;
    const { lifetime } = this.cluster;
    for (let failures = 0; this.members.size > 0; failures++) {
      const time = this.time;
      const { session } = this.cluster;
      try {
        if (this.cluster.config.transport === "fetch") {
          throw errorOf(Code.Unsupported, "live queries need a WebSocket (in Node.js, use an idb:// URL)");
        }
        if (failures > 0) await lifetime.backoff(failures);
        await this.serve(await this.cluster.connect(this.cluster.operation({ timeoutMs: 1000 })));
      } catch (error) {
        if (this.time > time) failures = 0;
        const resumable = session.ended || isTransient(error) || hasCode(error, Code.LiveSetNotFound);
        if (resumable && !lifetime.ended) continue;
        for (const member of this.members) this.fail(member, error);
      }
    }
    this.running = false;
  }

  /** Runs a set on a connection until no query is left, or a request fails. */
  private async serve(connection: Connection): Promise<void> {
    const ids = new Map<Member, bigint>();
    let lastId = 0n;
    let set = 0n;
    const { session } = this.cluster;
    while (this.members.size > 0) {
      const remove = [];
      for (const [member, id] of ids) if (!this.members.has(member) && ids.delete(member)) remove.push(id);
      const add = [];
      for (const member of this.members) {
        if (add.length === MAX_ADDED) break;
        if (ids.has(member) && member.fresh) continue;
        // A query that has restarted is added again, so that its next result has all acknowledged writes.
        if (ids.has(member)) remove.push(ids.get(member) as bigint);
        const { time, digest } = member.current?.digest ? member.current : { time: 0n, digest: 0n };
        ids.set(member, ++lastId);
        add.push({ id: lastId, find: member.request, time, digest });
      }
      const demands = [...this.demands].filter(({ time }) => time > this.time);
      const minTime = demands.sort((a, b) => Number(a.time - b.time))[0]?.time ?? 0n;

      this.interrupt = () => {
        this.interrupt = undefined;
        if (set) connection.notify(Kind.LiveInterrupt, { set });
      };
      try {
        const request = { set, remove, add, minTime, waitMillis: POLL_MS };
        const pages = await connection.call(Kind.Live, request, this.cluster.operation({ timeoutMs: POLL_TIMEOUT_MS }));
        session.check();
        set = pages[0].set;
        this.apply(pages, ids);
      } catch (error) {
        if (!minTime || !hasCode(error, Code.FutureTime)) throw error;
        // One caller's invalid commit token must not end the queries.
        for (const demand of demands) if (demand.time >= minTime && this.demands.delete(demand)) demand.reject(error);
        return;
      } finally {
        this.interrupt = undefined;
      }
    }
    connection.notify(Kind.LiveInterrupt, { set, close: true });
  }

  private apply(pages: LivePage[], ids: Map<Member, bigint>): void {
    const time = pages.at(-1)?.time ?? 0n;
    const members = new Map([...ids].map(([member, id]) => [id, member]));
    const edited = new Map<Member, unknown[]>();
    const digests = new Map<Member, bigint>();
    for (const { query, error, reset, shown, digest, patches } of pages.flatMap((page) => page.updates)) {
      const member = members.get(query);
      if (!member) continue;
      if (error) {
        ids.delete(member);
        this.fail(member, fromResponse(error));
        continue;
      }
      digests.set(member, digest);
      if (!reset && patches.length === 0) continue;
      const documents = reset ? [] : (edited.get(member) ?? [...(member.current?.documents ?? [])]);
      for (const { op, from, to, doc } of patches) {
        if (op !== ENTER) documents.splice(from, 1);
        if (op !== LEAVE) documents.splice(to, 0, this.decoder.document(doc, shown));
      }
      edited.set(member, documents);
    }
    this.time = time;
    for (const member of ids.keys()) {
      const documents = edited.get(member) ?? member.current?.documents ?? [];
      member.current = { documents, time, digest: digests.get(member) ?? member.current?.digest };
      member.fresh ||= digests.has(member);
      notify(member.listeners);
    }
  }
}
