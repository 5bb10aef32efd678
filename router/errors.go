package router

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/fsm"
	"github.com/impossibledb/idb/fsm/index"
	"github.com/impossibledb/idb/fsm/scan"
	"github.com/impossibledb/idb/placement"
	"github.com/impossibledb/idb/shardgroup"
)

// errorRow documents one code. The table is the source of docs/errors.md.
type errorRow struct {
	code api.Code
	name string // as in package wire, without "Code"
	what string // the cause
	do   string // what the caller may do next
}

// errorTable lists every code, in order. A client shows its text for a code that arrives without a message.
var errorTable = []errorRow{
	{api.CodeOK, "OK", "The request succeeded.", "Nothing."},

	{api.CodeBadRequest, "BadRequest", "The request or one of its fields is malformed.", "Correct the field that the message names."},
	{api.CodeBadVersion, "BadVersion", "The client and the server have no protocol version in common.", "Upgrade the older one."},
	{api.CodeBadDocument, "BadDocument", "The value is not a document, or contains a value that cannot be stored.", "Correct the path that the message names."},
	{api.CodeBadUpdate, "BadUpdate", "The update operators are invalid, or two of them modify the same path.", "Correct the path that the message names."},
	{api.CodeBadID, "BadID", "The document ID is missing, longer than 1,024 bytes, or not valid UTF-8.", "Use a valid ID."},
	{api.CodeBadCollection, "BadCollection", "The collection name or options are invalid.", "Correct the name or the options."},
	{api.CodeBadCursor, "BadCursor", "The cursor is corrupt, or belongs to another query or cluster.", "Restart the query without a cursor."},
	{api.CodeBadClusterRequest, "BadClusterRequest", "The request to initialize or change the cluster is invalid.", "Correct the nodes or counts that the message names."},
	{api.CodeUnsupported, "Unsupported", "The server does not support this request, or not on this port.", "Upgrade the server, or use another port."},
	{api.CodeFutureTime, "FutureTime", "The read timestamp is in the future. `Version` is the current time.", "Read at that time or earlier."},
	{api.CodeBadQuery, "BadQuery", "The filter, sort, projection or expression is invalid.", "Correct the part that the message names."},
	{api.CodeBadPolicy, "BadPolicy", "The schema, or another policy of the collection, is invalid. Nothing was changed.", "Correct the part that the message names."},
	{api.CodeBadMigration, "BadMigration", "A migration file is invalid. Nothing was changed.", "Correct the line that the message names."},
	{api.CodeNotLive, "NotLive", "The query cannot be a live query.", "Remove the option or operator that the message names, or run the query once."},
	{api.CodeIdempotencyMismatch, "IdempotencyMismatch", "The HTTP request has the `Idempotency-Key` of a different request. Nothing was changed.", "Use a new key for each request."},
	{api.CodeBadCiphertext, "BadCiphertext", "The value is not a ciphertext of field encryption, or it is damaged.", "Restore the value from the document's history or a backup."},
	{api.CodeBadMasterKey, "BadMasterKey", "The client cannot wrap or unwrap a data key: its master key is missing or wrong, or the KMS failed.", "Configure the master key that the message names, or check the KMS."},
	{api.CodeBadIndex, "BadIndex", "The index definition is invalid.", "Correct the fields or options that the message names."},

	{api.CodeNoModel, "NoModel", "A question needs a language model, and none is configured. Nothing was sent.", "Set `ask-url` and `ask-model`."},

	{api.CodeNotTrusted, "NotTrusted", "The node requires TLS or a client certificate.", "Configure the cluster's CA certificate (`IDB_TLS_CA`) and, if required, a client certificate."},
	{api.CodeNotLoggedIn, "NotLoggedIn", "Authentication is required, or the user name or password is wrong.", "Log in with `IDB_USER`, `user@` in the address, or `WithUser` in Go."},
	{api.CodeNotAllowed, "NotAllowed", "None of the user's roles grants the required permission. Nothing was changed.", "Ask an administrator for the permission that the message names. `idb access why` explains the decision."},

	{api.CodeBadPlugin, "BadPlugin", "The manifest, the module or a setting of a plugin is invalid. Nothing was changed.", "Correct the part that the message names."},
	{api.CodePluginNotGranted, "PluginNotGranted", "The plugin needs capabilities that were not granted. Nothing was changed.", "Review the capabilities that the message names, and grant them."},
	{api.CodeRegistryTampered, "RegistryTampered", "A file of a plugin registry does not match its signature or its hash.", "Tell the registry's operator, or use another mirror."},
	{api.CodeRegistryRollback, "RegistryRollback", "The registry's index is older than one that was seen before.", "Update the mirror or the cache, or tell the registry's operator."},
	{api.CodeRegistryExpired, "RegistryExpired", "The registry's index has expired, so it may lack advisories.", "Its operator renews it with `idb registry build`. Also check the clock."},
	{api.CodeUnknownSigner, "UnknownSigner", "An index or a package is signed by a key that is not trusted for it.", "Confirm the key with the registry's operator."},
	{api.CodePackageYanked, "PackageYanked", "The registry has withdrawn this version of the plugin.", "Follow the advisory in the message."},

	{api.CodeNotFound, "NotFound", "The document does not exist.", "Check the ID, or create the document."},
	{api.CodeCollectionNotFound, "CollectionNotFound", "The collection does not exist or was dropped.", "Create it, or correct the name; the message suggests a similar one."},
	{api.CodeVersionNotFound, "VersionNotFound", "The document never had that version, or did not exist at that time.", "List its versions with `idb history`."},
	{api.CodeHistoryExpired, "HistoryExpired", "The version is older than the retention period.", "Read at a later time, or restart the scan. To keep more history, raise the retention with `idb cluster settings --retention` or `idb collection alter`."},
	{api.CodeJobNotFound, "JobNotFound", "The job does not exist, or has left the history of finished jobs.", "List the jobs with `idb job list --all`."},
	{api.CodeLiveSetNotFound, "LiveSetNotFound", "The connection's set of live queries has ended.", "Open a new set and resume its queries. The clients do this automatically."},
	{api.CodeConsumerNotFound, "ConsumerNotFound", "The consumer group or sink does not exist.", "List them with `idb consumer list`."},
	{api.CodeDataKeyNotFound, "DataKeyNotFound", "The key vault lacks the data key. If the key was deleted, its values are unreadable.", "After a restore, import the key vault. Otherwise treat the value as erased."},
	{api.CodeConditionFailed, "ConditionFailed", "A `require` of an HTTP transaction does not hold. Nothing was changed.", "Read the documents again, then decide."},
	{api.CodeIndexNotFound, "IndexNotFound", "The index does not exist, or cannot serve the query.", "List the indexes with `idb index list`."},
	{api.CodePluginNotFound, "PluginNotFound", "The plugin is not installed, or has no such function, procedure or trigger.", "List the plugins with `idb plugin list`."},
	{api.CodePluginDisabled, "PluginDisabled", "The plugin is disabled. Nothing was changed.", "Enable it with `idb plugin enable`."},

	{api.CodeVersionConflict, "VersionConflict", "The document is not at the version that the write expected. `Version` is the current one.", "Read the document again and retry."},
	{api.CodeAlreadyExists, "AlreadyExists", "The write required a new document, but the document exists. `Version` is its version.", "Use another ID, or replace the document with `put`."},
	{api.CodeUpdateFailed, "UpdateFailed", "The operators cannot be applied to the document, such as `$inc` on a string.", "Check the path that the message names."},
	{api.CodeCollectionExists, "CollectionExists", "The collection already exists with different options.", "Use the existing collection, or choose another name."},
	{api.CodeClusterExists, "ClusterExists", "The nodes already belong to a cluster, or have started to initialize another one.", "Use that cluster, or complete its initialization."},
	{api.CodeNotAttempted, "NotAttempted", "The item was skipped because an earlier item of an ordered bulk write failed.", "Fix the earlier item, then send the rest."},

	{api.CodeTxnConflict, "TxnConflict", "The transaction conflicts with a concurrent write or lock. Nothing was changed.", "Retry the whole transaction. `Transact` does this automatically."},
	{api.CodeTxnAborted, "TxnAborted", "The transaction timed out or was aborted. Nothing was changed.", "Retry the whole transaction. `Transact` does this automatically."},

	{api.CodeDuplicateValue, "DuplicateValue", "The write violates a unique constraint or unique index. Nothing was changed.", "Use another value, or update the document that the message names."},

	{api.CodeQueryFailed, "QueryFailed", "An expression failed on a document, such as `$divide` by zero.", "Correct the expression, or filter out such documents."},
	{api.CodeWriteRejected, "WriteRejected", "A rule of the collection rejected the document. Nothing was changed.", "Correct the document as the message says."},
	{api.CodeReferenceViolation, "ReferenceViolation", "The change would leave a reference without its target or its index. Nothing was changed.", "Create the referenced document first, or remove the referencing documents or the reference."},
	{api.CodeMigrationConflict, "MigrationConflict", "The migration files do not fit the cluster's records or collections.", "See `idb migrate status`, and do as the message says."},
	{api.CodeJobExists, "JobExists", "A job with the same ID and other arguments exists. Nothing was changed.", "Choose another ID."},
	{api.CodePluginRejected, "PluginRejected", "A procedure or a function of a plugin rejected its input. Nothing was changed.", "Do as the plugin's message says."},
	{api.CodePluginFailed, "PluginFailed", "A plugin trapped, exceeded a limit, returned an invalid result or tried to leave its grant. Nothing was changed.", "See `idb plugin logs`. Upgrade, roll back or disable the plugin."},
	{api.CodePluginExists, "PluginExists", "The plugin is installed with another version or configuration. Nothing was changed.", "Use `idb plugin upgrade`."},
	{api.CodeNoMajority, "NoMajority", "The membership change would leave a group without a quorum. Nothing was changed.", "Start the nodes that are down, wait for replica rebuilds to finish, or add a node. Then retry."},
	{api.CodeNodeLost, "NodeLost", "The cluster was recovered without this node (`idb cluster recover`), or an upgrade was finalized while the node runs an older version.", "If the message asks for a newer version, upgrade the node and keep its data. Otherwise delete its data directory and let it join as a new node."},
	{api.CodeIndexExists, "IndexExists", "An index with the same name or the same definition exists.", "Use the existing index, choose another name, or drop it."},
	{api.CodeIndexNeeded, "IndexNeeded", "The query requires an index, and none can serve it.", "Create an index, or allow a collection scan."},
	{api.CodeKeyVault, "KeyVault", "The operation would expose earlier versions of a key vault, from which a deleted key could be recovered.", "Read the current keys, or copy them with `idb vault export`."},
	{api.CodeConsumerExists, "ConsumerExists", "A consumer group or sink with this name and another definition exists. Nothing was changed.", "Choose another name, or drop the existing one."},
	{api.CodeWorkerFenced, "WorkerFenced", "The worker timed out, and lost the partitions of its batch. Its commit was rejected.", "Fetch the next batch without a commit. The events are delivered again."},
	{api.CodeLinkRejected, "LinkRejected", "A link does not fit the clusters' collections or other links, or a catalog change does not fit a link.", "Change the link as the message says."},
	{api.CodeLinkNotFound, "LinkNotFound", "The link, linked cluster or conflict does not exist.", "List them with `idb link list` or `idb conflict list`."},
	{api.CodeLinkConnection, "LinkConnection", "The source of a link cannot be used, because of its address, certificate, login or version.", "Correct what the message names, and create the link again."},

	{api.CodeDocumentTooLarge, "DocumentTooLarge", "The document exceeds the maximum document size.", "Split it into smaller documents."},
	{api.CodeTooDeep, "TooDeep", "The document is nested more than 100 levels deep (64 while the cluster has nodes of an older version).", "Flatten the document."},
	{api.CodeFrameTooLarge, "FrameTooLarge", "The request exceeds the maximum message size.", "Split it into smaller requests."},
	{api.CodeTooManyItems, "TooManyItems", "The request has too many items.", "Split it into smaller requests."},
	{api.CodeTooManyRequests, "TooManyRequests", "Too many requests are in flight on one connection, or the user has reached a rate limit. Nothing was changed.", "Wait for responses or back off, then retry."},
	{api.CodeDiskFull, "DiskFull", "Free disk space is below the reserve, so writes are rejected. Reads still work. Nothing was changed.", "Free disk space, then retry."},
	{api.CodeTooManyConns, "TooManyConns", "The node has reached its connection limit.", "Reuse connections, connect to another node, or raise `max-client-conns`."},

	{api.CodeQueryTooLarge, "QueryTooLarge", "The query exceeds its memory limit: a large sort without a limit, an oversized sort key, or too many distinct values.", "Add a limit, narrow the filter, or project fewer fields."},
	{api.CodeCostExceeded, "CostExceeded", "The estimated or actual cost of the query exceeds its limit.", "Create an index, narrow the query, or raise the limit."},

	{api.CodeQueryEnded, "QueryEnded", "The query was canceled, for example by `idb query cancel`.", "Find out why it was canceled before you run it again."},
	{api.CodeQuotaExceeded, "QuotaExceeded", "The user has reached a quota, or the rest of a limit is reserved for administrators.",
		"Remove something, or have an operator raise the quota."},

	{api.CodeNotLeader, "NotLeader", "This node is not the leader of the shard group. `Leader` names the leader if it is known. Nothing was changed.", "Retry on the leader, or without `Direct`."},
	{api.CodeStaleEpoch, "StaleEpoch", "The request was routed with an outdated placement map. Nothing was changed.", "Refresh the topology, then retry."},
	{api.CodeUnavailable, "Unavailable", "The shard group has no leader or no quorum. Nothing was changed.", "Retry the request."},
	{api.CodeOverloaded, "Overloaded", "The shard group's write queue is full. Nothing was changed.", "Back off, then retry."},
	{api.CodeTimeout, "Timeout", "The deadline passed before the request was executed.", "Retry with a longer timeout."},
	{api.CodeNotInitialised, "NotInitialised", "The node does not belong to a cluster yet.", "Run `idb cluster init`."},
	{api.CodeWrongCluster, "WrongCluster", "The node belongs to another cluster, or its data was deleted.", "Check the address."},
	{api.CodeShuttingDown, "ShuttingDown", "The node is shutting down. Nothing was changed.", "Retry on another node."},
	{api.CodeLocked, "Locked", "The document is locked by a transaction that is committing. Nothing was changed.", "Back off, then retry."},

	{api.CodeOutcomeUnknown, "OutcomeUnknown", "The write was sent but not acknowledged in time. It may have been applied, or may still be.", "Retry with the same request ID. The write is applied at most once, and the retry returns the original result."},
	{api.CodeOutcomeExpired, "OutcomeExpired", "The request ID has expired, so the outcome of earlier attempts is unknown. This attempt changed nothing.", "Read the document or the catalog to find out."},

	{api.CodeInternal, "Internal", "An internal server error occurred.", "Check the node's log, and report the error."},

	{api.CodeModelUnavailable, "ModelUnavailable", "The language model's endpoint is unreachable, is overloaded, or did not respond in time.", "Check `ask-url` and the model server, then retry."},
	{api.CodeModelRejected, "ModelRejected", "The language model's endpoint rejected the request.", "Check the API key, `ask-url` and `ask-model`."},
	{api.CodeModelBadReply, "ModelBadReply", "The language model's reply is malformed or too large, or has no valid read-only pipeline. Nothing was changed.", "Rephrase the question, or use a more capable model."},
}

