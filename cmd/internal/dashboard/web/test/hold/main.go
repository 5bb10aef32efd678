// Command hold locks a document in a transaction until its standard input ends: for the test of who
// waits for whom.
//
//	hold ADDRESSES COLLECTION ID
package main

import (
	"context"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/impossibledb/idb/client"
)

func main() {
	if err := hold(context.Background(), os.Args[1], os.Args[2], os.Args[3]); err != nil {
		fmt.Fprintln(os.Stderr, err)
		os.Exit(1)
	}
}

func hold(ctx context.Context, addrs, collection, id string) error {
	db, err := client.Dial(ctx, addrs, client.WithTimeout(time.Minute))
	if err != nil {
		return err
	}
	defer db.Close()
	return db.Transact(ctx, func(tx *client.Tx) error {
		if _, err := tx.Collection(collection).GetForUpdate(ctx, id); err != nil {
			return err
		}
		fmt.Println("locked")
		_, err := io.Copy(io.Discard, os.Stdin)
		return err
	}, client.TxTimeout(time.Minute))
}
