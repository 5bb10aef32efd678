// Compiled by `make check`, and never run: each expected error must occur.

import type { Client, Decimal, ObjectId } from "impossibledb";

interface Order {
  _id: ObjectId;
  total: Decimal;
  count: number;
  note?: string;
  tags: string[];
  lines: { sku: string; price: number }[];
}

export async function types(db: Client, id: ObjectId): Promise<void> {
  const orders = db.collection<Order>("orders");
  orders.find({ tags: "new", note: /x/, "lines.price": { $gt: 5 }, $or: [{ _version: 1 }, { "lines.0.sku": "a" }] });
  orders.update(id, {
    $inc: { count: 1, "lines.$[].price": 2 },
    $push: { tags: { $each: ["a"] } },
    $unset: { note: 1 },
  });
  (await orders.distinct("lines.sku")) satisfies string[];
  (await orders.get(id))?._id satisfies ObjectId | undefined;
  db.collection("any").update(5, { $inc: { "a.b": 1 }, $set: { c: [1] } });
  db.collection("any").find({ a: { $gt: 1 }, $or: [{ b: null }] }, { sort: { a: 1 } });

  // @ts-expect-error: no such field
  orders.find({ cont: 1 });
  // @ts-expect-error: wrong operand
  orders.find({ "lines.price": { $gt: "5" } });
  // @ts-expect-error: no such field
  orders.find({}, { sort: { cont: 1 } });
  // @ts-expect-error: not a number
  orders.update(id, { $inc: { note: 1 } });
  // @ts-expect-error: wrong element
  orders.update(id, { $push: { tags: 5 } });
  // @ts-expect-error: not an operator
  orders.update(id, { count: 5 });
  // @ts-expect-error: wrong ID
  orders.get("a");
  // @ts-expect-error: missing fields
  orders.insert({ count: 1 });
}
