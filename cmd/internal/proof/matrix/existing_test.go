package matrix

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine/sample"
	"github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

// These tests copy a definition to a collection that exists, or copy only a part of it.

func runScenario(t *testing.T, scenario func(*world), names ...string) {
	t.Parallel()
	for _, name := range names {
		for _, s := range allSamples() {
			if s.Name != name {
				continue
			}
			if o := runCell(t, scenario, s); o.verdict != works {
				t.Errorf("%s: %s: %s", name, o.verdict, o.detail)
			}
		}
	}
}

func TestImportDoesNotConvertOtherDocuments(t *testing.T) {
	runScenario(t, func(w *world) {
		w.start().operate("export --folder $DIR/export")
		target := w.newCluster().items()
		target.script(sample.Steps{
			sample.Run(`put $C mine {"precious":1}`),
			sample.Fails("import --folder $DIR/export", "has other documents"),
			sample.Prints("get $C mine", "precious"),
			sample.Run(`put $C MINE {}`),
		})
	}, "materialized view", "time series", "stream", "default collation")
}

func TestImportResumesConversion(t *testing.T) {
	for _, onConflict := range []string{"fail", "skip"} {
		t.Run(onConflict, func(t *testing.T) {
			runScenario(t, func(w *world) {
				source := w.start()
				source.operate("export --folder $DIR/export")
				source.operate("export $C --file $DIR/documents.ndjson")
				target := w.newCluster().items()
				target.operate("import $C $DIR/documents.ndjson")
				target.operate("import --folder $DIR/export --on-conflict " + onConflict)
				target.expect(source.snapshot())
			}, "time series", "default collation")
		})
	}
}

func TestImportedCollationEqualsOriginal(t *testing.T) {
	runScenario(t, func(w *world) {
		w.start().operate("export --folder $DIR/export")
		target := w.newCluster().items()
		target.operate("import --folder $DIR/export")
		target.define(all)
		target.script(sample.Steps{
			sample.Run("index drop $C _id_"),
			sample.Run("put $C A {}"),
			{Command: "import --folder $DIR/export", Fails: true, Prints: "is held by", Omits: "missing"},
			sample.Run(`delete $C --where {"n":null}`),
			sample.Run("import --folder $DIR/export"),
		})
		target.script(w.samples[0].Probe)
	}, "default collation")
}

func TestRestoreWithoutIndexes(t *testing.T) {
	runScenario(t, func(w *world) {
		source := w.start()
		source.operate("backup create $DIR/backup")
		target := w.newCluster().items()
		target.script(sample.Steps{sample.Prints("backup restore $DIR/backup --no-indexes", "references were not restored")})
		target.has(source.snapshot())
	}, "reference", "target of a reference")
}

func TestChangedCapFollowsLink(t *testing.T) {
	runScenario(t, func(w *world) {
		primary := w.start()
		standby := w.newCluster().items()
		standby.link(primary, "--standby")
		primary.operate("collection alter $C --capped-documents 100")
		for _, id := range []string{"d", "e", "f", "g"} {
			primary.insert(put, id, 8, "ada", "blue")
		}
		standby.operate("link switchover link --source " + primary.addr())
		standby.insert(put, "h", 8, "ada", "blue")
		standby.script(sample.Steps{sample.Prints("count $C", `\b12\b`)})
	}, "capped collection")
}

func TestImportDoesNotConvertSkippedDocuments(t *testing.T) {
	runScenario(t, func(w *world) {
		w.start().operate("export --folder $DIR/export")
		w.newCluster().items().script(sample.Steps{
			sample.Run(`put $C a {"precious":1}`),
			sample.Fails("import --folder $DIR/export --on-conflict skip", "has other documents"),
			sample.Prints("get $C a", "precious"),
		})
	}, "materialized view")
}

func TestExportHasDefinitionOfItsTime(t *testing.T) {
	runScenario(t, func(w *world) {
		source := w.start()
		m := source.snapshot()
		at := moment()
		source.script(sample.Steps{
			sample.Run("collection alter $C --capped-size 1MiB --capped-documents 100"),
			sample.Run("index create $C size --name later --wait 1m"),
			sample.Run("export --folder $DIR/export --at " + at),
			{Command: "read $DIR/export", Omits: `later|"100"`},
		})
		target := w.newCluster().items()
		target.operate("import --folder $DIR/export")
		target.expect(m)
	}, "capped collection", "unique index")
}

