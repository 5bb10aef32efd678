package assist

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/api"
)

const testKey = "sk-0123456789abcdef"

func keyFile(t *testing.T, content string) string {
	path := filepath.Join(t.TempDir(), "key")
	if err := os.WriteFile(path, []byte(content), 0o600); err != nil {
		t.Fatal(err)
	}
	return path
}

func TestEndpointErrors(t *testing.T) {
	const echo = `{"error":{"message":"no model for ` + testKey + `"}}`
	for _, tc := range []struct {
		status int
		body   string
		code   api.Code
		says   string
	}{
		{401, echo, api.CodeModelRejected, "rejected the credentials with HTTP 401"},
		{404, echo, api.CodeModelRejected, `HTTP 404: "no model for xxxxx"`},
		{400, echo, api.CodeModelRejected, "HTTP 400"},
		{307, "", api.CodeModelRejected, "HTTP 307"},
		{429, echo, api.CodeModelUnavailable, "HTTP 429"},
		{503, "<html>", api.CodeModelUnavailable, "HTTP 503"},
		{200, "<html>", api.CodeModelBadReply, "not a chat completion"},
		{200, `{"choices":[]}`, api.CodeModelBadReply, "not a chat completion"},
		{200, strings.Repeat(" ", 2*maxReplyBytes), api.CodeModelBadReply, "more than 1048576 bytes"},
	} {
		server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.URL.Path != "/v1/chat/completions" || r.Header.Get("Authorization") != "Bearer "+testKey {
				t.Errorf("a request for %s with %q", r.URL, r.Header.Get("Authorization"))
			}
			w.Header().Set("Location", "/elsewhere")
			w.WriteHeader(tc.status)
			fmt.Fprint(w, tc.body)
		}))
		c, err := newChat(Endpoint{URL: server.URL + "/v1/", KeyFile: keyFile(t, "\ufeff"+testKey+"\r\n")})
		if err != nil {
			t.Fatal(err)
		}
		_, err = c.complete(t.Context())
		if CodeOf(err) != tc.code || !strings.Contains(err.Error(), tc.says) || strings.Contains(err.Error(), testKey) {
			t.Errorf("HTTP %d: %v (%v), want %v with %q", tc.status, err, CodeOf(err), tc.code, tc.says)
		}
		server.Close()
	}
}

func TestEndpointTimeout(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	}))
	defer server.Close()
	c, _ := newChat(Endpoint{URL: server.URL})
	ctx, cancel := context.WithTimeout(t.Context(), 50e6)
	defer cancel()
	if _, err := c.complete(ctx); CodeOf(err) != api.CodeModelUnavailable || !strings.Contains(err.Error(), "did not respond in time") {
		t.Error(err)
	}
}

func TestEndpointWithoutStructuredOutput(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if body, _ := io.ReadAll(r.Body); strings.Contains(string(body), "response_format") {
			w.WriteHeader(http.StatusBadRequest)
			return
		}
		fmt.Fprint(w, `{"choices":[{"message":{"content":"hello `+testKey+`"}}]}`)
	}))
	defer server.Close()
	c, _ := newChat(Endpoint{URL: server.URL, KeyFile: keyFile(t, testKey)})
	c.request.ResponseFormat = replyFormat([]string{"c"})
	if reply, err := c.complete(t.Context()); reply != "hello xxxxx" {
		t.Errorf("%q, %v", reply, err)
	}
}

func TestBadConfiguration(t *testing.T) {
	const url = "http://127.0.0.1/v1"
	for _, e := range []Endpoint{
		{}, {URL: testKey}, {URL: "file:///v1"}, {URL: "http://u:" + testKey + "@127.0.0.1"}, {URL: url + "?key=" + testKey},
		{URL: url, KeyFile: testKey}, {URL: url, KeyFile: t.TempDir()}, {URL: url, KeyFile: keyFile(t, "\n")},
		{URL: url, KeyFile: keyFile(t, testKey+"\nmore")}, {URL: url, KeyFile: keyFile(t, "\xff\xfes\x00k\x00")},
	} {
		if _, err := newChat(e); CodeOf(err) != api.CodeNoModel || strings.Contains(err.Error(), testKey) {
			t.Errorf("%+v: %v", e, err)
		}
	}
}

func TestParseReply(t *testing.T) {
	const stages = `[{"$sort":{"b":1,"a":-1}},{"$match":{"n":9007199254740993}}]`
	with := func(pipeline string) string { return `{"collection":"c","pipeline":` + pipeline + `}` }
	for reply, want := range map[string]string{
		with(stages): stages,
		"Use {this}:\n```json\n" + with(stages) + "\n```\nDone.": stages,
		"<think>{hm}</think> " + with(stages):                    stages,

		"I cannot.":                               "no JSON object",
		`{"collection":"c","pipeline":[`:          "not valid JSON",
		`{"collection":"d","pipeline":[]}`:        "must be one of c",
		`{"collection":"c"}`:                      "must be an array",
		with(`{}`):                                "array of stages",
		with(`[{"$where":1}]`):                    "$where",
		with(`[{"$out":"x"}]`):                    "read-only",
		with(`[{"$merge":"x"}]`):                  "read-only",
		with(`[{"$out":"x"},{"$limit":1}]`):       "last stage",
		with(`[{"$facet":{"a":[{"$out":"x"}]}}]`): "not allowed",
		with(`[{"$unionWith":{"coll":"c","pipeline":[{"$lookup":{"from":"c","as":"a","pipeline":[{"$merge":"x"}]}}]}}]`): "not allowed",
		with(`[{"$match":{"a":"$out"}}]`): `[{"$match"`,
	} {
		p, err := parseReply(reply, []string{"c"})
		got := fmt.Sprint(err)
		if err == nil {
			got = p.Pipeline.String()
		}
		if !strings.Contains(got, want) {
			t.Errorf("%s: %s, want %s", reply, got, want)
		}
	}
}

func FuzzParseReply(f *testing.F) {
	f.Add("```\n" + `{"collection":"c","pipeline":[{"$lookup":{"from":"d","as":"a","pipeline":[]}},{"$out":"x"}]}`)
	f.Fuzz(func(t *testing.T, reply string) {
		p, err := parseReply(reply, []string{"c"})
		for it := p.Pipeline.Iter(); err == nil && it.Next(); {
			if stage := it.Value().String(); strings.HasPrefix(stage, `{"$out"`) || strings.HasPrefix(stage, `{"$merge"`) {
				t.Errorf("accepted %s", stage)
			}
		}
	})
}

func TestWideSchemaIsCut(t *testing.T) {
	var b strings.Builder
	writeFields(&b, []Field{{Path: "a", Type: "object"}, {Path: "a.x", Type: "string"}, {Path: "b", Type: "string"}}, 30)
	if want := "- a: object\n- b: string\n(and 1 more)\n"; b.String() != want {
		t.Errorf("%q, want %q", b.String(), want)
	}
}
