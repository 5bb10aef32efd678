package auth

import "strings"

// The user or role app of the database shop is the account shop.app. An email address has dots of its own, so it
// belongs to no database unless it follows ".@", which no address contains: shop.@ada@example.com.

// JoinAccount returns the account for a name in a database.
func JoinAccount(db, name string) string {
	if strings.Contains(name, "@") {
		return db + ".@" + name
	}
	return db + "." + name
}

// CutAccount is the inverse of JoinAccount. found is false for an account without a database.
func CutAccount(account string) (db, name string, found bool) {
	db, name, found = strings.Cut(account, ".")
	name = strings.TrimPrefix(name, "@")
	return db, name, found && !strings.Contains(db, "@") && JoinAccount(db, name) == account
}
