package api

import (
	"fmt"
	"regexp"
	"strings"
)

// MongoQueryKilled is Error.Mongo of a CodeCollectionNotFound that ends a read: the collection existed at
// the read's timestamp and was dropped since. Error.Version is the timestamp of the drop.
const MongoQueryKilled = 175

// MongoIsView is Error.Mongo of a request that needs a collection and names a view.
const MongoIsView = 166

// NotExecuted is how an error message says that a request had no effect.
const NotExecuted = ": not executed"

var retryAdvice = regexp.MustCompile(` \((safe to retry|run it again|run the transaction again|retry the transaction)\)`)

// WithoutRetryAdvice is the message of a failed step without its claim that nothing was done, which
// does not hold for the operation as a whole.
func WithoutRetryAdvice(message string) string {
	return retryAdvice.ReplaceAllString(strings.ReplaceAll(message, NotExecuted, ": stopped"), "")
}

// PartlyDone is the message of an operation that failed after some of its transactions had committed.
// cause is the message of the failure; a count of its own is replaced.
func PartlyDone(written uint64, cause string) string {
	const begin, end = "partly done: ", " written before this error: "
	if strings.HasPrefix(cause, begin) {
		_, cause, _ = strings.Cut(cause, end)
	}
	count := fmt.Sprint(written, " documents were")
	if written == 1 {
		count = "1 document was"
	}
	return begin + count + end + WithoutRetryAdvice(cause)
}
