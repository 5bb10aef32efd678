package transport

import (
	"bytes"
	"encoding/hex"
	"errors"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/placement"
)

// Recorded from build 0153f17: the first frame on a connection that its node n1 opens, the hello in it, and its
// response to a hello of another version.
const (
	releasedFrame   = "0000005640000000000003e8000000000001000002203431323064353734663635363335656535303764333861376166616163396562026e31203536393965303561376235616162346161326666393234356262386364323732"
	releasedRefusal = "00000060400500000000000000000000000100009764d9477472616e73706f72743a2068656c6c6f206f6620616e6f746865722076657273696f6e202872756e207468652073616d652076657273696f6e206f6e20616c6c206e6f64657329a000000000"
	releasedHello   = "\x02\x204120d574f65635ee507d38a7afaac9eb\x02n1\x205699e05a7b5aab4aa2ff9245bb8cd272"
)

func unhex(t *testing.T, s string) []byte {
	t.Helper()
	b, err := hex.DecodeString(s)
	if err != nil {
		t.Fatal(err)
	}
	return b
}

// A node of the released build and this one reject each other, whichever connects. Both errors name the other node
// and say what to do.
func TestReleasedBuildIsRefused(t *testing.T) {
	const todo = "stop all nodes, then start them all with the new build"
	b := &book{addrs: map[placement.NodeID]string{}}
	n2 := b.start(t, "n2", "1", fixed("4120d574f65635ee507d38a7afaac9eb"))

	// The released n1 connects to n2.
	c, err := net.Dial("tcp", b.addrs["n2"])
	if err != nil {
		t.Fatal(err)
	}
	defer c.Close()
	_ = c.SetDeadline(time.Now().Add(10 * time.Second))
	if _, err := c.Write(unhex(t, releasedFrame)); err != nil {
		t.Fatal(err)
	}
	answer, _ := io.ReadAll(c) // rejected: n2 closes the connection
	if want := "the build of node n2 is newer than this node's"; !bytes.Contains(answer, []byte(want)) || !bytes.Contains(answer, []byte(todo)) {
		t.Errorf("n2 answers %q, want %q and %q", answer, want, todo)
	}

	// n2 connects to the released n1.
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			_, _ = c.Read(make([]byte, 1024))
			_, _ = c.Write(unhex(t, releasedRefusal))
			_ = c.Close()
		}
	}()
	b.set("n1", l.Addr().String())
	_, err = n2.Call(within(t, 10*time.Second), "n1", api.KindPlacement, nil)
	var build *BuildError
	if !errors.As(err, &build) || build.Node != "n1" || build.Newer {
		t.Errorf("n2 calls n1: %v, want that the build of n1 is older", err)
	} else if !strings.Contains(err.Error(), "the build of node n1 is older than this node's") || !strings.Contains(err.Error(), todo) {
		t.Errorf("n2 calls n1: %v", err)
	}
}

func TestHelloVersions(t *testing.T) {
	p := &Peers{o: Options{NodeID: "n1", Incarnation: "7", Build: "0.2.0", Level: 3}}
	own := p.appendHello("east")
	later := append(bytes.Clone(own), "a later field"...)
	newer := append([]byte{helloVersion + 1}, own[1:]...)
	want := peerInfo{Cluster: "east", Node: "n1", Incarnation: "7", Build: "0.2.0", Level: 3, Traces: true, Messages: latestMessages}
	for name, c := range map[string]struct {
		hello []byte
		err   string // empty: read whole
	}{
		"own":             {own, ""},
		"later fields":    {later, ""},
		"released":        {[]byte(releasedHello), "the build of node n1 is older"},
		"newer":           {newer, "the build of node n1 is newer"},
		"empty":           {nil, "hello has no version"},
		"cut in a string": {own[:9], "cut off"},
		"cut in a number": {own[:len(own)-4], "cut off"},
	} {
		got, err := decodeHello(c.hello)
		switch {
		case c.err == "" && (err != nil || *got != want):
			t.Errorf("%s: %+v, %v", name, got, err)
		case c.err != "" && (err == nil || !strings.Contains(err.Error(), c.err)):
			t.Errorf("%s: error %v, want %q", name, err, c.err)
		}
	}
	if old, err := decodeHello(own[:len(own)-2]); err != nil || old.Traces || old.Messages != 0 {
		t.Errorf("a node that knows neither trace contexts nor newer messages: %+v, %v", old, err)
	}
}
