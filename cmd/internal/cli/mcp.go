package cli

import (
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"

	"github.com/modelcontextprotocol/go-sdk/mcp"
	"github.com/urfave/cli/v2"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/cmd/internal/assist"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/cmd/internal/mcpserver"
	"github.com/impossibledb/idb/cmd/internal/node"
)

const minTokenLength = 16

func (a *app) mcpCommand() *cli.Command {
	return &cli.Command{
		Name:  "mcp",
		Usage: "serve the Model Context Protocol to an AI assistant",
		Description: `Gives an AI assistant tools for schemas, queries, query plans and insights,
on standard input and output or over HTTP (see docs/assistants.md). The tools have the
permissions of the user that this command logs in as. They only read, unless
--allow-writes is given. --timeout limits each tool call.

Examples:
  IDB_USER=assistant IDB_PASSWORD_FILE=assistant.txt idb mcp
  idb mcp --http --token-file token.txt`,
		Flags: clientFlags(
			&cli.BoolFlag{Name: "allow-writes", Usage: "add tools that change documents and indexes"},
			&cli.UintFlag{Name: "limit", Value: 100, Usage: "`N`: maximum number of results of a tool call"},
			&cli.StringFlag{Name: "max-bytes", Value: "64KiB", Usage: "`SIZE`: maximum size of the results of a tool call"},
			&cli.BoolFlag{Name: "http", Usage: "serve streamable HTTP instead of standard input and output"},
			&cli.StringFlag{Name: "listen", Value: "127.0.0.1:7480", Usage: "`HOST:PORT`: listen address for --http"},
			&cli.StringFlag{Name: "token-file", Usage: "`FILE`: bearer token for --http; required unless --listen is a loopback address"}),
		Action: a.serveMCP,
	}
}

func (a *app) serveMCP(c *cli.Context) (err error) {
	o := mcpserver.Options{Version: node.Version, AllowWrites: c.Bool("allow-writes")}
	if o.MaxResults, err = resultLimit(c); err != nil {
		return err
	}
	if o.Timeout, err = a.timeout(c, defaultTimeout); err != nil {
		return err
	}
	size, err := parseSize(c.String("max-bytes"))
	if err != nil {
		return exit.Usagef("idb mcp: --max-bytes: %w", err)
	}
	o.MaxBytes = int(size)
	serve := a.serveStdio
	switch {
	case c.Bool("http"):
		listener, token, err := listenForMCP(c)
		if err != nil {
			return err
		}
		defer listener.Close()
		serve = func(ctx context.Context, s *mcp.Server) error {
			return a.serveHTTP(ctx, listener, mcpserver.Handler(s, token))
		}
	case c.IsSet("listen") || c.IsSet("token-file"):
		return exit.Usagef("idb mcp: --listen and --token-file need --http")
	case a.getenv("IDB_PASSWORD_FILE") == "-":
		return exit.Usagef("idb mcp: IDB_PASSWORD_FILE cannot be standard input, which carries the protocol")
	}
	return a.withStream(c, func(ctx context.Context, db *client.DB) error {
		if err := serve(ctx, mcpserver.New(db, o)); ctx.Err() == nil {
			return err
		}
		return nil // a signal is the usual way to stop a server
	})
}

func (a *app) serveStdio(ctx context.Context, s *mcp.Server) error {
	return s.Run(ctx, &mcp.IOTransport{Reader: io.NopCloser(a.In), Writer: unclosedWriter{a.Out}})
}

type unclosedWriter struct{ io.Writer }

func (unclosedWriter) Close() error { return nil }

// listenForMCP opens the port of --http, and returns the token that callers need; empty: none.
func listenForMCP(c *cli.Context) (_ net.Listener, token string, err error) {
	addr, err := net.ResolveTCPAddr("tcp", c.String("listen"))
	if err != nil {
		return nil, "", exit.Usagef("idb mcp: --listen: %w", err)
	}
	if c.IsSet("token-file") {
		if token, err = assist.ReadKey(c.String("token-file")); err != nil {
			return nil, "", exit.Usagef("idb mcp: --token-file: %w", err)
		}
		if len(token) < minTokenLength {
			return nil, "", exit.Usagef("idb mcp: --token-file: the token needs at least %d characters (create one with openssl rand -hex 32)", minTokenLength)
		}
	} else if !addr.IP.IsLoopback() {
		return nil, "", exit.Usagef("idb mcp: --listen %s is not a loopback address, so --token-file is required", c.String("listen"))
	}
	listener, err := net.Listen("tcp", addr.String())
	if err != nil {
		return nil, "", exit.With(exit.Start, fmt.Errorf("idb mcp: %w", err))
	}
	return listener, token, nil
}

func (a *app) serveHTTP(ctx context.Context, listener net.Listener, handler http.Handler) error {
	server := &http.Server{Handler: handler, ReadTimeout: 30 * time.Second, IdleTimeout: time.Minute, MaxHeaderBytes: 32 << 10}
	defer context.AfterFunc(ctx, func() { _ = server.Close() })()
	a.say("serving MCP at http://%s%s", listener.Addr(), mcpserver.Path)
	if err := server.Serve(listener); !errors.Is(err, http.ErrServerClosed) {
		return err
	}
	return nil
}
