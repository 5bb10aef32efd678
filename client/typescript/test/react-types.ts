// Calls that must compile.
import type { Client } from "../src/index.js";
import { preload, useMutation, usePaginatedQuery } from "../src/react/index.js";

export function useInferredTypes(db: Client): void {
  const { query } = usePaginatedQuery({ collection: "items" }, { pageSize: 2 });
  const change = useMutation((id: string, n: number) => db.collection("items").put(id, { n }), {
    optimistic: (cache, id) => cache.update(query, (all) => all.filter((item) => item._id !== id)),
  });
  change.mutate("a", 1);
  void preload(db, { collection: "items", sort: { title: 1 } });
}
