package mongo

import (
	"context"
	"fmt"
	"testing"
)

// A node that shuts down cancels the commands that still run.
func TestCanceledCommandMayBeRetried(t *testing.T) {
	for _, err := range []error{context.Canceled, fmt.Errorf("items: %w", context.Canceled)} {
		if e := wordOf(err); !e.isPassing() {
			t.Errorf("%v has the code %s", err, CodeName(e.Code))
		}
	}
}