func TestExportReportsNamesThatHaveChanged(t *testing.T) {
	for _, changes := range [][]string{
		{"collection drop $C --yes"},
		{"collection drop $C --yes", "collection purge $C"},
		{"collection rename $C $DB.other"},
		{"collection rename $C $DB.other", "put $C a {}"},
		{"collection rename $DB.bystander $C --replace"},
		{"collection rename $DB.bystander $C --swap"},
	} {
		t.Run(strings.Join(changes, ", "), func(t *testing.T) {
			runScenario(t, func(w *world) {
				c := w.start()
				c.script(sample.Steps{sample.Run("put $DB.early a {}"), sample.Run("collection drop $DB.early --yes")})
				at := moment()
				c.script(sample.Steps{
					sample.Run("put $DB.late a {}"),
					sample.Run("collection rename $DB.late $DB.later"),
					sample.Run("export --folder $DIR/whole --at " + at),
				})
				for _, change := range changes {
					c.operate(change)
				}
				c.script(sample.Steps{
					{Command: "export --folder $DIR/part --at " + at, Fails: true, Prints: `shop\.items.* since that time`, Omits: "(early|late).* since"},
					sample.Fails("export $C --format bson --file $DIR/items.bson --at "+at, ""),
				})
			}, "index")
		})
	}
}

func TestLiveImportFollowsCapAndOrder(t *testing.T) {
	runScenario(t, func(w *world) {
		source := w.start()
		target := w.newCluster().items()
		command := "import --once --from " + source.mongoURL(source.database)
		target.script(sample.Steps{sample.Run(command)})
		source.operate("collection alter $C --capped-documents 100")
		for _, id := range strings.Fields("w v u t s q p o n m") {
			source.insert(put, id, 8, "ada", "blue")
		}
		target.script(sample.Steps{sample.Run(command), sample.Prints("collection show $C", `"cappedDocuments":100`)})
		target.has(source.snapshot())
	}, "capped collection")
}

func TestLiveImportFollowsReplacements(t *testing.T) {
	for _, changes := range [][]string{
		{`aggregate $C [{"$set":{"out":true}},{"$out":"$C"}]`},
		{"collection drop $C --yes", "collection undrop $C"},
	} {
		t.Run(changes[0], func(t *testing.T) {
			runScenario(t, func(w *world) {
				source := w.start()
				target := w.newCluster().items()
				command := sample.Run("import --once --skip-compare --from " + source.mongoURL(source.database))
				target.script(sample.Steps{command})
				for _, change := range changes {
					source.operate(change)
				}
				target.script(sample.Steps{command})
				target.expect(source.snapshot())
			}, "index")
		})
	}
}

func TestImportThatDoesNotConvertExpiresNothing(t *testing.T) {
	runScenario(t, func(w *world) {
		source := w.start()
		source.operate(`mongo {"collMod":"$NAME","expireAfterSeconds":3600}`)
		source.operate("export --folder $DIR/export")
		w.newCluster().items().script(sample.Steps{
			sample.Run(`put $C mine {"at":{"$date":"1990-01-01T00:00:00Z"}}`),
			sample.Fails("import --folder $DIR/export", "has other documents"),
			{Command: "index list $C", Omits: "expire"},
			sample.Run("delete $C mine"),
			sample.Run("import --folder $DIR/export"),
			sample.Prints("index list $C", "expire"),
		})
	}, "time series")
}

func TestImportedViewFollowsItsDatabase(t *testing.T) {
	runScenario(t, func(w *world) {
		source := w.start()
		source.operate("export --folder $DIR/export")
		w.check(os.Rename(w.dir+"/export/shop", w.dir+"/export/moved"))
		target := collection{w.newCluster(), "moved", source.name}
		target.operate("import --folder $DIR/export")
		target.expect(source.snapshot())
	}, "materialized view", "source of a materialized view")
}

func TestParquetKeepsInsertionOrder(t *testing.T) {
	runScenario(t, func(w *world) {
		source := w.start()
		source.operate("export --folder $DIR/export --format parquet")
		w.newCluster().items().script(sample.Steps{
			sample.Run("import --folder $DIR/export"),
			sample.Prints("find $C --fields n", `(?s)"root".*"z".*"c".*"a"`),
		})
	}, "insertion order")
}

