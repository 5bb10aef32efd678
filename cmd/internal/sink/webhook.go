package sink

import (
	"bytes"
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"crypto/tls"
	"encoding/base64"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptrace"
	"net/url"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/cespare/xxhash/v2"
	"golang.org/x/net/http/httpguts"

	"github.com/impossibledb/idb/router"
	"github.com/impossibledb/idb/router/feature/cdc"
)

const (
	// webhookRequests is how many requests are in flight. Those of one document never are at once.
	webhookRequests = 16
	// maxRetryAfter bounds the pause that a receiver can ask for.
	maxRetryAfter = 5 * time.Minute
	// RetryForOption, as the fragment of a webhook's URL, precedes how long an event is retried. No request has a fragment.
	RetryForOption = "retry-for="
)

// webhook posts each event as a CloudEvent, signed as Standard Webhooks specifies.
type webhook struct {
	config cdc.SinkConfig
	url    *url.URL
	key    []byte
	header http.Header
	// transport is used without a client or a proxy, so it follows no redirect and checks the real address.
	transport *http.Transport
	notBefore atomic.Int64 // Unix milliseconds, from Retry-After

	retryFor     time.Duration // 0: without end
	failingSince sync.Map      // an event's ID to the time.Time of its first failure; at most one event of each queue
}

func openWebhook(c cdc.SinkConfig, dial dialFunc) (*webhook, error) {
	if err := checkOptions(&c, "a webhook", []string{formatCloudEvents}, "secret", "header", "CA"); err != nil {
		return nil, err
	}
	target, err := url.Parse(c.Destination)
	if err != nil || target.Hostname() == "" {
		return nil, errors.New("the URL of the webhook is invalid")
	}
	if c.CA != "" && target.Scheme != "https" {
		return nil, errors.New("the CA option needs an https URL")
	}
	var retryFor time.Duration
	if text, found := strings.CutPrefix(target.Fragment, RetryForOption); found {
		retryFor, err = time.ParseDuration(text)
		if err != nil || retryFor <= 0 {
			return nil, errors.New("retry-for must be a duration above 0, such as 10m")
		}
	}
	encoded, prefixed := strings.CutPrefix(c.Secret, "whsec_")
	key, err := base64.StdEncoding.DecodeString(encoded)
	if !prefixed || err != nil || len(key) < 24 || len(key) > 64 {
		return nil, errors.New("the signing secret must be whsec_ followed by 24 to 64 bytes in base64")
	}
	header := http.Header{}
	for i, line := range c.Headers {
		name, value, found := strings.Cut(line, ":")
		if !found || !httpguts.ValidHeaderFieldName(name) || !httpguts.ValidHeaderFieldValue(value) {
			return nil, fmt.Errorf("header %d is not of the form \"Name: value\"", i+1)
		}
		if name = strings.ToLower(name); name == "host" || name == "transfer-encoding" || strings.HasPrefix(name, "content-") || strings.HasPrefix(name, "webhook-") {
			return nil, fmt.Errorf("the sink sets the header %s itself", name)
		}
		header.Add(name, strings.TrimSpace(value))
	}
	header.Set("Content-Type", cloudEventsType)
	secure, err := tlsConfig(c.CA)
	transport := &http.Transport{DialContext: dial, TLSClientConfig: secure, MaxIdleConnsPerHost: webhookRequests, IdleConnTimeout: time.Minute}
	w := &webhook{config: c, url: target, key: key, header: header, transport: transport, retryFor: retryFor}
	return w, errors.Join(err, checkHost(&c, target.Hostname()))
}

// Describe omits the user, path and query of the URL, any of which may be a secret.
func (w *webhook) Describe() cdc.DestinationInfo {
	return cdc.DestinationInfo{Address: w.url.Scheme + "://" + w.url.Host, Format: w.config.Format}
}

func (w *webhook) Close() { w.transport.CloseIdleConnections() }

