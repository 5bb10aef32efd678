package httpapi

import (
	"bufio"
	"context"
	"encoding/json"
	"net"
	"net/http"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/coder/websocket"
	"github.com/hashicorp/go-hclog"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/wire"
	"github.com/impossibledb/idb/fsm/headroom"
	"github.com/impossibledb/idb/router/memory"
	"github.com/impossibledb/idb/router/routertest"
)

// A subscriber gets a whole delivery of large documents, or the reason why it gets none.
func TestLiveDeliveryWithoutMemory(t *testing.T) {
	const poolBytes = 64 << 20
	transports := map[string]func(*testing.T, *http.Client) string{"events": firstEvent, "socket": firstMessage}
	outcomes := map[time.Duration]string{time.Second: `"_id":"z"`, time.Minute: `"title":"overloaded"`}
	for name, subscribe := range transports {
		for busy, want := range outcomes {
			t.Run(name+"/"+busy.String(), func(t *testing.T) {
				routertest.InVirtualTime(t, func(t *testing.T) {
					s, c := newTestServer(t)
					c.Nodes["n1"].Router.Opts.MaxDocument = api.MaxDocumentBytes
					c.Put("n1", "c", "y", routertest.M{"s": strings.Repeat("x", 4*pieceBytes)})
					c.Put("n1", "c", "z", routertest.M{"s": strings.Repeat("x", 2*headroom.LargeDocument)})
					pool := memory.NewPool(poolBytes)
					s.o.Engine.Memory.Documents = pool
					pool.Grant(poolBytes, 0)
					release := time.AfterFunc(busy, func() { pool.Release(poolBytes) })

					if got := subscribe(t, pipeClient(t, s)); !strings.Contains(got, want) {
						t.Errorf("no %s in %.300s", want, got)
					}
					if release.Stop() {
						pool.Release(poolBytes)
					}
					synctest.Wait()
					if held, _ := pool.Usage(); held != 0 {
						t.Errorf("%d bytes stay charged after the delivery", held)
					}
				})
			})
		}
	}
}

func TestStalledSubscriberIsNotLogged(t *testing.T) {
	routertest.InVirtualTime(t, func(t *testing.T) {
		s, _ := newTestServer(t)
		var log strings.Builder
		s.o.Engine.Log = hclog.New(&hclog.LoggerOptions{Output: &log, Level: hclog.Error})
		ws := openSocket(t, pipeClient(t, s))
		if err := ws.Write(t.Context(), websocket.MessageText, []byte(`{}`)); err != nil {
			t.Fatal(err)
		}
		time.Sleep(2 * stallTime) // virtual time
		if _, _, err := ws.Read(t.Context()); err == nil {
			t.Error("the subscriber is still connected")
		}
		s.Close()
		if log.Len() > 0 {
			t.Errorf("the node has logged %s", &log)
		}
	})
}

// pipeClient returns a client with one connection to s.
func pipeClient(t *testing.T, s *Server) *http.Client {
	client, conn := net.Pipe()
	listener := make(oneConn, 1)
	listener <- conn
	server := &http.Server{Handler: s, ConnContext: ConnContext}
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() {
		_ = client.Close()
		_ = server.Close()
	})
	dial := func(context.Context, string, string) (net.Conn, error) { return client, nil }
	return &http.Client{Transport: &http.Transport{DialContext: dial}}
}

// firstEvent subscribes to c, and returns the data of the first complete event. The stream stays open.
func firstEvent(t *testing.T, client *http.Client) (data string) {
	request, _ := http.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/v1/live/c", nil)
	response, err := client.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = response.Body.Close() })
	for lines := bufio.NewReader(response.Body); ; {
		line, err := lines.ReadString('\n')
		switch {
		case err != nil:
			return "the stream ends within an event: " + err.Error()
		case line == "\n":
			return data
		case strings.HasPrefix(line, "data: "):
			data = line
		}
	}
}

func openSocket(t *testing.T, client *http.Client) *websocket.Conn {
	ws, _, err := websocket.Dial(t.Context(), "ws://localhost/v1/live", &websocket.DialOptions{HTTPClient: client})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = ws.CloseNow() })
	ws.SetReadLimit(-1)
	return ws
}

// firstMessage subscribes to c, and returns the response. The socket stays open unless that is an error.
func firstMessage(t *testing.T, client *http.Client) string {
	ws := openSocket(t, client)
	// The subscription follows a delivery, whose write deadline must not apply to later messages.
	var message []byte
	for _, request := range []string{`{}`, `{"subscribe":[{"id":1,"collection":"c"}]}`} {
		time.Sleep(time.Millisecond) // virtual time
		if err := ws.Write(t.Context(), websocket.MessageText, []byte(request)); err != nil {
			t.Fatal(err)
		}
		var err error
		if _, message, err = ws.Read(t.Context()); err != nil {
			return "the socket ends without a message: " + err.Error()
		}
	}
	if !json.Valid(message) { // the library takes the end of the connection for that of a message
		return "the socket ends within a message"
	}
	if strings.HasPrefix(string(message), `{"error":`) {
		if _, _, err := ws.Read(t.Context()); websocket.CloseStatus(err) != websocket.StatusTryAgainLater {
			t.Errorf("after a transient error: %v", err)
		}
	}
	return string(message)
}

func FuzzLiveMessage(f *testing.F) {
	f.Add(`{"token":"t","unsubscribe":[1],"notBefore":"7"}`)
	f.Add(`{"subscribe":[{"id":1,"collection":"c","filter":{"a":1},"limit":3,"time":"5","digest":"ff"}]}`)
	f.Fuzz(func(t *testing.T, text string) {
		if _, err := decodeLiveMessage([]byte(text)); err != nil && statusOf(api.CodeOf(err))/100 != 4 {
			t.Errorf("%q is not the client's error: %v", text, err)
		}
	})
}

func FuzzRequestIDs(f *testing.F) {
	f.Add(wire.AppendFrame(nil, &wire.Frame{Kind: api.KindPing, Request: 1}))
	f.Fuzz(func(t *testing.T, frames []byte) {
		if ids, err := requestIDs(frames); err == nil && (ids[0] || len(ids)*wire.FrameOverhead > len(frames)) {
			t.Errorf("%x has the requests %v", frames, ids)
		}
	})
}
