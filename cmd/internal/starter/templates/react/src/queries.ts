import type { Client } from "impossibledb";
import type { Query } from "impossibledb/react";
import type { Item } from "../db/items_gen";
import type { List } from "../db/lists_gen";

/** It needs no filter: the access policy leaves only the user's lists. */
export const myLists: Query<List> = { collection: "lists", sort: { name: 1 } };

export function itemsOf(list: string): Query<Item> {
  return { collection: "items", filter: { list }, sort: { _createdAt: 1 } };
}

/** Returns the IDs of the items with a word that begins like the query. It forgives one typo. */
export async function searchItems(db: Client, list: string, query: string): Promise<string[]> {
  const fuzzy = { maxEdits: 1, prefixLength: 2 };
  const cursor = db
    .collection("items")
    .aggregate<{ _id: string }>([
      { $search: { autocomplete: { path: "title", query, fuzzy, tokenOrder: "sequential" } } },
      { $match: { list } },
      { $project: { _id: 1 } },
    ]);
  return (await cursor.toArray()).map((item) => item._id);
}
