// The conformance suite tests field encryption together with the other SDKs.

import assert from "node:assert/strict";
import { readFileSync } from "node:fs";
import { after, test } from "node:test";
import { Code, connect, localMasterKey, Opaque } from "impossibledb";
import { fromHex, toHex } from "../dist/bytes.js";
import { Reader } from "../dist/msgpack.js";
import { startNode } from "./support.js";

const node = await startNode();
const db = await connect(node.url);
after(async () => {
  await db.close();
  await node.stop();
});

const vectors = JSON.parse(readFileSync(new URL("../../../testdata/encryption/vectors.json", import.meta.url)));
const local = await localMasterKey(fromHex(vectors.masterKey));
const open = (options) => db.fieldEncryption({ masterKeys: [local], vault: "keys", ...options });
const ciphertextOf = (hex) => new Opaque(3, fromHex(`ec${hex}`));
await open().createVault();

test("the shared vectors", async () => {
  const { keyName, keyId, masterKeyId, wrappedKey } = vectors;
  await db.collection("keys").put(keyName, { keyId, masterKey: masterKeyId, wrappedKey: fromHex(wrappedKey) });
  const fields = open();
  for (const { name, field, plaintext, equal, ciphertext } of vectors.deterministic) {
    for (const value of [plaintext, ...equal].flatMap((hex) =>
      [false, true].map((big) => new Reader(fromHex(hex), big).value()),
    )) {
      assert.equal(toHex((await fields.encryptDeterministic(keyName, field, value)).bytes), `ec${ciphertext}`, name);
    }
  }
  for (const { name, plaintext, ciphertext } of [...vectors.deterministic, ...vectors.randomized]) {
    assert.deepEqual(await fields.decrypt(ciphertextOf(ciphertext)), new Reader(fromHex(plaintext)).value(), name);
  }
  for (const { name, code, ciphertext } of vectors.invalid) {
    await assert.rejects(fields.decrypt(ciphertextOf(ciphertext)), { code }, name);
  }
});

test("clients that race for the first use get one key", async () => {
  const ciphertexts = await Promise.all(Array.from({ length: 8 }, () => open().encryptDeterministic("race", "f", 1)));
  assert.equal(new Set(ciphertexts.map(({ bytes }) => toHex(bytes))).size, 1);
  assert.ok((await open().listKeys().toArray()).some(({ _id, _version }) => _id === "race" && _version === 1));
  assert.notDeepEqual(await open().encrypt("race", 1), await open().encrypt("race", 1));
});

test("keys are cached until they expire or this client deletes them", async () => {
  let unwraps = 0;
  let failure;
  const reverse = async (bytes) => bytes.toReversed();
  const unwrap = (bytes) => {
    unwraps++;
    return failure ? Promise.reject(failure) : reverse(bytes);
  };
  const masterKeys = [{ id: "kms", wrap: reverse, unwrap }];
  const [own, other, uncached] = [{}, {}, { cacheTtlMs: 0 }].map((options) => open({ masterKeys, ...options }));
  const ciphertext = await own.encrypt("ada", "secret");
  failure = new Error("the KMS is down");
  await assert.rejects(own.decrypt(ciphertext), { code: Code.BadMasterKey, cause: failure });
  failure = undefined;
  unwraps = 0;
  await Promise.all([own, own, own, other, uncached].map((fields) => fields.decrypt(ciphertext)));
  assert.equal(unwraps, 3);
  await own.deleteKey("ada");
  assert.equal(await other.decrypt(ciphertext), "secret");
  for (const fields of [own, uncached])
    await assert.rejects(fields.decrypt(ciphertext), { code: Code.DataKeyNotFound });
});

test("bad input is rejected", async () => {
  const fields = open();
  const cycle = {};
  cycle.self = cycle;
  await db.createCollection("ordinary");
  const faulty = { ...local, unwrap: async () => new Uint8Array(32) };
  for (const [code, call] of [
    [Code.BadCollection, () => open({ vault: "ordinary" }).createKey("a")],
    [Code.BadMasterKey, () => open({ masterKeys: [faulty] }).createKey("faulty")],
    [Code.DataKeyNotFound, () => fields.filterValue("faulty", "f", 1)],
    [Code.BadMasterKey, () => localMasterKey("32 characters, but not 32 bytes.")],
    [Code.BadId, () => fields.encrypt(17, 1)],
    [Code.BadRequest, () => fields.encryptDocument("a", { "phones.0": "randomized" }, {})],
    [Code.BadRequest, () => fields.encryptDocument("a", { notes: "random" }, {})],
    [Code.BadDocument, () => fields.encryptDocument("a", {}, cycle)],
    [Code.BadQuery, () => fields.filterValue("a", "f", undefined)],
    [Code.BadCiphertext, () => fields.decrypt("text")],
  ]) {
    await assert.rejects(call, { code }, String(call));
  }
});
