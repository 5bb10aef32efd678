//go:build mutants

package mutant

import (
	_ "embed"
	"fmt"
	"os"
	"strings"
)

// Enabled reports whether this build can activate a mutant.
const Enabled = true

// Variable is the environment variable that names the active mutant.
const Variable = "IDB_TEST_MUTANT"

//go:embed mutant.go
var declarations string

var active = func() Name {
	n := Name(os.Getenv(Variable))
	if n != "" && !strings.Contains(declarations, fmt.Sprintf("Name = %q", n)) {
		fmt.Fprintf(os.Stderr, "%s=%s: there is no such mutant (fsm/mutant/mutant.go declares them)\n", Variable, n)
		os.Exit(2)
	}
	return n
}()

// On reports whether n is the active mutant.
func On(n Name) bool { return n == active }
