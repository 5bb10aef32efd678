package transfer

import (
	"fmt"
	"io"
)

// Console has the standard streams of a command.
type Console struct {
	In       io.Reader
	Out, Err io.Writer
	// OutIsTerminal says that a person reads Out.
	OutIsTerminal bool
}

func (c Console) say(format string, args ...any) { fmt.Fprintf(c.Err, format+"\n", args...) }
