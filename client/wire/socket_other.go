//go:build !linux

package wire

import "net"

func unacknowledged(*net.TCPConn) (bytes int32, known bool) { return 0, false }
