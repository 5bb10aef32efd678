package node

import (
	"os"
	"os/exec"
	"syscall"
	"testing"
)

// Memory that Go did not allocate counts, as the state engine's does. A process
// of its own measures it: in this one the other tests' memory goes back to the
// system meanwhile.
func TestResidentMemory(t *testing.T) {
	t.Parallel()
	const alone = "IDB_TEST_RESIDENT_MEMORY"
	if os.Getenv(alone) == "" {
		c := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^TestResidentMemory$")
		c.Env = append(os.Environ(), alone+"=1")
		if out, err := c.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, out)
		}
		return
	}
	n := &Node{}
	const size = 64 << 20
	before := n.memoryBytes()
	b, err := syscall.Mmap(-1, 0, size, syscall.PROT_READ|syscall.PROT_WRITE, syscall.MAP_ANON|syscall.MAP_PRIVATE)
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = syscall.Munmap(b) }()
	for i := 0; i < len(b); i += 4096 {
		b[i] = 1
	}
	if after := n.memoryBytes(); after < before+size/2 {
		t.Errorf("%d MiB before %d MiB more, %d MiB after", before>>20, size>>20, after>>20)
	}
}
