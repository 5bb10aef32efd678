"use client";

import { useCallback, useMemo, useState } from "react";
import type { Document, Stored } from "../index.js";
import { type QueryState, useQuery, useStore } from "./hooks.js";
import { keyOf, type Query, type SkipToken, skipToken } from "./query.js";

export interface PaginatedState<T> extends QueryState<readonly Stored<T>[] | undefined> {
  hasMore: boolean;
  /** A page is loading. `data` keeps the earlier pages meanwhile. */
  isLoading: boolean;
  loadMore: () => void;
  /** The query that `data` comes from, for an optimistic update. */
  query: Query<T> | undefined;
}

/**
 * Subscribes to the first pages of a query. They are one live query with a growing limit, so a write leaves no gap
 * or duplicate between them. Another query starts at its first page.
 */
export function usePaginatedQuery<T = Document>(
  source: Query<T> | SkipToken,
  { pageSize }: { pageSize: number },
): PaginatedState<T> {
  if (!Number.isInteger(pageSize) || pageSize < 1) throw new RangeError("pageSize must be a positive integer");
  const key = source === skipToken ? "" : keyOf(source);
  const first = { key, shown: pageSize, wanted: pageSize };
  const [state, setState] = useState(first);
  if (state.key !== key) setState(first);
  const { shown, wanted } = state.key === key ? state : first;

  // One more document shows whether there is another page.
  const queryOf = (size: number): Query<T> | undefined =>
    source === skipToken ? undefined : { ...source, limit: Math.min(size + 1, source.limit || Infinity) };
  const query = queryOf(shown);
  const current = useQuery(query ?? skipToken);
  const next = useQuery(queryOf(wanted) ?? skipToken);
  if (next.data && shown !== wanted) setState({ key, shown: wanted, wanted });

  const data = useMemo(() => current.data?.slice(0, shown), [current.data, shown]);
  const store = useStore();
  const length = query && current.data ? Math.max(current.data.length, store.storedLength(keyOf(query))) : 0;
  const hasMore = length > shown;
  const loadMore = useCallback(() => {
    if (hasMore) setState({ key, shown, wanted: shown + pageSize });
  }, [hasMore, key, shown, pageSize]);
  const error = current.error ?? next.error;
  return { data, error, hasMore, isLoading: source !== skipToken && !next.data && !error, loadMore, query };
}
