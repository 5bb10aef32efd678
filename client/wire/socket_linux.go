package wire

import (
	"net"
	"syscall"
	"unsafe"
)

// unacknowledged returns the number of bytes in a socket's send buffer.
func unacknowledged(c *net.TCPConn) (bytes int32, known bool) {
	raw, err := c.SyscallConn()
	if err != nil {
		return 0, false
	}
	var errno syscall.Errno
	err = raw.Control(func(fd uintptr) {
		_, _, errno = syscall.RawSyscall(syscall.SYS_IOCTL, fd, syscall.TIOCOUTQ, uintptr(unsafe.Pointer(&bytes)))
	})
	return bytes, err == nil && errno == 0
}
