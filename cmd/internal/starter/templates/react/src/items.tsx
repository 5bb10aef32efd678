import type { Stored } from "impossibledb";
import { useClient, useMutation, useQuery } from "impossibledb/react";
import { type ReactNode, useEffect, useState } from "react";
import type { Item } from "../db/items_gen";
import type { List } from "../db/lists_gen";
import { AddForm } from "./add-form";
import { itemsOf, searchItems } from "./queries";

export function Items({ list, user }: { list: List; user: string }): ReactNode {
  const items = useClient().collection<Item>("items");
  const { data, error } = useQuery(itemsOf(list._id));
  const [search, setSearch] = useState("");
  const found = useSearch(list._id, search.trim(), data);
  const shown = data?.filter((item) => found.ids?.includes(item._id) ?? true);

  const add = (title: string) => items.insert({ list: list._id, title, done: false, by: user });
  const remove = useMutation((id: string) => items.delete(id));
  const check = useMutation((id: string, done: boolean) => items.update(id, { $set: { done } }), {
    // The box changes at once, and changes back if the write fails.
    optimistic: (cache, id, done) =>
      cache.update(itemsOf(list._id), (all) => all.map((item) => (item._id === id ? { ...item, done } : item))),
  });

  return (
    <section className="card">
      <h2>{list.name}</h2>
      <input
        type="search"
        aria-label="Search"
        placeholder="Search"
        onChange={(event) => setSearch(event.target.value)}
      />
      <p role="alert">{(error ?? found.error ?? check.error ?? remove.error)?.message}</p>
      {shown?.length === 0 && <p>No items</p>}
      <ul>
        {shown?.map((item) => (
          <li key={item._id}>
            <label>
              <input type="checkbox" checked={item.done} onChange={() => check.mutate(item._id, !item.done)} />
              {item.title}
            </label>
            <small>{item.by}</small>
            <button type="button" aria-label={`Delete ${item.title}`} onClick={() => remove.mutate(item._id)}>
              ×
            </button>
          </li>
        ))}
      </ul>
      <AddForm label="New item" onAdd={add} />
    </section>
  );
}

interface Found {
  ids?: string[];
  error?: Error;
}

/** A search is not live, so it runs again whenever the items change. */
function useSearch(list: string, query: string, items: readonly Stored<Item>[] | undefined): Found {
  const db = useClient();
  const [found, setFound] = useState<Found>({});
  useEffect(() => {
    if (!query || !items) return setFound({});
    let current = true;
    searchItems(db, list, query).then(
      (ids) => current && setFound({ ids }),
      (error: Error) => current && setFound({ error }),
    );
    return () => {
      current = false;
    };
  }, [db, list, query, items]);
  return found;
}