func TestSwitchoverCompletesTriggers(t *testing.T) {
	runScenario(t, func(w *world) {
		const posts = 3000
		primary := w.start()
		increment := doc.D{"collection": "totals", "id": "n", "update": doc.D{"$inc": doc.D{"n": 1}}, "upsert": true}
		manifest := `{"name":"count","version":"1.0.0","abi":1,"triggers":[{"name":"t","collection":"$C"}],"capabilities":{"write":["totals"]}}`
		primary.script(sample.Steps{
			{Command: "write $DIR/count/plugin.json", Input: manifest},
			{Command: "write $DIR/count/plugin.wasm", Input: string(wasmtest.Module(wasmtest.Handlers{"trigger/t": {wasmtest.Host("update", increment)}}))},
			sample.Run("plugin install $DIR/count --grant"),
			sample.Run("collection create totals"),
		})
		standby := w.newCluster().items()
		standby.link(primary, "--standby")
		primary.load(posts, `"n":%[1]d`)
		standby.operate("link switchover link --ignore-warnings --source " + primary.addr())
		standby.script(sample.Steps{sample.Prints("get totals n", fmt.Sprintf(`"n":%d\b`, posts))})
	}, "insertion order")
}

func TestSwitchoverAfterRecreation(t *testing.T) {
	runScenario(t, func(w *world) {
		primary := w.newCluster().items()
		primary.fill(put)
		standby := w.newCluster().items()
		standby.link(primary, "--standby")
		primary.operate("collection drop $C --yes")
		primary.define(all)
		primary.fill(put)
		standby.awaitLink(primary)
		m := primary.snapshot()
		standby.operate("link switchover link --source " + primary.addr())
		standby.expect(m)
	}, "unique constraint")
}

func TestLiveImportReportsWhatItCannotCopy(t *testing.T) {
	runScenario(t, func(w *world) {
		source := w.start()
		w.newCluster().items().script(sample.Steps{
			sample.Fails("import --once --from "+source.mongoURL(source.database), `(?s)source is idb.*search index \S+ was not imported`),
		})
	}, "search index", "vector index")
}

func TestCollectionShowsAuditing(t *testing.T) {
	runScenario(t, func(w *world) {
		w.start().script(sample.Steps{sample.Prints("collection show $C", `"audited":"writes"`)})
	}, "audit")
}

func TestLinkWarnsOfOwnAuditSetting(t *testing.T) {
	runScenario(t, func(w *world) {
		eu := w.start()
		us := w.newCluster().items()
		us.link(eu, "$C")
		us.script(sample.Steps{{Command: "link status", Omits: "audit"}, sample.Run("audit off $C")})
		eu.insert(put, "late", 8, "ada", "blue")
		us.script(sample.Steps{{Command: "link status", Prints: "not audited", Await: true}})
	}, "audit")
}

func TestImportNamesIndexesWithoutItsCollation(t *testing.T) {
	for _, from := range []string{"folder", "server"} {
		t.Run(from, func(t *testing.T) {
			runScenario(t, func(w *world) {
				source := w.start()
				source.script(sample.Steps{sample.Run(`index create $C price --name copied --collation {"locale":"simple"} --wait 1m`)})
				command := "import --once --from " + source.mongoURL(source.database)
				if from == "folder" {
					source.operate("export --folder $DIR/export")
					command = "import --folder $DIR/export"
				}
				w.newCluster().items().script(sample.Steps{
					sample.Run("collection create $C"),
					sample.Run("index create $C text --global --name bytes --wait 1m"),
					sample.Run(`index create $C code --name french --collation {"locale":"fr"} --wait 1m`),
					sample.Run("index create $C place --geo --name map --wait 1m"),
					{Command: command, Prints: "the index bytes does not get the default collation", Omits: "index (copied|french|map|_id_) does"},
					{Command: command, Omits: "does not get the default collation"},
					sample.Prints(`find $C '{"text":"GREEN TEA A"}'`, `"_id":"a"`),
					sample.Run("index drop $C bytes"),
					sample.Run("index create $C text --global --name bytes --wait 1m"),
					sample.Prints(`find $C '{"text":"GREEN TEA A"}' --hint bytes`, `"_id":"a"`),
				})
			}, "default collation")
		})
	}
}

// A key vault cannot get a default collation. An import reports that, and copies the rest.
func TestImportIntoVaultReportsCollation(t *testing.T) {
	for _, from := range []string{"folder", "server"} {
		t.Run(from, func(t *testing.T) {
			runScenario(t, func(w *world) {
				source := w.start()
				command := "import --once --from " + source.mongoURL(source.database)
				if from == "folder" {
					source.operate("export --folder $DIR/export")
					command = "import --folder $DIR/export"
				}
				target := w.newCluster().items()
				target.script(sample.Steps{sample.Run("vault create --vault $C")})
				r := target.execute(sample.Run(command), target.variables())
				if r.code != exitIncomplete || !strings.Contains(r.text(), "collation was not imported") {
					w.stop(failed, "exit code %d: %s", r.code, r.text())
				}
				target.has(source.snapshot())
			}, "default collation")
		})
	}
}
