package httpapi

import (
	"cmp"
	"errors"
	"net/http"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/router"
)

const problemType = "application/problem+json"

// problem is an error in the format of RFC 9457.
type problem struct {
	Type       string      `json:"type" doc:"urn:idb:error: and the title"`
	Title      string      `json:"title" doc:"The name of the error code"`
	Status     int         `json:"status"`
	Detail     string      `json:"detail" doc:"What was wrong, and what to do"`
	Code       api.Code    `json:"code" doc:"The stable error code"`
	Version    uint64      `json:"version,omitzero" doc:"The current version of the document, after a conflict"`
	Violations []violation `json:"violations,omitempty" doc:"The rules of the schema that the document fails"`
}

type violation struct {
	Path    string `json:"path"`
	Rule    string `json:"rule"`
	Message string `json:"message"`
}

// statusError is an error with another status than its code has.
type statusError struct {
	status int
	error
}

func (e statusError) Unwrap() error { return e.error }

func withStatus(status int, err error) error { return statusError{status, err} }

func badRequest(format string, args ...any) error {
	return api.Refuse(api.CodeBadRequest, format, args...)
}

// statuses has the codes whose status differs from that of their class.
var statuses = map[api.Code]int{
	api.CodeNotTrusted:          http.StatusForbidden,
	api.CodeNotLoggedIn:         http.StatusUnauthorized,
	api.CodeNotAllowed:          http.StatusForbidden,
	api.CodeIdempotencyMismatch: http.StatusUnprocessableEntity,
	api.CodeConditionFailed:     http.StatusConflict,
	api.CodeOutcomeExpired:      http.StatusGone,
	api.CodeHistoryExpired:      http.StatusGone,
	api.CodeUpdateFailed:        http.StatusUnprocessableEntity,
	api.CodeQueryFailed:         http.StatusUnprocessableEntity,
	api.CodeKeyVault:            http.StatusUnprocessableEntity,
	api.CodeWriteRejected:       http.StatusUnprocessableEntity,
	api.CodePluginRejected:      http.StatusUnprocessableEntity,
	api.CodePluginFailed:        http.StatusUnprocessableEntity,
	api.CodePluginDisabled:      http.StatusConflict,
	api.CodeDocumentTooLarge:    http.StatusRequestEntityTooLarge,
	api.CodeFrameTooLarge:       http.StatusRequestEntityTooLarge,
	api.CodeTooManyItems:        http.StatusRequestEntityTooLarge,
	api.CodeQuotaExceeded:       http.StatusForbidden,
	api.CodeTooManyRequests:     http.StatusTooManyRequests,
	api.CodeTooManyConns:        http.StatusTooManyRequests,
	api.CodeDiskFull:            http.StatusInsufficientStorage,
}

// classStatuses has the statuses of the classes of codes, by their hundreds.
var classStatuses = map[api.Code]int{
	1: http.StatusBadRequest,
	2: http.StatusNotFound,
	3: http.StatusConflict,
	4: http.StatusUnprocessableEntity,
	5: http.StatusServiceUnavailable,
	6: http.StatusGatewayTimeout,
}

// statusOf returns the HTTP status of a code.
func statusOf(code api.Code) int {
	return cmp.Or(statuses[code], classStatuses[code/100], http.StatusInternalServerError)
}

func newProblem(e *api.Error) *problem {
	name := e.Code.String()
	p := &problem{Type: "urn:idb:error:" + name, Title: name, Status: statusOf(e.Code), Detail: e.Message, Code: e.Code}
	if e.Code == api.CodeVersionConflict || e.Code == api.CodeAlreadyExists {
		p.Version = e.Version
	}
	if e.Validation != nil {
		for _, v := range e.Validation.Violations {
			p.Violations = append(p.Violations, violation{v.Path, v.Rule, v.Message})
		}
	}
	return p
}

func (c *call) toError(err error) *api.Error { return c.server.o.Engine.ToError(err, router.Subject{}) }

// problemOf returns the problem for any error.
func (c *call) problemOf(err error) *problem {
	p := newProblem(c.toError(err))
	if s, ok := errors.AsType[statusError](err); ok {
		p.Status = s.status
	}
	return p
}

// fail writes an error as the response.
func (c *call) fail(err error) {
	p := c.problemOf(err)
	switch c.status = p.Status; p.Status {
	case http.StatusUnauthorized:
		c.w.Header().Set("WWW-Authenticate", `Bearer realm="idb"`)
	case http.StatusServiceUnavailable, http.StatusTooManyRequests:
		c.w.Header().Set("Retry-After", "1")
	}
	body, _ := marshal(p) // a problem has only strings and numbers
	c.send(problemType, body)
}
