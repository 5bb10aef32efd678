"use client";

import { useCallback, useInsertionEffect, useRef, useState } from "react";
import { useStore } from "./hooks.js";
import type { Committed } from "./query.js";
import type { OptimisticCache } from "./store.js";

export interface MutationOptions<A extends unknown[]> {
  /** Changes query results at once. The change is rolled back if the mutation fails. */
  optimistic: (cache: OptimisticCache, ...args: A) => void;
}

export interface Mutation<A extends unknown[], R> {
  /** Starts the mutation. A failure appears in `error`. */
  mutate: (...args: A) => void;
  /** Like `mutate`, but returns the result and also throws the error. */
  mutateAsync: (...args: A) => Promise<R>;
  isPending: boolean;
  /** The last failure, until the next call or `reset`. */
  error: Error | undefined;
  reset: () => void;
}

/**
 * Wraps a function that writes: through the browser's client, a Server Action or any other request.
 * With `optimistic`, it must return the commit timestamp, so that the update ends exactly when the results include it.
 */
export function useMutation<A extends unknown[], R extends Committed>(
  write: (...args: A) => Promise<R>,
  options: NoInfer<MutationOptions<A>>,
): Mutation<A, R>;
export function useMutation<A extends unknown[], R>(write: (...args: A) => Promise<R>): Mutation<A, R>;
export function useMutation<A extends unknown[], R>(
  write: (...args: A) => Promise<R>,
  options?: MutationOptions<A>,
): Mutation<A, R> {
  const store = useStore();
  const [pending, setPending] = useState(0);
  const [error, setError] = useState<Error>();

  // The returned functions keep their identity, although callers pass new closures with every render.
  const latest = useRef({ write, options });
  useInsertionEffect(() => {
    latest.current = { write, options };
  });

  const mutateAsync = useCallback(
    async (...args: A): Promise<R> => {
      const { write, options } = latest.current;
      setError(undefined);
      setPending((count) => count + 1);
      try {
        if (!options) return await write(...args);
        return await store.mutate(
          () => write(...args),
          (cache) => options.optimistic(cache, ...args),
        );
      } catch (cause) {
        setError(cause instanceof Error ? cause : new Error(String(cause), { cause }));
        throw cause;
      } finally {
        setPending((count) => count - 1);
      }
    },
    [store],
  );
  const mutate = useCallback((...args: A): void => void mutateAsync(...args).catch(() => {}), [mutateAsync]);
  const reset = useCallback(() => setError(undefined), []);
  return { mutate, mutateAsync, isPending: pending > 0, error, reset };
}
