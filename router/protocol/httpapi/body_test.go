package httpapi

import (
	"bufio"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/router/routertest"
)

// oneConn is a listener with a single connection.
type oneConn chan net.Conn

func (l oneConn) Accept() (net.Conn, error) {
	if c, ok := <-l; ok {
		return c, nil
	}
	return nil, net.ErrClosed
}

func (l oneConn) Close() error {
	close(l)
	return nil
}

func (oneConn) Addr() net.Addr { return &net.TCPAddr{} }

func TestBodyHasAMinute(t *testing.T) {
	for _, size := range []int{8_000, 60_000} {
		for _, chunked := range []bool{false, true} {
			for takes, want := range map[time.Duration]int{55 * time.Second: http.StatusCreated, 2 * time.Minute: http.StatusBadRequest} {
				routertest.InVirtualTime(t, func(t *testing.T) {
					if got := upload(t, size, chunked, takes); got != want {
						t.Errorf("%d bytes in %s, chunked %v: status %d, want %d", size, takes, chunked, got, want)
					}
				})
			}
		}
	}
}

// upload sends a document evenly to a server with the node's read timeout, and returns the status.
func upload(t *testing.T, size int, chunked bool, takes time.Duration) int {
	const pieces = 20
	s, _ := newTestServer(t)
	client, conn := net.Pipe()
	defer func() { _ = client.Close() }()
	listener := make(oneConn, 1)
	listener <- conn
	server := &http.Server{Handler: s, ReadTimeout: 10 * time.Second}
	go func() { _ = server.Serve(listener) }()
	defer func() { _ = server.Close() }()

	text := `{"s":"` + strings.Repeat("x", size) + `"}`
	length, format, end := fmt.Sprint("Content-Length: ", len(text)), "%[2]s", ""
	if chunked {
		length, format, end = "Transfer-Encoding: chunked", "%x\r\n%s\r\n", "0\r\n\r\n"
	}
	sent := make(chan struct{})
	go func() {
		defer close(sent)
		_, _ = fmt.Fprintf(client, "PUT /v1/collections/c/documents/new HTTP/1.1\r\nHost: localhost\r\nContent-Type: %s\r\n%s\r\n\r\n", jsonType, length)
		for i := range pieces {
			time.Sleep(takes / pieces)
			piece := text[i*len(text)/pieces : (i+1)*len(text)/pieces]
			_, _ = fmt.Fprintf(client, format, len(piece), piece)
		}
		_, _ = io.WriteString(client, end)
	}()
	response, err := http.ReadResponse(bufio.NewReader(client), nil)
	if err != nil {
		t.Fatal(err)
	}
	_ = client.Close()
	_ = response.Body.Close()
	<-sent
	return response.StatusCode
}