func (w *webhook) Deliver(ctx context.Context, events []*cdc.SinkEvent) error {
	if wait := time.Until(time.UnixMilli(w.notBefore.Load())); wait > 0 && !router.Pause(ctx, wait) {
		return ctx.Err()
	}
	queues := map[uint64][]*cdc.SinkEvent{}
	for _, e := range events {
		i := xxhash.Sum64String(e.Doc.ID) % webhookRequests
		queues[i] = append(queues[i], e)
	}
	var all router.Tasks
	for _, queue := range queues {
		all.Go(func() error {
			for _, e := range queue {
				if err := w.attempt(ctx, e); err != nil {
					return err
				}
			}
			return nil
		})
	}
	return all.Wait()
}

// attempt posts an event, and rejects it if the receiver has failed it for retryFor. A receiver that accepts no
// connection has not seen the event, so that starts the time again.
func (w *webhook) attempt(ctx context.Context, e *cdc.SinkEvent) error {
	var connected atomic.Bool
	trace := &httptrace.ClientTrace{GotConn: func(httptrace.GotConnInfo) { connected.Store(true) }}
	err := w.post(httptrace.WithClientTrace(ctx, trace), e)
	if err == nil || !connected.Load() || ctx.Err() != nil {
		w.failingSince.Delete(e.ID)
		return err
	}
	since, repeated := w.failingSince.LoadOrStore(e.ID, time.Now())
	if !repeated || w.retryFor == 0 || time.Since(since.(time.Time)) < w.retryFor {
		return fmt.Errorf("%w (event %s)", err, e.ID)
	}
	w.failingSince.Delete(e.ID)
	e.Rejected = fmt.Sprintf("%v, after retries for %v", err, w.retryFor)
	return nil
}

// post sends one event. Only a status that blames the event itself rejects it; all else may be an outage.
func (w *webhook) post(ctx context.Context, e *cdc.SinkEvent) error {
	body, err := cloudEvent(&w.config, e)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, attemptTimeout)
	defer cancel()
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, w.url.String(), bytes.NewReader(body))
	if err != nil {
		return withoutURL(err)
	}
	now := strconv.FormatInt(time.Now().Unix(), 10)
	req.Header = w.header.Clone()
	req.Header.Set("Webhook-Id", e.ID)
	req.Header.Set("Webhook-Timestamp", now)
	req.Header.Set("Webhook-Signature", sign(w.key, e.ID, now, body))
	if user := w.url.User; user != nil {
		password, _ := user.Password()
		req.SetBasicAuth(user.Username(), password)
	}
	resp, err := w.transport.RoundTrip(req)
	if err != nil {
		return withoutURL(err)
	}
	defer resp.Body.Close()
	_, _ = io.CopyN(io.Discard, resp.Body, 64<<10) // so that the connection is reused
	outcome := fmt.Sprintf("the receiver responded with %d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	switch status := resp.StatusCode; {
	case status/100 == 2:
		e.Delivered = true
	case status == http.StatusBadRequest, status == http.StatusRequestEntityTooLarge, status == http.StatusUnprocessableEntity:
		e.Rejected = outcome
	default:
		if seconds, err := strconv.ParseUint(resp.Header.Get("Retry-After"), 10, 32); err == nil {
			w.notBefore.Store(time.Now().Add(min(time.Duration(seconds)*time.Second, maxRetryAfter)).UnixMilli())
		}
		return errors.New(outcome)
	}
	return nil
}

func sign(key []byte, id, timestamp string, body []byte) string {
	mac := hmac.New(sha256.New, key)
	mac.Write([]byte(id + "." + timestamp + "."))
	mac.Write(body)
	return "v1," + base64.StdEncoding.EncodeToString(mac.Sum(nil))
}

// withoutURL keeps only errors that cannot quote the request, or a response that repeats it.
func withoutURL(err error) error {
	if e, ok := errors.AsType[*net.OpError](err); ok {
		return e
	}
	if e, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return e
	}
	if errors.Is(err, context.DeadlineExceeded) {
		return errors.New("the receiver did not respond in time")
	}
	return errors.New("the receiver closed the connection, or sent an invalid response")
}
