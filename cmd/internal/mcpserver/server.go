// Package mcpserver is the Model Context Protocol server of idb mcp.
package mcpserver

import _ "github.com/modelcontextprotocol/go-sdk/mcp" // the protocol