// Subject is the object of an error: "users/u17", "users", or nothing.
type Subject struct{ Collection, ID string }

func (s Subject) String() string {
	switch {
	case s.Collection == "":
		return "the request"
	case s.ID == "":
		return s.Collection
	}
	return s.Collection + "/" + ShowID(s.ID)
}

// ShowID formats an ID for messages. It quotes an unreadable ID and truncates a long one.
func ShowID(id string) string { return scan.ShowID(id) }

// ToError converts an error of a lower package to an error about s. It logs an unknown error and returns Internal.
func (r *Router) ToError(err error, s Subject) *api.Error {
	var (
		apiErr    *api.Error
		notLeader *shardgroup.NotLeaderError
		conn      *api.ConnError
		halted    *shardgroup.HaltError
		back      *shardgroup.YieldError
	)
	switch {
	case errors.As(err, &apiErr):
		return r.Describe(apiErr, s, "")
	case errors.As(err, &notLeader):
		return NotLeaderHere(notLeader.Group, notLeader.Leader, s)
	case errors.Is(err, shardgroup.ErrOutcomeUnknown):
		return api.Refuse(api.CodeOutcomeUnknown, "%s: outcome unknown: the write was proposed and may still be applied (retry with the same request ID)", s)
	case errors.As(err, &back):
		return api.Refuse(api.CodeTxnConflict, "%s: locked by the older transaction %s (retry the transaction)", s, back.Holder)
	case errors.Is(err, shardgroup.ErrOverloaded):
		e := api.Refuse(api.CodeOverloaded, "%s: the shard group's write queue is full (back off, then retry)", s)
		e.RetryAfterMillis = 20
		return e
	case errors.Is(err, shardgroup.ErrFenceRejected), errors.Is(err, shardgroup.ErrFenceBroken):
		return api.Refuse(api.CodeUnavailable, "%s: could not take a consistent snapshot because of concurrent readers (retry)", s)
	case errors.Is(err, shardgroup.ErrDiskFull):
		what := fmt.Sprintf("the disk of node %s is", r.Opts.Self)
		var full *shardgroup.DiskFullError
		if errors.As(err, &full) && len(full.Nodes) == 1 {
			what = fmt.Sprintf("the disk of node %s is", full.Nodes[0])
		} else if full != nil {
			what = fmt.Sprintf("the disks of nodes %s are", joinNodes(full.Nodes))
		}
		e := api.Refuse(api.CodeDiskFull, "%s: %s full up to the reserve, so writes are rejected (free disk space, then retry)", s, what)
		e.RetryAfterMillis = 1000
		return e
	case errors.As(err, &halted), errors.Is(err, shardgroup.ErrStopped), errors.Is(err, shardgroup.ErrNoGroup):
		return api.Refuse(api.CodeUnavailable, "%s: node %s is not serving the shard group (retry)", s, r.Opts.Self)
	case errors.As(err, &conn):
		if conn.Sent {
			return api.Refuse(api.CodeOutcomeUnknown, "%s: no response from the shard group's leader: %v (retry with the same request ID)", s, conn.Err)
		}
		return api.Refuse(api.CodeUnavailable, "%s: the shard group's leader is unreachable: %v (retry)", s, conn.Err)
	case errors.Is(err, shardgroup.ErrTimeout), errors.Is(err, context.DeadlineExceeded), errors.Is(err, context.Canceled):
		return api.Refuse(api.CodeTimeout, "%s: timed out before the request was executed (retry with a longer timeout)", s)
	}
	if e, ok := errors.AsType[*fsm.Error](err); ok {
		return r.Describe(&api.Error{Code: e.Code, Version: e.Version, Epoch: uint64(e.Epoch)}, s, "")
	}
	r.Log.Error("request failed", "error", err)
	return api.Refuse(api.CodeInternal, "%s: internal error on node %s (see its log): %v", s, r.Opts.Self, err)
}

