package node

import (
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"golang.org/x/sys/unix"

	"github.com/impossibledb/idb/client"
)

// smallDisk is a file system of its own, of so many bytes and files.
func smallDisk(t *testing.T, options string) string {
	t.Helper()
	dir := t.TempDir()
	if err := unix.Mount("tmpfs", dir, "tmpfs", 0, options); err != nil {
		t.Skipf("a file system cannot be mounted here (make test-all PARTS=long-node): %v", err)
	}
	t.Cleanup(func() {
		if err := unix.Unmount(dir, unix.MNT_DETACH); err != nil {
			t.Error(err)
		}
	})
	return dir
}

// fill takes every byte that is left, as another program would, at once.
func fill(t *testing.T, path string) {
	t.Helper()
	f, err := os.Create(path)
	if err != nil {
		t.Fatal(err)
	}
	defer f.Close()
	for b := make([]byte, 1<<20); len(b) > 0; {
		if _, err := f.Write(b); errors.Is(err, syscall.ENOSPC) {
			b = b[:len(b)/2]
		} else if err != nil {
			t.Fatal(err)
		}
	}
}

// startOnSmallDisk starts a node; at a second start it listens where it did at
// the first: what has new addresses must register them, which is a write.
func startOnSmallDisk(t *testing.T, dir string, ports *[]string) *Dev {
	t.Helper()
	known, i := len(*ports) > 0, 0
	listen := func(addr string) (net.Listener, error) {
		if known {
			addr = (*ports)[i]
			i++
		}
		l, err := net.Listen("tcp", addr)
		if err == nil && !known {
			*ports = append(*ports, l.Addr().String())
		}
		return l, err
	}
	d, err := StartDev(t.Context(), DevConfig{Dir: dir, Nodes: 1, Node: Config{DiskReserveBytes: 16 << 20, Listen: listen}}, nil)
	if err != nil {
		t.Fatal(err)
	}
	return d
}

// refusedForSpace waits until a write is refused for want of space, and says what
// /readyz answers then.
func refusedForSpace(t *testing.T, d *Dev, db *client.DB) string {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for i := 0; ; i++ {
		_, err := db.Collection("things").Put(t.Context(), fmt.Sprint("late-", i), map[string]any{"n": i})
		if errors.Is(err, client.ErrDiskFull) {
			break
		}
		select {
		case err := <-d.Fatal():
			t.Fatalf("the node ended: %v", err)
		default:
		}
		if time.Now().After(deadline) {
			t.Fatalf("writes are not refused: %v", err)
		}
	}
	// Nor is a collection made, and that is no unknown outcome.
	if _, err := db.Collection("others").Put(t.Context(), "a", map[string]any{}); !errors.Is(err, client.ErrDiskFull) {
		t.Errorf("a new collection on a full disk: %v", err)
	}
	code, text := get(t, "http://"+d.Nodes()[0].HTTPAddr()+"/readyz")
	if code != 503 {
		t.Errorf("/readyz is %d %s", code, text)
	}
	if code, _ := get(t, "http://"+d.Nodes()[0].HTTPAddr()+"/healthz"); code != 200 {
		t.Errorf("/healthz is %d: a restart would free nothing", code)
	}
	return text
}

// accepted waits until writes are taken again.
func accepted(t *testing.T, db *client.DB) {
	t.Helper()
	deadline := time.Now().Add(time.Minute)
	for {
		_, err := db.Collection("things").Put(t.Context(), "again", map[string]any{"n": 1})
		if err == nil {
			return
		}
		if time.Now().After(deadline) {
			t.Fatalf("there is space, and writes are refused: %v", err)
		}
	}
}

// A disk that has no byte left from one moment to the next does not end a node
// that is being written to. It starts on that disk, too, and serves reads.
func TestDiskIsFullAtOnce(t *testing.T) {
	t.Parallel()
	disk := smallDisk(t, "size=256m")
	dir, ballast := filepath.Join(disk, "data"), filepath.Join(disk, "ballast")
	var ports []string
	d := startOnSmallDisk(t, dir, &ports)
	db := dial(t, d)
	things := db.Collection("things")
	body := map[string]any{"text": strings.Repeat("x", 16<<10)}
	stop, done := make(chan struct{}), make(chan int)
	go func() {
		n := 0
		defer func() { done <- n }()
		for {
			select {
			case <-stop:
				return
			default:
			}
			if _, err := things.Put(t.Context(), fmt.Sprint("thing-", n), body); err != nil {
				return
			}
			n++
		}
	}()
	for n := uint64(0); n < 200; { // the engine has something to write
		var err error
		if n, err = things.Count(t.Context()); err != nil && !errors.Is(err, client.ErrCollectionNotFound) {
			t.Fatal(err)
		}
	}
	fill(t, ballast)
	text := refusedForSpace(t, d, db)
	if !strings.Contains(text, "is rejecting writes: the disk is nearly full") {
		t.Errorf("/readyz says %q", text)
	}
	close(stop)
	acknowledged := <-done
	check := func() {
		t.Helper()
		for i := range acknowledged {
			if ok, err := db.Collection("things").Exists(t.Context(), fmt.Sprint("thing-", i)); !ok {
				t.Fatalf("thing-%d of %d was acknowledged: %v", i, acknowledged, err)
			}
		}
	}
	check()
	db.Close()
	stopDev(t, d)

	fill(t, ballast+"2")
	d = startOnSmallDisk(t, dir, &ports)
	db = dial(t, d)
	check()
	refusedForSpace(t, d, db)
	if err := errors.Join(os.Remove(ballast), os.Remove(ballast+"2")); err != nil {
		t.Fatal(err)
	}
	accepted(t, db)
	if code, text := get(t, "http://"+d.Nodes()[0].HTTPAddr()+"/readyz"); code != 200 {
		t.Errorf("/readyz is %d %s", code, text)
	}
	db.Close()
	stopDev(t, d)
}

// Inodes can be used up while bytes are free.
func TestNoInodesAreLeft(t *testing.T) {
	t.Parallel()
	disk := smallDisk(t, "size=256m,nr_inodes=2000")
	d := startOnSmallDisk(t, filepath.Join(disk, "data"), new([]string))
	db := dial(t, d)
	accepted(t, db)
	var files []string
	for i := 0; ; i++ {
		name := filepath.Join(disk, fmt.Sprint("small-", i))
		if err := os.WriteFile(name, nil, 0o600); errors.Is(err, syscall.ENOSPC) {
			break
		} else if err != nil {
			t.Fatal(err)
		}
		files = append(files, name)
	}
	if text := refusedForSpace(t, d, db); !strings.Contains(text, "inodes") {
		t.Errorf("/readyz says %q", text)
	}
	if s, err := db.Status(t.Context()); err != nil || !s.Nodes[0].Status.DiskFull || !strings.Contains(s.Nodes[0].Status.Reason, "inodes") {
		t.Errorf("the status does not say why: %+v, %v", s, err)
	}
	for _, name := range files {
		if err := os.Remove(name); err != nil {
			t.Fatal(err)
		}
	}
	accepted(t, db)
	db.Close()
	stopDev(t, d)
}
