// Package plugins installs plugins, and runs them at the engine's extension points.
//
// The catalog has each plugin's manifest, settings and grant (placement.Plugin). Its module is stored in
// api.PluginRecords, from which every node loads it. Package wasm is the sandbox; this package decides what
// a guest gets to see and do. No guest runs in Apply.
//
// The catalog has each plugin's current and previous release, with settings and grants (placement/plugins.go). A
// change names the revision that it replaces. Modules are chunks in system.plugins, which no client can write
// (modules.go). Each upload has its own IDs, and a record that has left the catalog never returns, so deleting unused
// ones needs no lock. A backup has the chunks like any documents.
//
//   - Hooks attach to names. Collection.Hooked is derived and fenced like Replica. A hook gets what the writer knows
//     of the document, and the concealed fields are put back afterwards (access.Guard.Known). A guest need not be
//     deterministic, so a commit whose unique values depend on it is exclusive.
//   - Functions are authorized when the gateway parses the query. The query then carries a token with the catalog
//     version and the caller's instance pool, and a shard's node resolves the function at its first call
//     (fsm/query/op_plugin.go). A parser without Options.Functions rejects $plugin, so every other use fails closed.
//   - Procedures (engine/once.go) commit their result in a session record without reading it first. After any final
//     error, a second transaction reads the record, or stores that error. So a late attempt cannot commit after a
//     rejection. The record's partition follows from the request alone, because a guest may write other documents in
//     each run. The first attempt gets documents from the node's own replicas, and relies on the commit's validation.
//     So does a single write to a hooked collection, at its leader.
//   - Triggers (trigger.go) commit the guest's writes and their position in one transaction, which validates the
//     position. After a failure they take one change at a time. The transaction's label counts the triggers before
//     it, which bounds loops; clients cannot send such labels.
//
// Functions and procedures are not fenced, because that would cost each call a request to the placement group. A
// change instead waits until the reachable nodes have loaded it (activity.go).
package plugins