// ToReadError is ToError for reads, which have no unknown outcome: it reports a lost response as Unavailable.
func (r *Router) ToReadError(err error, s Subject) *api.Error {
	e := r.ToError(err, s)
	if e.Code == api.CodeOutcomeUnknown {
		return api.Refuse(api.CodeUnavailable, "%s: no response from the shard group (retry): %v", s, err)
	}
	return e
}

// Describe adds a message to an error that has only a code and numbers. An existing message is kept.
func (r *Router) Describe(e *api.Error, s Subject, detail string) *api.Error {
	if e.Message != "" {
		return e
	}
	described := *e
	switch e.Code {
	case api.CodeNotFound:
		described.Message = fmt.Sprintf("%s: does not exist", s)
	case api.CodeVersionNotFound:
		described.Message = fmt.Sprintf("%s: has no such version (list its history)", s)
	case api.CodeHistoryExpired:
		described.Message = fmt.Sprintf("%s: that version is older than the retention period and was removed", s)
	case api.CodeAlreadyExists:
		described.Message = fmt.Sprintf("%s: already exists at version %d (put replaces it)", s, e.Version)
	case api.CodeVersionConflict:
		described.Message = fmt.Sprintf("%s: version is %d, the write expected another (re-read and retry)", s, e.Version)
	case api.CodeStaleEpoch:
		described.Message = fmt.Sprintf("%s: routed with an outdated placement map (refresh the map, then retry)", s)
	case api.CodeOutcomeExpired:
		described.Message = fmt.Sprintf("%s: the request ID has expired, and this attempt changed nothing (read the document to check earlier attempts)", s)
	case api.CodeCollectionNotFound:
		described.Message = fmt.Sprintf("collection %s no longer exists", s.Collection)
	default:
		if i := slices.IndexFunc(errorTable, func(row errorRow) bool { return row.code == e.Code }); i >= 0 {
			described.Message = fmt.Sprintf("%s: %s", s, sentence(errorTable[i].what))
		} else {
			described.Message = fmt.Sprintf("%s: rejected with code %d", s, e.Code)
		}
	}
	if detail != "" {
		described.Message = fmt.Sprintf("%s: %s", s, detail)
	}
	if e.Code == api.CodeWriteRejected && e.Mongo == 0 {
		described.Mongo = index.MisfitCode(detail)
	}
	return &described
}

