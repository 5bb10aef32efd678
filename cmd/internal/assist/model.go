package assist

import (
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/url"
	"os"
	"strings"

	"github.com/impossibledb/idb/client/api"
)

const (
	maxReplyBytes = 1 << 20
	maxKeyBytes   = 16 << 10
	// Shorter keys are placeholders for local servers, such as "none", and would match ordinary text.
	minSecretBytes = 8
)

// Endpoint is a language model behind OpenAI's chat completions API. The zero value is no endpoint.
type Endpoint struct {
	URL     string // the base URL, such as http://127.0.0.1:8080/v1
	Model   string // empty: the server's default
	KeyFile string // has the API key, and is read for each question; empty: no key is sent
}

// CheckURL validates a base URL. URLs appear in errors and debug bundles, so one that could contain a key
// is rejected, and not repeated.
func CheckURL(text string) error {
	u, err := url.Parse(text)
	switch {
	case err != nil || u.Scheme != "http" && u.Scheme != "https" || u.Hostname() == "":
		return errors.New("expected the base URL of an OpenAI-compatible API, such as http://127.0.0.1:8080/v1")
	case u.User != nil || strings.ContainsAny(text, "?#"):
		return errors.New("the URL cannot have credentials or a query (put the API key in ask-key-file)")
	}
	return nil
}

// Host returns the endpoint's host and port; empty if there is no endpoint.
func (e Endpoint) Host() string {
	u, err := url.Parse(e.URL)
	if err != nil {
		return ""
	}
	return u.Host
}

// ReadKey reads a file that has one bearer token. Its errors have neither the content nor the name of the
// file, because people pass the token in place of the name.
func ReadKey(file string) (string, error) {
	var content []byte
	f, err := os.Open(file)
	if err == nil {
		defer f.Close()
		content, err = io.ReadAll(io.LimitReader(f, maxKeyBytes+1))
	}
	if err != nil {
		return "", fmt.Errorf("cannot read the file: %w", errors.Unwrap(err))
	}
	key := strings.TrimSpace(strings.TrimPrefix(string(content), "\ufeff"))
	if key == "" || len(content) > maxKeyBytes || strings.ContainsFunc(key, func(r rune) bool { return r <= ' ' || r > '~' }) {
		return "", errors.New("the file must have one line of ASCII characters without spaces")
	}
	return key, nil
}

// httpClient follows no redirects, because only the configured endpoint may receive a prompt.
var httpClient = &http.Client{CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse }}

type message struct {
	Role    string `json:"role"`
	Content string `json:"content"`
}

// chat is one conversation with a model.
type chat struct {
	url, key string
	request  struct {
		Model    string    `json:"model,omitempty"`
		Messages []message `json:"messages"`
		// Some servers and models reject these two. They are then left out.
		Temperature    *float64 `json:"temperature,omitempty"`
		ResponseFormat any      `json:"response_format,omitempty"`
	}
}

func newChat(e Endpoint) (*chat, error) {
	if e.URL == "" {
		return nil, api.Refuse(api.CodeNoModel, "no language model is configured (set ask-url or IDB_ASK_URL to an OpenAI-compatible endpoint)")
	}
	if err := CheckURL(e.URL); err != nil {
		return nil, api.Refuse(api.CodeNoModel, "ask-url: %v", err)
	}
	const route = "/chat/completions"
	c := &chat{url: strings.TrimSuffix(strings.TrimRight(e.URL, "/"), route) + route}
	c.request.Model, c.request.Temperature = e.Model, new(0.0)
	if e.KeyFile != "" {
		var err error
		if c.key, err = ReadKey(e.KeyFile); err != nil {
			return nil, api.Refuse(api.CodeNoModel, "ask-key-file: %v", err)
		}
	}
	return c, nil
}

func (c *chat) add(role, content string) {
	c.request.Messages = append(c.request.Messages, message{role, content})
}

// complete returns the model's next message, and adds it to the conversation.
func (c *chat) complete(ctx context.Context) (string, error) {
	status, body, err := c.post(ctx)
	if (status == http.StatusBadRequest || status == http.StatusUnprocessableEntity) && c.request.Temperature != nil {
		c.request.Temperature, c.request.ResponseFormat = nil, nil
		status, body, err = c.post(ctx)
	}
	switch {
	case errors.Is(ctx.Err(), context.Canceled):
		return "", ctx.Err()
	case err != nil && ctx.Err() != nil:
		return "", c.failure(api.CodeModelUnavailable, "did not respond in time")
	case err != nil:
		return "", c.failure(api.CodeModelUnavailable, "is unreachable: %v", err)
	case status == http.StatusUnauthorized || status == http.StatusForbidden: // the body may quote a part of the key
		return "", c.failure(api.CodeModelRejected, "rejected the credentials with HTTP %d (check ask-key-file)", status)
	case status >= 500 || status == http.StatusTooManyRequests || status == http.StatusRequestTimeout:
		return "", c.failure(api.CodeModelUnavailable, "is unavailable: HTTP %d%s", status, c.reason(body))
	case status != http.StatusOK:
		return "", c.failure(api.CodeModelRejected, "rejected the request with HTTP %d%s (check ask-url and ask-model)", status, c.reason(body))
	case len(body) > maxReplyBytes:
		return "", c.failure(api.CodeModelBadReply, "sent a reply of more than %d bytes", maxReplyBytes)
	}
	var reply struct{ Choices []struct{ Message message } }
	if json.Unmarshal(body, &reply) != nil || len(reply.Choices) == 0 {
		return "", c.failure(api.CodeModelBadReply, "sent a reply that is not a chat completion%s (check ask-url)", c.reason(body))
	}
	content := c.redact(reply.Choices[0].Message.Content)
	c.add("assistant", content)
	return content, nil
}

func (c *chat) post(ctx context.Context) (status int, body []byte, err error) {
	encoded, err := json.Marshal(c.request)
	if err != nil {
		return 0, nil, err
	}
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, c.url, bytes.NewReader(encoded))
	if err != nil {
		return 0, nil, err
	}
	request.Header.Set("Content-Type", "application/json")
	if c.key != "" {
		request.Header.Set("Authorization", "Bearer "+c.key)
	}
	response, err := httpClient.Do(request)
	if err != nil {
		return 0, nil, errors.Unwrap(err) // without the URL, which failure adds
	}
	defer response.Body.Close()
	body, err = io.ReadAll(io.LimitReader(response.Body, maxReplyBytes+1))
	return response.StatusCode, body, err
}

// reason quotes the message of an error response, if it has one.
func (c *chat) reason(body []byte) string {
	var response struct{ Error struct{ Message string } }
	if json.Unmarshal(body, &response) != nil || response.Error.Message == "" {
		return ""
	}
	return fmt.Sprintf(": %.300q", c.redact(response.Error.Message))
}

func (c *chat) failure(code api.Code, format string, args ...any) error {
	return api.Refuse(code, "the model at %s %s", c.url, c.redact(fmt.Sprintf(format, args...)))
}

// redact removes the key from text that the endpoint may have echoed it in.
func (c *chat) redact(text string) string {
	if len(c.key) < minSecretBytes {
		return text
	}
	return strings.ReplaceAll(text, c.key, "xxxxx")
}
