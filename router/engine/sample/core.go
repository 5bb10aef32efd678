package sample

func index(name, definition string, inMongoDB bool, probe ...Step) Sample {
	return Sample{
		Name: name, Term: "index", Scope: Collection, InMongoDB: inMongoDB,
		Fixture: Steps{Run("index create $C " + definition + " --wait 1m")},
		Probe:   probe,
	}
}

// Core returns the samples of the engine itself.
func Core() []Sample {
	const foundA = `^\{"_id":"a"`
	duplicate := Fails(`put $C $ID {$FIELDS,"code":"code-a"}`, "is held by")
	return []Sample{
		{
			Name: "unique constraint", Term: "unique", Scope: Collection,
			Create: Steps{Run("collection create $C --unique code")},
			Probe:  Steps{duplicate},
		},
		{
			Name: "default collation", Term: "collation", Scope: Collection, InMongoDB: true,
			Create: Steps{Run(`collection create $C --collation {"locale":"en","strength":2}`)},
			Probe: Steps{
				Prints(`find $C {"code":"CODE-A"}`, foundA),
				Fails("put $C A {$FIELDS}", "is held by|exists"),
			},
		},
		{
			Name: "insertion order", Term: "insertion order", Scope: Collection,
			Fixture: Steps{Run("collection alter $C --insertion-order")},
			Probe: Steps{
				Run("put $C 0$ID {$FIELDS}"),
				Prints("find $C --fields n", `(?s)"a".*"0$ID"`),
			},
		},
		{
			Name: "capped collection", Term: `\bcap(ped)?\b`, Scope: Collection, InMongoDB: true,
			Fixture: Steps{Run("collection alter $C --capped-size 1MiB --capped-documents 9")},
			Probe: Steps{
				{Command: "import $C -", Input: "{$FIELDS,\"_id\":\"$ID-1\"}\n{$FIELDS,\"_id\":\"$ID-2\"}\n{$FIELDS,\"_id\":\"$ID-3\"}\n{$FIELDS,\"_id\":\"$ID-4\"}\n{$FIELDS,\"_id\":\"$ID-5\"}"},
				{Command: "find $C --fields n", Prints: `"a"`, Omits: `"root"`},
			},
		},
		{
			Name: "history retention", Term: "retention", Scope: Collection,
			Fixture: Steps{Run("collection alter $C --retention 100h")},
			Probe:   Steps{Prints("collection show $C", `"retention":"100h`)},
		},
		{
			Name: "time series", Term: "time ?series", Scope: Collection, InMongoDB: true,
			Create: Steps{Run(`mongo {"create":"$NAME","timeseries":{"timeField":"at"}}`)},
			Probe:  Steps{Fails(`put $C $ID {"owner":"ada"}`, "time series")},
		},
		{
			Name: "schema", Term: "schema", Scope: Collection, InMongoDB: true,
			Fixture: Steps{Run(`schema set $C --validator {"n":{"$not":{"$lt":0}}}`)},
			Probe:   Steps{Fails(`put $C $ID {$FIELDS,"n":-1}`, "schema")},
		},
		{
			Name: "reference", Term: "referenc", Scope: Collection,
			Fixture: Steps{
				Run("put $DB.makers m {}"),
				Run("reference add $C maker $DB.makers --on-delete cascade"),
			},
			Probe: Steps{
				Fails(`put $C $ID {$FIELDS,"maker":"$ID"}`, "referenc"),
				Run("put $DB.makers $ID {}"),
				Run(`put $C $ID {$FIELDS,"maker":"$ID"}`),
				{Command: "delete $DB.makers $ID", Await: true}, // after an undrop, the reference is checked again
				Fails("get $C $ID", ""),
			},
		},
		{
			Name: "reference to itself", Term: "referenc", Scope: Collection,
			Fixture: Steps{Run("reference add $C parent $C --on-delete cascade")},
			Probe: Steps{
				Run("put $C $ID {$FIELDS}"),
				Run(`put $C $ID-child {$FIELDS,"parent":"$ID"}`),
				Run("delete $C $ID"),
				Fails("get $C $ID-child", ""),
			},
		},
		{
			Name: "target of a reference", Term: "referenc", Scope: Database,
			Fixture: Steps{
				Run("collection create $DB.orders"),
				Run("reference add $DB.orders item $C --on-delete cascade"),
			},
			Insert: Steps{Run("put $C $ID '$DOC'"), Run(`put $DB.orders $NAME {"item":"$ID"}`)},
			Probe: Steps{
				Run("put $C $ID {$FIELDS}"),
				Run(`put $DB.orders $ID {"item":"$ID"}`),
				Run("delete $C $ID"),
				Fails("get $DB.orders $ID", ""),
			},
		},
		index("index on _updatedAt", "_updatedAt,_createdAt --name times", false,
			Prints(`find $C {"code":"code-a","_updatedAt":{"$gt":"1990-01-01T00:00:00Z"}} --hint times`, foundA)),
		index("index", `n,-price --name ordered --where {"n":{"$gt":0}}`, true, Prints(`find $C {"n":1} --hint ordered`, foundA)),
		index("unique index", "code --unique --sparse", true, duplicate),
		index("global index", "text --global --name global", false,
			Prints(`find $C '{"text":"green tea a"}' --hint global`, foundA), Prints("index list $C -o json", `"global":true`)),
		index("hashed index", "code:hashed --name hashed", true, Prints(`find $C {"code":"code-a"} --hint hashed`, foundA)),
		index("wildcard index", "$** --name wildcard", true, Prints(`find $C {"n":1} --hint wildcard`, foundA)),
		index("text index", "text --text", true, Prints(`find $C {"n":1,"$text":{"$search":"teas"}}`, foundA)),
		index("search index", "text --search --name default", false, Prints("search $C 'tea a' --index default", foundA)),
		index("geospatial index", "place --geo", true, Prints("find $C --near 1,0", foundA)),
		index("vector index", "vector --vector 3", false, Prints("search $C --vector [1,1,0]", foundA)),
		index("TTL index", "ends --ttl 1s", true,
			Run(`put $C $ID {$FIELDS,"ends":{"$date":"1990-01-01T00:00:00Z"}}`), Step{Command: "get $C $ID", Fails: true, Await: true}),
		{
			Name: "access policy", Term: "access policy", Scope: Collection, GuardsName: true,
			Fixture: Steps{Run(`policy set $C {"roles":{"*":{"read":{"owner":"$$user.id"},"hidden":["secret"]}}}`)},
			Probe:   Steps{{Command: "find $C", AsGuest: true, Prints: `"code-a"`, Omits: "bob|secret"}},
		},
		{
			Name: "audit", Term: "audit", Scope: Collection, GuardsName: true,
			Fixture: Steps{Run("audit on $C")},
			Probe: Steps{
				Run("put $C $ID {$FIELDS}"),
				Prints("audit list --kind write --collection $C -o json", "$ID"),
			},
		},
		{
			Name: "stream", Term: "stream collection|of a stream", Scope: Collection, Derived: []string{"position"},
			Create: Steps{Run("stream create $C")},
			Insert: Steps{Run(`stream append $C $ID '{"type":"added","data":$DOC}'`)},
			Probe: Steps{
				Fails("put $C $ID {}", "stream"),
				Run(`stream append $C a {"type":"changed"} --if-version 1`),
				Prints("stream read $C", `(?s)code-b.*code-a.*"changed"`),
			},
		},
		{
			Name: "key vault", Term: "vault", Scope: Collection,
			Fixture: Steps{Run("vault create --vault $C")},
			Probe:   Steps{Fails("history $C a", "key vault")},
		},
	}
}
