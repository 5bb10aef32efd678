//go:build !unix

package testutil

import "time"

// processTime is not measured here, so CostsAtMost always passes.
func processTime() time.Duration { return 0 }