// sentence converts a sentence of errorTable to a clause.
func sentence(s string) string {
	first, size := utf8.DecodeRuneInString(s)
	return string(unicode.ToLower(first)) + strings.TrimSuffix(s[size:], ".")
}

// DescribeWrite is Describe with the versions that the write names.
func (r *Router) DescribeWrite(e *api.Error, collection string, item *api.WriteItem, detail string) *api.Error {
	switch {
	case e.Code == api.CodeVersionConflict && e.Version == 0 && item.IfVersion != 0:
		detail = fmt.Sprintf("does not exist, the write expected version %d (re-read and retry)", item.IfVersion)
	case e.Code == api.CodeVersionConflict && item.IfVersion != 0:
		detail = fmt.Sprintf("version is %d, the write expected %d (re-read and retry)", e.Version, item.IfVersion)
	case e.Code == api.CodeVersionNotFound && item.Op == api.OpRestore:
		detail = fmt.Sprintf("has no version %d to restore (list its history)", item.RestoreVersion)
	case e.Code == api.CodeHistoryExpired && item.Op == api.OpRestore:
		detail = fmt.Sprintf("version %d is older than the retention period and was removed", item.RestoreVersion)
	}
	return r.Describe(e, Subject{collection, item.ID}, detail)
}

// IsTransient reports whether a retry may succeed, as after a leader change.
func IsTransient(c api.Code) bool {
	switch c {
	case api.CodeNotLeader, api.CodeStaleEpoch, api.CodeUnavailable, api.CodeShuttingDown, api.CodeLocked:
		return true
	}
	return false
}

