package matrix

import (
	"testing"

	"github.com/impossibledb/idb/router/engine/sample"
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
	runScenario(t, func(w *world) {
		source := w.start()
		source.operate("export --folder $DIR/export")
		target := w.newCluster().items()
		target.operate("import $C $DIR/export/shop/items.ndjson")
		target.operate("import --folder $DIR/export")
		target.expect(source.snapshot())
	}, "time series", "default collation")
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
	for _, change := range []string{"drop $C --yes", "rename $C $DB.items2", "rename $DB.bystander $C --replace"} {
		t.Run(change, func(t *testing.T) {
			runScenario(t, func(w *world) {
				c := w.start()
				c.script(sample.Steps{sample.Run("put $DB.early a {}"), sample.Run("collection drop $DB.early --yes")})
				at := moment()
				c.script(sample.Steps{
					sample.Run("put $DB.late a {}"),
					sample.Run("collection drop $DB.late --yes"),
					sample.Run("export --folder $DIR/whole --at " + at),
					sample.Run("collection " + change),
					{Command: "export --folder $DIR/part --at " + at, Fails: true, Prints: `shop\.items.* since that time`, Omits: "early|late"},
				})
			}, "index")
		})
	}
}

func TestLiveImportFollowsCap(t *testing.T) {
	runScenario(t, func(w *world) {
		source := w.start()
		target := w.newCluster().items()
		command := "import --once --from " + source.mongoURL(source.database)
		target.operate(command)
		source.operate("collection alter $C --capped-documents 100")
		target.operate(command)
		target.script(sample.Steps{sample.Prints("collection show $C", `"cappedDocuments":100`)})
	}, "capped collection")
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
