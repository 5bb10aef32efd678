//go:build !mongofailpoints

package mongo

import (
	"context"
	"errors"
)

// hasFailPoints says that drivers can have commands fail (failpoint.go).
const hasFailPoints = false

var errCloses = errors.New("only a build with fail points gives this")

func (*call) fail(context.Context, string) (*concernError, error) { return nil, nil }
