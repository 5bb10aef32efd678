package matrix

import (
	"github.com/impossibledb/idb/client/doc"
	"github.com/impossibledb/idb/router/engine/sample"
	"github.com/impossibledb/idb/router/feature/plugins/wasm/wasmtest"
)

type steps = []sample.Step

func index(name, definition string, inMongoDB bool, probe ...sample.Step) sample.Sample {
	return sample.Sample{
		Name: name, Term: "index", Scope: sample.Collection, InMongoDB: inMongoDB,
		Fixture: steps{sample.Run("index create $C " + definition + " --wait 1m")},
		Probe:   probe,
	}
}

func registered() []sample.Sample {
	const foundA = `^\{"_id":"a"`
	duplicate := sample.Fails(`put $C $ID {$FIELDS,"code":"code-a"}`, "is held by")
	return []sample.Sample{
		{
			Name: "unique constraint", Term: "unique", Scope: sample.Collection,
			Create: steps{sample.Run("collection create $C --unique code")},
			Probe:  steps{duplicate},
		},
		{
			Name: "default collation", Term: "collation", Scope: sample.Collection, InMongoDB: true,
			Create: steps{sample.Run(`collection create $C --collation {"locale":"en","strength":2}`)},
			Probe: steps{
				sample.Prints(`find $C {"code":"CODE-A"}`, foundA),
				sample.Fails("put $C A {$FIELDS}", "is held by|exists"),
			},
		},
		{
			Name: "insertion order", Term: "insertion order", Scope: sample.Collection,
			Fixture: steps{sample.Run("collection alter $C --insertion-order")},
			Probe: steps{
				sample.Run("put $C 0$ID {$FIELDS}"),
				sample.Prints("find $C --fields n", `(?s)"a".*"0$ID"`),
			},
		},
		{
			Name: "capped collection", Term: `\bcap(ped)?\b`, Scope: sample.Collection, InMongoDB: true,
			Fixture: steps{sample.Run("collection alter $C --capped-size 1MiB --capped-documents 9")},
			Probe: steps{
				{Command: "import $C -", Input: "{$FIELDS,\"_id\":\"$ID-1\"}\n{$FIELDS,\"_id\":\"$ID-2\"}\n{$FIELDS,\"_id\":\"$ID-3\"}\n{$FIELDS,\"_id\":\"$ID-4\"}\n{$FIELDS,\"_id\":\"$ID-5\"}"},
				{Command: "find $C --fields n", Prints: `"a"`, Omits: `"root"`},
			},
		},
		{
			Name: "time series", Term: "time ?series", Scope: sample.Collection, InMongoDB: true,
			Create: steps{sample.Run(`mongo {"create":"$NAME","timeseries":{"timeField":"at"}}`)},
			Probe:  steps{sample.Fails(`put $C $ID {"owner":"ada"}`, "time series")},
		},
		{
			Name: "schema", Term: "schema", Scope: sample.Collection, InMongoDB: true,
			Fixture: steps{sample.Run(`schema set $C --validator {"n":{"$not":{"$lt":0}}}`)},
			Probe:   steps{sample.Fails(`put $C $ID {$FIELDS,"n":-1}`, "schema")},
		},
		{
			Name: "reference", Term: "referenc", Scope: sample.Collection,
			Fixture: steps{
				sample.Run("put $DB.makers m {}"),
				sample.Run("reference add $C maker $DB.makers --on-delete cascade"),
			},
			Probe: steps{
				sample.Fails(`put $C $ID {$FIELDS,"maker":"$ID"}`, "referenc"),
				sample.Run("put $DB.makers $ID {}"),
				sample.Run(`put $C $ID {$FIELDS,"maker":"$ID"}`),
				{Command: "delete $DB.makers $ID", Await: true}, // after an undrop, the reference is checked again
				sample.Fails("get $C $ID", ""),
			},
		},
		{
			Name: "reference to itself", Term: "referenc", Scope: sample.Collection,
			Fixture: steps{sample.Run("reference add $C parent $C --on-delete cascade")},
			Probe: steps{
				sample.Run("put $C $ID {$FIELDS}"),
				sample.Run(`put $C $ID-child {$FIELDS,"parent":"$ID"}`),
				sample.Run("delete $C $ID"),
				sample.Fails("get $C $ID-child", ""),
			},
		},
		{
			Name: "target of a reference", Term: "referenc", Scope: sample.Database,
			Fixture: steps{
				sample.Run("collection create $DB.orders"),
				sample.Run("reference add $DB.orders item $C --on-delete cascade"),
			},
			Insert: steps{sample.Run("put $C $ID '$DOC'"), sample.Run(`put $DB.orders $NAME {"item":"$ID"}`)},
			Probe: steps{
				sample.Run("put $C $ID {$FIELDS}"),
				sample.Run(`put $DB.orders $ID {"item":"$ID"}`),
				sample.Run("delete $C $ID"),
				sample.Fails("get $DB.orders $ID", ""),
			},
		},
		index("index", `n,-price --name ordered --where {"n":{"$gt":0}}`, true, sample.Prints(`find $C {"n":1} --hint ordered`, foundA)),
		index("unique index", "code --unique --sparse", true, duplicate),
		index("global index", "text --global --name global", false,
			sample.Prints(`find $C '{"text":"green tea a"}' --hint global`, foundA), sample.Prints("index list $C -o json", `"global":true`)),
		index("hashed index", "code:hashed --name hashed", true, sample.Prints(`find $C {"code":"code-a"} --hint hashed`, foundA)),
		index("wildcard index", "$** --name wildcard", true, sample.Prints(`find $C {"n":1} --hint wildcard`, foundA)),
		index("text index", "text --text", true, sample.Prints(`find $C {"n":1,"$text":{"$search":"teas"}}`, foundA)),
		index("search index", "text --search --name default", false, sample.Prints("search $C 'tea a' --index default", foundA)),
		index("geospatial index", "place --geo", true, sample.Prints("find $C --near 1,0", foundA)),
		index("vector index", "vector --vector 3", false, sample.Prints("search $C --vector [1,1,0]", foundA)),
		index("TTL index", "ends --ttl 1s", true,
			sample.Run(`put $C $ID {$FIELDS,"ends":{"$date":"1990-01-01T00:00:00Z"}}`), sample.Step{Command: "get $C $ID", Fails: true, Await: true}),
		{
			Name: "access policy", Term: "access policy", Scope: sample.Collection, GuardsName: true,
			Fixture: steps{sample.Run(`policy set $C {"roles":{"*":{"read":{"owner":"$$user.id"},"hidden":["secret"]}}}`)},
			Probe:   steps{{Command: "find $C", AsGuest: true, Prints: `"code-a"`, Omits: "bob|secret"}},
		},
		{
			Name: "audit", Term: "audit", Scope: sample.Collection, GuardsName: true,
			Fixture: steps{sample.Run("audit on $C")},
			Probe: steps{
				sample.Run("put $C $ID {$FIELDS}"),
				sample.Prints("audit list --kind write --collection $C -o json", "$ID"),
			},
		},
		{
			Name: "stream", Term: "stream collection|of a stream", Scope: sample.Collection, Derived: []string{"position"},
			Create: steps{sample.Run("stream create $C")},
			Insert: steps{sample.Run(`stream append $C $ID '{"type":"added","data":$DOC}'`)},
			Probe: steps{
				sample.Fails("put $C $ID {}", "stream"),
				sample.Run(`stream append $C a {"type":"changed"} --if-version 1`),
				sample.Prints("stream read $C", `(?s)code-b.*code-a.*"changed"`),
			},
		},
		{
			Name: "materialized view", Term: "materialized view", Scope: sample.Collection,
			Create: steps{
				sample.Run("collection create $DB.source"),
				sample.Run(`view create $C $DB.source [{"$match":{}}] --materialized`),
			},
			Insert: steps{sample.Run("put $DB.source $ID '$DOC'"), sample.Run("view status $C --wait 1m")},
			Probe: steps{
				sample.Fails("put $C $ID {$FIELDS}", "materialized view"),
				sample.Run("put $DB.source $ID {$FIELDS}"),
				{Command: "get $C $ID", Await: true},
			},
		},
		{
			Name: "source of a materialized view", Term: "materialized view", Scope: sample.Database,
			Fixture: steps{
				sample.Run(`view create $DB.numbers $C [{"$project":{"n":1}}] --materialized`),
			},
			Probe: steps{
				sample.Run(`put $C $ID {$FIELDS,"n":42}`),
				{Command: "find $DB.numbers", Prints: `(?s)"a".*"n":1\b.*"$ID".*"n":42`, Await: true},
			},
		},
		{
			Name: "open expansion", Term: "expan", Scope: sample.Collection, Derived: []string{"cents", "idbExpansion"},
			Fixture: steps{
				{Command: "write $DIR/$ID/1_cents.yaml", Input: `steps: [expand: {collection: $C, forward: {cents: {$multiply: [$price, 100]}}, reverse: {price: {$toInt: {$divide: [$cents, 100]}}}}]`},
				sample.Run("migrate up --dir $DIR/$ID --records system.migrations.$ID"),
			},
			Probe: steps{
				sample.Run(`put $C $ID {$FIELDS,"price":7}`),
				sample.Prints("get $C $ID", `"cents":700`),
			},
		},
		{
			Name: "plugin hook", Term: "plugin", Scope: sample.Cluster,
			Fixture: steps{
				{Command: "write $DIR/plugin/plugin.json", Input: `{"name":"guard","version":"1.0.0","abi":1,"hooks":[{"name":"check","collection":"$C"}]}`},
				{Command: "write $DIR/plugin/plugin.wasm", Input: string(wasmtest.Module(wasmtest.Handlers{"hook/check": {
					wasmtest.If(wasmtest.Input("new.forbidden"), true, wasmtest.Fail("forbidden")),
					wasmtest.Return(doc.Raw{0xc0}),
				}}))},
				sample.Run("plugin install $DIR/plugin --grant"),
			},
			Probe: steps{sample.Fails(`put $C $ID {$FIELDS,"forbidden":true}`, "forbidden")},
		},
		{
			Name: "key vault", Term: "vault", Scope: sample.Collection,
			Fixture: steps{sample.Run("vault create --vault $C")},
			Probe:   steps{sample.Fails("history $C a", "key vault")},
		},
		{
			Name: "sink", Term: "sink", Scope: sample.Cluster,
			Fixture: steps{
				sample.Run("sink create files $C $DIR/delivered --flush 1s"),
			},
			Probe: steps{
				sample.Run(`put $C $ID {$FIELDS,"probe":"$ID"}`),
				{Command: "read $DIR/delivered", Prints: `"probe":"$ID"`, Await: true},
			},
		},
	}
}
