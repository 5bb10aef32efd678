package cli

import (
	"regexp"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/impossibledb/idb/cmd/internal/exit"
)

// TestReportOfMongoUsers: a user that a driver creates logs in at its database, and is in the compliance report.
func TestReportOfMongoUsers(t *testing.T) {
	t.Parallel()
	c := newCompany(t)
	c.must(c.mongo("root").RunCommand(t.Context(), bson.D{{Key: "createUser", Value: "app"}, {Key: "pwd", Value: "p"}, {Key: "roles", Value: bson.A{"readWrite"}}}).Err())
	c.done(mongoClient(t, "mongodb://app:p@"+c.node.MongoAddr()+"/shop").Database("shop").Collection("orders").InsertOne(t.Context(), bson.M{}))
	out, _ := c.cli("root", exit.OK, "report", "-o", "json")
	if out = strings.Join(strings.Fields(out), ""); !regexp.MustCompile(`"shop.app"[^}]*"shop.readWrite"[^}]*"read,write,manage"[^}]*"shop.\*"`).MatchString(out) {
		t.Errorf("the report lacks the user's permissions: %s", out)
	}
}

// TestCopiesKeepListedOptions: the options that have no effect in idb survive a backup and an export.
func TestCopiesKeepListedOptions(t *testing.T) {
	t.Parallel()
	r, dir := newRestoreRig(t), t.TempDir()
	const images = `"changeStreamPreAndPostImages":{"enabled":true}`
	r.commands(
		`{"create":"c",`+images+`,"clusteredIndex":{"key":{"_id":1},"unique":true,"name":"x"}}`, `"ok":1`,
		`{"insert":"c","documents":[{"_id":1}]}`, `"n":1`,
	)
	r.run("backup create %s/b", dir)
	r.run("export --folder %s/e --format bson shop.c", dir)
	for _, restore := range []string{"backup restore %s/b --collection shop.c", "import --folder %s/e"} {
		r.must(r.db.DropCollection(t.Context(), "shop.c"))
		r.run(restore, dir)
		r.commands(`{"listCollections":1}`, images, `{"listIndexes":"c"}`, `"name":"x","unique":true,"clustered":true`)
	}
}
