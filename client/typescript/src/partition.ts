// The partition of a document (docs/protocol.md, Routing).

import { concat, toUtf8, viewOf } from "./bytes.js";
import type { WireId } from "./id.js";
import type { CollectionInfo } from "./messages_gen.js";

const P1 = 0x9e3779b185ebca87n;
const P2 = 0xc2b2ae3d27d4eb4fn;
const P3 = 0x165667b19e3779f9n;
const P4 = 0x85ebca77c2b2ae63n;
const P5 = 0x27d4eb2f165667c5n;

export function partitionOf(collection: CollectionInfo, id: WireId, partitions: number): number {
  const prefix = `${collection.hashName || collection.name}\0`;
  const { separator } = collection.options;
  const key =
    typeof id === "string"
      ? toUtf8(prefix + (separator ? id.split(separator, 1)[0] : id))
      : concat([toUtf8(prefix), id]);
  return Number(xxhash64(key) % BigInt(partitions));
}

const wrap = (n: bigint): bigint => BigInt.asUintN(64, n);
const rotate = (n: bigint, bits: bigint): bigint => wrap(n << bits) | (n >> (64n - bits));
const round = (state: bigint, lane: bigint): bigint => wrap(rotate(wrap(state + lane * P2), 31n) * P1);

/** XXH64 with seed 0. */
function xxhash64(bytes: Uint8Array): bigint {
  const view = viewOf(bytes);
  let offset = 0;
  let hash = P5;
  if (bytes.length >= 32) {
    let [a, b, c, d] = [wrap(P1 + P2), P2, 0n, wrap(-P1)];
    for (; offset + 32 <= bytes.length; offset += 32) {
      a = round(a, view.getBigUint64(offset, true));
      b = round(b, view.getBigUint64(offset + 8, true));
      c = round(c, view.getBigUint64(offset + 16, true));
      d = round(d, view.getBigUint64(offset + 24, true));
    }
    hash = wrap(rotate(a, 1n) + rotate(b, 7n) + rotate(c, 12n) + rotate(d, 18n));
    for (const state of [a, b, c, d]) hash = wrap((hash ^ round(0n, state)) * P1 + P4);
  }
  hash = wrap(hash + BigInt(bytes.length));
  for (; offset + 8 <= bytes.length; offset += 8) {
    hash = wrap(rotate(hash ^ round(0n, view.getBigUint64(offset, true)), 27n) * P1 + P4);
  }
  for (; offset + 4 <= bytes.length; offset += 4) {
    hash = wrap(rotate(hash ^ wrap(BigInt(view.getUint32(offset, true)) * P1), 23n) * P2 + P3);
  }
  for (; offset < bytes.length; offset++) {
    hash = wrap(rotate(hash ^ wrap(BigInt(view.getUint8(offset)) * P5), 11n) * P1);
  }
  hash = wrap((hash ^ (hash >> 33n)) * P2);
  hash = wrap((hash ^ (hash >> 29n)) * P3);
  return hash ^ (hash >> 32n);
}