// IsFinal reports whether a write's error also applies to earlier attempts: it was logged under the request
// ID, or no attempt could avoid it. Any other error describes only the last attempt.
func IsFinal(c api.Code) bool {
	switch c {
	case api.CodeNotFound, api.CodeVersionNotFound, api.CodeHistoryExpired, api.CodeVersionConflict,
		api.CodeAlreadyExists, api.CodeUpdateFailed, api.CodeDuplicateValue, api.CodeWriteRejected, api.CodeDocumentTooLarge, api.CodeTooDeep,
		api.CodeBadRequest, api.CodeBadDocument, api.CodeBadUpdate, api.CodeNotAttempted, api.CodeReferenceViolation, api.CodePluginFailed:
		return true
	}
	return c.Unknown()
}

// NotLeaderHere rejects a request that this node would have to forward.
func NotLeaderHere(g placement.GroupID, leader placement.NodeID, s Subject) *api.Error {
	e := &api.Error{Code: api.CodeNotLeader, Leader: string(leader)}
	if leader == "" {
		e.Message = fmt.Sprintf("%s: %s has no known leader right now (retry)", s, g)
	} else {
		e.Message = fmt.Sprintf("%s: %s is led by %s (retry there)", s, g, leader)
	}
	return e
}

// NotLeaderBy is NotLeaderHere with a leader hint, and the epoch of the map that selected the group. A client with an
// older map may know neither the group nor its leader's node, and fetches the topology.
func (r *Router) NotLeaderBy(v *placement.View, g placement.GroupID, s Subject) *api.Error {
	e := NotLeaderHere(g, r.leaderHint(v, g), s)
	e.Epoch = uint64(v.Epoch)
	return e
}

// joinNodes formats a list as "n1, n2 and n3".
func joinNodes(nodes []placement.NodeID) string {
	var b strings.Builder
	for i, n := range nodes {
		switch {
		case i == 0:
		case i == len(nodes)-1:
			b.WriteString(" and ")
		default:
			b.WriteString(", ")
		}
		b.WriteString(string(n))
	}
	return b.String()
}
