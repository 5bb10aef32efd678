export { Client, type CollectionOptions, connect } from "./client.js";
export type { ClientState } from "./cluster.js";
export type { Collection, GetOptions, HistoryEntry } from "./collection.js";
export { dateOf } from "./documents.js";
export type { EncryptedFields, FieldEncryption } from "./encryption/fields.js";
export { type FieldEncryptionOptions, type KeyDocument, localMasterKey, type MasterKey } from "./encryption/vault.js";
export {
  AuthError,
  BulkWriteError,
  ConflictError,
  IdbError,
  InvalidRequestError,
  NotFoundError,
  OutcomeUnknownError,
  UnavailableError,
} from "./errors.js";
export type { Change, Feed, WatchOptions } from "./feed.js";
export { newId } from "./id.js";
export type { IndexDescription, IndexKeys, IndexOptions } from "./indexes.js";
export { fromExtendedJson, type Json, toExtendedJson } from "./json.js";
export type { LiveOptions, LiveQuery, LiveSnapshot } from "./live.js";
export { Code } from "./messages_gen.js";
export type { ClientOptions, Credentials, Secret, TlsOptions } from "./options.js";
export type {
  Cursor,
  FilterUpdateOptions,
  FilterWriteOptions,
  FilterWriteResult,
  Page,
  PageOptions,
} from "./queries.js";
export type { AnyEvent, AppendOptions, NewEvent, ReadEventsOptions, RecordedEvent, Streams } from "./streams.js";
export type { Transaction, TransactionCollection, TransactionOptions } from "./transaction.js";
export type * from "./types.js";
export { Decimal, Double, ObjectId, Opaque, PreciseDate, UUID } from "./values.js";
export type { Write } from "./writes.js";
