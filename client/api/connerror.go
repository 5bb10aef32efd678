package api

import "fmt"

// ConnError says that a request got no answer. If Sent is false nothing was done: it never
// left this process, or the server said that it did not begin it. If Sent is true the server
// may have done it, and only a retry under the same request ID tells.
//
//wire:skip
type ConnError struct {
	Sent bool
	Err  error // why: the context's error, or what became of the connection
}

// Error says why there is no answer.
func (e *ConnError) Error() string {
	if e.Sent {
		return fmt.Sprintf("no response, but the request may have arrived: %v", e.Err)
	}
	return fmt.Sprintf("the request was not sent: %v", e.Err)
}

// Unwrap is why there is no answer. It is never an *Error: what the server
// holds against the connection says nothing about this request.
func (e *ConnError) Unwrap() error { return e.Err }

// Refusal is what the server held against the connection as a whole when it
// closed it (too many connections, a broken frame); nil if it said nothing.
func (e *ConnError) Refusal() *Error {
	if refused, ok := e.Err.(*refusedConn); ok {
		return refused.refusal
	}
	return nil
}

// RefuseConn makes the Err of a ConnError whose Refusal is refusal.
func RefuseConn(refusal *Error) error { return &refusedConn{refusal} }

// refusedConn hides the *Error from errors.As on purpose; see ConnError.Unwrap.
type refusedConn struct{ refusal *Error }

func (e *refusedConn) Error() string { return "the server closed the connection: " + e.refusal.Message }
