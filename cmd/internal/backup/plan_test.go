package backup

import (
	"testing"

	"github.com/impossibledb/idb/txn/hlc"
)

// A clock that is ahead stands still, so several backups can have one millisecond.
func TestRestoreTime(t *testing.T) {
	ms := hlc.FromMillis(1000)
	all := []*Copy{{Time: ms + 1}, {Time: ms + 9}, {Time: hlc.FromMillis(2000)}}
	between := hlc.FromMillis(1500) - 1
	for at, want := range map[hlc.Timestamp]hlc.Timestamp{
		ms + 1: ms + 1, ms + 5: ms + 5, ms + 9: ms + 9, hlc.EndOf(ms.Time()): ms + 9, between: between,
	} {
		if got := restoreTime(all, at); got != want {
			t.Errorf("%v is restored as of %v, want %v", at, got, want)
		}
	}
}
