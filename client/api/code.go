package api

// Code is the stable number of an outcome. Programs decide by the code, people
// read the message. The hundreds tell what the caller may do next:
//
//	0    done
//	1xx  refused: the request is wrong, and will be wrong again
//	2xx  refused: what was asked for is not there
//	3xx  conflict: it does not fit what is stored; read again, then decide
//	4xx  refused by a limit
//	5xx  not now: nothing was done; the same request may be sent again
//	6xx  unknown: it may have happened; retry only under the same request ID
//	7xx  a fault of the server
type Code uint16

const (
	CodeOK Code = 0

	CodeBadRequest        Code = 100 // malformed message or field
	CodeBadVersion        Code = 101 // no protocol version in common
	CodeBadDocument       Code = 102 // not a document, or a value that cannot be stored
	CodeBadUpdate         Code = 103 // update operators that do not parse
	CodeBadID             Code = 104 // document ID empty, too long or not UTF-8
	CodeBadCollection     Code = 105 // collection name or options
	CodeBadCursor         Code = 106 // a cursor this cluster did not make
	CodeBadClusterRequest Code = 107 // cluster init that cannot work
	CodeUnsupported       Code = 108 // unknown message kind
	CodeFutureTime        Code = 109 // a read at a time that no clock has reached; Version is the time now
	CodeBadQuery          Code = 110 // a filter, sort, projection or expression that does not parse
	CodeBadPolicy         Code = 111 // a schema or another policy that is invalid

	CodeBadMigration Code = 113 // a migration file that does not parse
	CodeNotLive      Code = 114 // a query that cannot be kept up to date

	CodeIdempotencyMismatch Code = 117 // HTTP: the idempotency key was used for another request
	CodeBadCiphertext       Code = 118 // in a client: an encrypted value is damaged
	CodeBadMasterKey        Code = 119 // in a client: a data key cannot be wrapped or unwrapped

	CodeBadIndex Code = 120 // an index that cannot be

	CodeNoModel Code = 122 // a question needs a language model, and none is configured

	CodeNotTrusted  Code = 140 // the connection is not encrypted, or shows no certificate, as the node demands
	CodeNotLoggedIn Code = 141 // the cluster has users, and the connection is none's; or name or password are wrong
	CodeNotAllowed  Code = 142 // the user has not the right

	CodeBadPlugin        Code = 150 // a manifest, a module or a setting is invalid
	CodePluginNotGranted Code = 151 // a plugin needs capabilities that the request does not grant

	CodeRegistryTampered Code = 155 // a file of a plugin registry does not match its signature or hash
	CodeRegistryRollback Code = 156 // its index is older than one that was seen before
	CodeRegistryExpired  Code = 157
	CodeUnknownSigner    Code = 158 // the key that has signed an index or a package is not trusted for it
	CodePackageYanked    Code = 159

	CodeNotFound           Code = 200 // no such document
	CodeCollectionNotFound Code = 201
	CodeVersionNotFound    Code = 202 // the document never had that version, or did not exist at that time
	CodeHistoryExpired     Code = 203 // it did, but past the retention window
	CodeJobNotFound        Code = 204
	CodeLiveSetNotFound    Code = 205 // it has ended, or belongs to another connection
	CodeConsumerNotFound   Code = 206 // no such consumer group or sink
	CodeDataKeyNotFound    Code = 207 // in a client: the key vault lacks the data key
	CodeConditionFailed    Code = 208 // HTTP: a condition of a transaction does not hold
	CodeIndexNotFound      Code = 220 // no such index, or none that the query may use

	CodePluginNotFound Code = 230 // no such plugin, function, procedure or trigger
	CodePluginDisabled Code = 231

	CodeVersionConflict  Code = 300 // the document has another version than the write expected
	CodeAlreadyExists    Code = 301 // insert, or if-absent, of a document that exists
	CodeUpdateFailed     Code = 302 // the operators do not fit the document ($inc of a string, …)
	CodeCollectionExists Code = 303 // with other options
	CodeClusterExists    Code = 304
	CodeNotAttempted     Code = 305 // ordered bulk: an earlier item failed
	CodeTxnConflict      Code = 306 // a transaction met another, or read what has changed: run it again
	CodeTxnAborted       Code = 307 // a transaction was aborted past its deadline: run it again
	CodeDuplicateValue   Code = 308 // another document holds the value of a unique field
	CodeQueryFailed      Code = 309 // the query does not fit a document ($divide by zero, …)
	CodeWriteRejected    Code = 310 // a rule of the collection rejected the document
	CodeJobExists        Code = 316 // another job has the ID
	CodeIndexExists      Code = 330 // another one has the name
	CodeIndexNeeded      Code = 331 // a query that must use an index would look at all documents

	CodeReferenceViolation Code = 312 // the change would leave a reference without its target or its index
	CodeMigrationConflict  Code = 313 // migrations do not fit the cluster's records or collections

	CodePluginRejected Code = 317 // a function or a procedure has rejected its input
	CodePluginFailed   Code = 318 // a plugin has trapped, exceeded a limit or left its grant
	CodePluginExists   Code = 319 // another version or configuration is installed

	CodeKeyVault Code = 340 // the operation would expose the history of a key vault

	CodeConsumerExists Code = 345 // a consumer with another definition has the name
	CodeWorkerFenced   Code = 346 // another worker has taken over the partitions of a batch

	CodeLinkRejected   Code = 351 // a link and the clusters' catalogs do not fit together
	CodeLinkNotFound   Code = 352 // no such link, peer or conflict
	CodeLinkConnection Code = 353 // the source of a link cannot be used: its address, certificate, login or version

	CodeNoMajority Code = 320 // a change of nodes or replicas would leave a group without a majority
	CodeNodeLost   Code = 321 // the cluster was recovered without this node, whose data must not come back

	CodeDocumentTooLarge Code = 400
	CodeTooDeep          Code = 401
	CodeFrameTooLarge    Code = 402
	CodeTooManyItems     Code = 403
	CodeTooManyRequests  Code = 404 // in flight on one connection, or above the limits of a user
	CodeDiskFull         Code = 405 // writes are refused until space is back
	CodeTooManyConns     Code = 406
	CodeQueryTooLarge    Code = 407 // a query needs more memory than one may have
	CodeCostExceeded     Code = 408 // a query costs more than its MaxCost
	CodeQueryEnded       Code = 409 // somebody has ended the query
	CodeQuotaExceeded    Code = 410 // a user may not create more; see UserQuotas

	CodeNotLeader      Code = 500 // Error.Leader names the one to ask, if known
	CodeStaleEpoch     Code = 501 // routed by an old placement map, or an old catalog
	CodeUnavailable    Code = 502 // no leader, or no majority, right now
	CodeOverloaded     Code = 503 // queue full
	CodeTimeout        Code = 504 // the deadline passed before anything was done
	CodeNotInitialised Code = 505 // the node belongs to no cluster yet
	CodeWrongCluster   Code = 506 // the node belongs to another cluster
	CodeShuttingDown   Code = 507
	CodeLocked         Code = 508 // held by a transaction that is about to be decided

	CodeOutcomeUnknown Code = 600 // it may yet happen: retry under the same request ID
	CodeOutcomeExpired Code = 601 // the request ID is older than what is remembered

	CodeInternal Code = 700

	CodeModelUnavailable Code = 710 // the language model's endpoint is unreachable, busy or too slow
	CodeModelRejected    Code = 711 // it rejected the request, for example its key
	CodeModelBadReply    Code = 712 // its reply is too large, or has no valid pipeline
)

