"use client";

import {
  createContext,
  createElement,
  type ReactNode,
  useCallback,
  useContext,
  useMemo,
  useSyncExternalStore,
} from "react";
import type { Client, Document, IdOf, Stored } from "../index.js";
import {
  documentQuery,
  errorOfKey,
  keyOf,
  type Preloaded,
  type Query,
  type SkipToken,
  skipToken,
  snapshotOf,
} from "./query.js";
import { Store } from "./store.js";

// The stores belong to the clients, because React discards the state of a tree that suspends before it mounts.
const stores = new WeakMap<Client, Store>();
const StoreContext = createContext<Store | undefined>(undefined);

/** Gives the hooks below it their client. */
export function DatabaseProvider({ client, children }: { client: Client; children?: ReactNode }): ReactNode {
  const store = stores.get(client) ?? new Store(client);
  stores.set(client, store);
  return createElement(StoreContext.Provider, { value: store }, children);
}

export function useStore(): Store {
  const store = useContext(StoreContext);
  if (!store) throw new Error("ImpossibleDB's hooks need a <DatabaseProvider> above them");
  return store;
}

export function useClient(): Client {
  return useStore().client;
}

/** The state of the client's connection. It is "idle" on the server and during hydration. */
export function useConnectionState(): Client["state"] {
  const client = useClient();
  const subscribe = useCallback((listener: () => void) => client.onStateChange(listener), [client]);
  return useSyncExternalStore(
    subscribe,
    () => client.state,
    () => "idle",
  );
}

export interface QueryState<D> {
  data: D;
  /** The error that ended the query. A lost connection is none: the query resumes by itself. */
  error: Error | undefined;
}

/** Subscribes to a query. `data` is undefined until the first result arrives, unless the query was preloaded. */
export function useQuery<T>(preloaded: Preloaded<T>): QueryState<readonly Stored<T>[]>;
export function useQuery<T = Document>(
  query: Query<T> | Preloaded<T> | SkipToken,
): QueryState<readonly Stored<T>[] | undefined>;
export function useQuery<T>(source: Query<T> | Preloaded<T> | SkipToken): QueryState<readonly unknown[] | undefined> {
  const store = useStore();
  const key = source === skipToken ? "" : keyOf(source);
  const result = source !== skipToken && "result" in source ? source.result : undefined;
  const initial = useMemo(() => (result === undefined ? undefined : snapshotOf(result)), [result]);
  const invalid = useMemo(() => errorOfKey(key), [key]);
  const subscribe = useCallback(
    (listener: () => void) => (invalid || !key ? () => {} : store.subscribe(key, initial, listener)),
    [store, key, initial, invalid],
  );
  // The server renders only what was preloaded. It never reads the store, which its requests could share.
  const data = useSyncExternalStore(
    subscribe,
    () => store.documents(key) ?? (initial && store.preloaded(initial)),
    () => initial?.documents,
  );
  const error = useSyncExternalStore(
    subscribe,
    () => store.error(key),
    () => undefined,
  );
  return { data, error: invalid ?? error };
}

/** Like `useQuery`, but suspends until the first result arrives, and throws errors to the nearest error boundary. */
export function useSuspenseQuery<T = Document>(source: Query<T> | Preloaded<T>): readonly Stored<T>[] {
  const store = useStore();
  const state = useQuery(source);
  if (state.error) throw state.error;
  if (state.data) return state.data;
  if (typeof window === "undefined") {
    // React sends the Suspense fallback, and renders the component in the browser.
    throw new Error("useSuspenseQuery cannot wait on the server (pass it the result of preload)");
  }
  // During hydration the state is the server's, although the query may have finished.
  const key = keyOf(source);
  const error = store.error(key);
  if (error) throw error;
  const documents = store.documents(key);
  if (!documents) throw store.load(key);
  return documents as readonly Stored<T>[];
}

/** Subscribes to one document. `data` is null if it does not exist, and undefined while it is loading. */
export function useDocument<T = Document>(
  collection: string,
  id: IdOf<T> | SkipToken,
): QueryState<Stored<T> | null | undefined>;
export function useDocument<T>(preloaded: Preloaded<T>): QueryState<Stored<T> | null>;
export function useDocument<T>(
  source: string | Preloaded<T>,
  id?: IdOf<T> | SkipToken,
): QueryState<Stored<T> | null | undefined> {
  const query = typeof source === "string" ? documentQuery<T>(source, id as IdOf<T>) : source;
  const { data, error } = useQuery(id === skipToken ? skipToken : query);
  return { data: data && (data[0] ?? null), error };
}
