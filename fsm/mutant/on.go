//go:build mutants

package mutant

import (
	_ "embed"
	"fmt"
	"os"
	"strings"
)

// Enabled says whether this program can be broken.
const Enabled = true

// Variable names the mistake that this process makes.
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

// On says whether this process makes that mistake.
func On(n Name) bool { return n == active }
