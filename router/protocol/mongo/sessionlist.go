package mongo

import (
	"crypto/sha256"
	"maps"
	"sync"
	"time"

	"github.com/impossibledb/idb/client/doc"
)

// maxListedSessions bounds a sessionList. Further sessions work, but are not listed.
const maxListedSessions = 50_000

// sessionList has the sessions that have sent a command to this node, for $listLocalSessions.
type sessionList struct {
	mu      sync.Mutex
	lastUse map[sessionName]time.Time
}

type sessionName struct {
	user string
	id   doc.UUID
}

// touch records a use of a session. The zero time removes it.
func (l *sessionList) touch(user string, id doc.Raw, at time.Time) {
	_, uuid, _ := id.Binary()
	if len(uuid) != len(doc.UUID{}) {
		return
	}
	name := sessionName{user, doc.UUID(uuid)}
	l.mu.Lock()
	defer l.mu.Unlock()
	switch {
	case at.IsZero():
		delete(l.lastUse, name)
	case l.lastUse == nil:
		l.lastUse = map[sessionName]time.Time{name: at}
	case len(l.lastUse) < maxListedSessions || !l.lastUse[name].IsZero():
		l.lastUse[name] = at
	}
}

func (l *sessionList) expire(now time.Time) {
	l.mu.Lock()
	defer l.mu.Unlock()
	oldest := now.Add(-sessionMinutes * time.Minute)
	maps.DeleteFunc(l.lastUse, func(_ sessionName, used time.Time) bool { return used.Before(oldest) })
}

func (l *sessionList) documents(owners sessionOwners) (out []any) {
	l.mu.Lock()
	all := maps.Clone(l.lastUse)
	l.mu.Unlock()
	for name, used := range all {
		if owners.has(name.user) {
			uid := userDigest(name.user)
			id := doc.Ordered{{Name: "id", Value: name.id}, {Name: "uid", Value: uid[:]}}
			out = append(out, doc.Ordered{{Name: doc.FieldID, Value: id}, {Name: "lastUse", Value: used}})
		}
	}
	return out
}

// userDigest returns the lsid.uid of a user's sessions.
func userDigest(user string) [sha256.Size]byte {
	if user == "" {
		return sha256.Sum256(nil)
	}
	return sha256.Sum256([]byte(user + "@admin"))
}
