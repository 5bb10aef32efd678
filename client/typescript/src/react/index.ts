// React hooks on live queries. docs/frameworks.md is the guide.

export {
  DatabaseProvider,
  type QueryState,
  useClient,
  useConnectionState,
  useDocument,
  useQuery,
  useSuspenseQuery,
} from "./hooks.js";
export { type Mutation, type MutationOptions, useMutation } from "./mutation.js";
export { type PaginatedState, usePaginatedQuery } from "./pagination.js";
export {
  type Committed,
  documentQuery,
  draft,
  type Preloaded,
  preload,
  type Query,
  type SkipToken,
  skipToken,
} from "./query.js";
export type { OptimisticCache } from "./store.js";
