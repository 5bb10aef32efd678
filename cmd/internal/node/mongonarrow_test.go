package node

import "testing"

func TestDuplicatesForNarrowRoles(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	as := mongoUsers(t, d)
	as("", "", "")(`{"createUser":"root","pwd":"p","roles":["root"],"$db":"admin"}`, mongoOK)
	root := as("root", "p", "admin")
	root(`{"createRole":"adder","roles":[],"privileges":[{"resource":{"db":"shop","collection":"c"},"actions":["insert"]}]}`, mongoOK)
	root(`{"createUser":"logger","pwd":"p","roles":["adder"]}`, mongoOK)
	root(`{"createUser":"dba","pwd":"p","roles":["dbAdmin"]}`, mongoOK)
	root(`{"insert":"c","documents":[{"_id":"secret1","u":1,"a":"secret"},{"_id":"secret2","u":2,"a":"secret"}]}`, mongoOK)

	dba := as("dba", "p", "shop")
	dba(`{"createIndexes":"c","indexes":[{"key":{"a":1},"name":"a","unique":true}]}`, `"code":11000`, "!secret")
	dba(`{"createIndexes":"c","indexes":[{"key":{"a":"2dsphere"},"name":"g"}]}`, `"ok":0`, "!secret")
	dba(`{"createIndexes":"c","indexes":[{"key":{"a":1},"name":"a"},{"key":{"u":1},"name":"u","unique":true}]}`, mongoOK)
	dba(`{"collMod":"c","index":{"name":"a","prepareUnique":true}}`, `"code":359`, "!secret")
	root(`{"collMod":"c","index":{"name":"a","prepareUnique":true}}`, "secret1")

	as("logger", "p", "shop")(`{"insert":"c","documents":[{"u":2}]}`, "E11000", `"keyValue":{"u":2}`, "!secret")
}

// The first name in an email address is no database.
func TestEmailAddressesWithDots(t *testing.T) {
	t.Parallel()
	d := startDev(t, t.TempDir(), 1)
	defer stopDev(t, d)
	as := mongoUsers(t, d)
	as("", "", "")(`{"createUser":"root","pwd":"p","roles":["root"],"$db":"admin"}`, mongoOK)
	root := as("root", "p", "admin")
	root(`{"createUser":"shop.keeper@example.com","pwd":"p","roles":[],"$db":"admin"}`, mongoOK)
	root(`{"createUser":"owner","pwd":"p","roles":["dbOwner"]}`, mongoOK)
	owner := as("owner", "p", "shop")
	owner(`{"dropUser":"keeper@example.com"}`, `"code":11`)
	owner(`{"createUser":"keeper@example.com","pwd":"q","roles":["read"]}`, mongoOK)
	owner(`{"usersInfo":1}`, `"user":"keeper@example.com"`, `!"db":"admin"`)

	as("keeper@example.com", "q", "shop")(`{"insert":"c","documents":[{}]}`, mongoDenied, "user shop.@keeper@example.com")
	as("shop.keeper@example.com", "p", "admin")(`{"find":"c"}`, mongoDenied, "user shop.keeper@example.com")
}
