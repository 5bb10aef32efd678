package node

import (
	"encoding/json"
	"fmt"
	"testing"
)

func TestHTTPSchemasBranchesAndMigrations(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	a := newAPIClient(t, d.Nodes()[0])
	a.want(`PUT authors/documents/ada {}`, "201 …")
	a.want(`PUT books/documents/b {"title":"Notes","author":"ada","n":1}`, "201 …")

	a.want(`PUT books/schema {"jsonSchema":{"requird":["title"]}}`, `200 …did you mean required?…`)
	a.want(`PUT books/schema {"jsonSchema":{"$schema":"http://json-schema.org/draft-07/schema#","required":["title"]},"ifVersion":1}`, `200 {"version":2,…`)
	a.want(`PUT books/documents/c {}`, `4… …title is required…`)
	a.want(`DELETE books/schema`, "204")
	a.want(`GET books/schema`, "404 …")

	a.want(`PUT books/references/author {"to":"authors"}`, "204")
	a.want(`GET books/references`, `200 {"references":[{"field":"author","to":"authors","onDelete":"restrict",…`)
	a.want(`DELETE authors/documents/ada`, `409 …`)
	before := a.want(`GET books/documents/b`, "200 …").Header.Get("Idb-Commit-Token")

	files := `"files":[{"name":"1_n.yaml","text":"steps: [update: {collection: books, update: {$inc: {n: 1}}}]"}]`
	a.want(`POST /v1/migrations/plan {`+files+`}`, `200 …"changed":1…`)
	a.want(`POST /v1/migrations/up {`+files+`}`, `200 …"state":"applied"…`)
	a.want(`POST /v1/migrations/status {`+files+`}`, `200 …"state":"applied"…`)
	a.want(`GET books/documents/b`, `200 …"n":2…`)
	a.want(`POST /v1/migrations/up {"files":[{"name":"2_x.yaml","text":"steps: [no: {}]"}]}`, `400 …2_x.yaml:1:…`)
	a.want(`POST /v1/migrations/down {"to":0}`, `200 …"state":"pending"…`)

	await := func(response string) {
		t.Helper()
		var job struct{ ID, State string }
		for range 20 {
			if err := json.Unmarshal([]byte(response), &job); err != nil || job.State == "failed" {
				t.Fatalf("%s, %v", response, err)
			}
			if job.State == "succeeded" {
				return
			}
			response = a.want("GET /v1/jobs/"+job.ID+"?waitMillis=5000", "200 …").text
		}
		t.Fatalf("the job has not ended: %s", response)
	}
	a.want(`DELETE books/documents/b`, "2…")
	a.want(`DELETE authors/documents/ada`, "2…")
	await(a.want(fmt.Sprintf(`PUT /v1/branches/then {"at":%q}`, before), "202 …").text)
	a.want(`GET then.books/documents/b`, `200 …"n":1…`)
	a.want(`GET /v1/branches`, `200 {"branches":[{"name":"then",…`)
	a.want(`DELETE /v1/branches/then`, "204")
	await(a.want(fmt.Sprintf(`PUT /v1/reverts/undo {"collections":["books","authors"],"to":%q}`, before), "202 …").text)
	a.want(`GET books/documents/b`, `200 …"n":1…`)
	a.want(`PUT /v1/reverts/other {"collections":["books"],"to":"yesterday"}`, "400 …")
}