// Retryable says that nothing was done and the same request may be sent again.
func (c Code) Retryable() bool { return c >= 500 && c < 600 && c != CodeWrongCluster }

// Unknown says that the request may or may not have taken effect.
func (c Code) Unknown() bool { return c == CodeOutcomeUnknown }

// Error is a refusal on the wire. Message is for people: what was wrong, where,
// and what to do. The other fields are what a program needs to act.
type Error struct {
	Code    Code
	Message string
	// Leader is the node to ask instead (NotLeader); empty when not known.
	Leader string
	// Version is the document's version (VersionConflict, AlreadyExists).
	Version uint64
	// Epoch is the map epoch of whoever refused (StaleEpoch, NotLeader); 0: not told.
	Epoch uint64
	// RetryAfterMillis is how long to wait before trying again; 0: no advice.
	RetryAfterMillis uint32
	// Now is the clock of the node that answers the client; 0: not told. What
	// was in the way may be younger than all that the client has heard of.
	Now uint64
	// Mongo is the number that MongoDB gives the same mistake in a query or an
	// update; 0: none.
	Mongo uint32
	// Validation lists the failed rules, if a schema rejected the document (WriteRejected).
	Validation *Validation `wire:"optional"`
}

// Error is the message, which stands alone: "users/u17: version is 9, …".
func (e *Error) Error() string { return e.Message }
