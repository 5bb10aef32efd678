package client

import (
	"context"

	"github.com/impossibledb/idb/client/api"
)

// Transactions lists the transactions of all clients that hold something or
// wait, and who waits for whom. It is a look and not a read, and answers also
// while groups have no leader: Missing says which.
func (db *DB) Transactions(ctx context.Context) (*TransactionList, error) {
	return request[TransactionList](ctx, db, "list transactions", api.KindTxnList, &api.TxnListRequest{})
}

// FindTransaction is what is known of one transaction, by the ID that errors
// name (RequestID.String): what it holds and who waits for it, or what became of
// it, which is remembered for some minutes at least. The list is empty if nobody
// knows it.
func (db *DB) FindTransaction(ctx context.Context, id string) (*TransactionList, error) {
	time, random, err := api.ParseIDPrefix(id)
	if err != nil {
		return nil, refused(api.CodeBadRequest, "find transaction", "", "", "%v", err)
	}
	return request[TransactionList](ctx, db, "find transaction", api.KindTxnList, &api.TxnListRequest{Time: time, Random: random})
}

// AbortTransaction aborts a transaction that is not decided, and lets go of what
// it holds. The answer says what became of it: it may have been committed
// before. One that has not begun to commit cannot be aborted, only its locks are
// let go. It may be repeated.
func (db *DB) AbortTransaction(ctx context.Context, id string) (*AbortReply, error) {
	time, random, err := api.ParseIDPrefix(id)
	if err != nil {
		return nil, refused(api.CodeBadRequest, "abort transaction", "", "", "%v", err)
	}
	return request[AbortReply](ctx, db, "abort transaction", api.KindTxnAbort, &api.TxnAbortRequest{Time: time, Random: random})
}
