// Calls that must compile.
import type { Client } from "impossibledb";
import { preload, useMutation, usePaginatedQuery } from "impossibledb/react";

export function useInferredTypes(db: Client): void {
  const { query } = usePaginatedQuery({ collection: "items" }, { pageSize: 2 });
  const change = useMutation((id: string, n: number) => db.collection("items").put(id, { n }), {
    optimistic: (cache, id) => cache.update(query, (all) => all.filter((item) => item._id !== id)),
  });
  change.mutate("a", 1);
  void preload(db, { collection: "items", sort: { title: 1 } });
}
