package live

import "github.com/impossibledb/idb/client/api"

// Subscribers returns the queries of this node's clients, each with an Access for every subscription to it.
// The queries must not be changed.
func (m *Manager) Subscribers() map[*api.FindRequest][]Access {
	m.mu.Lock()
	defer m.mu.Unlock()
	all := map[*api.FindRequest][]Access{}
	for _, ev := range m.evaluations {
		for sub := range ev.subscribers {
			if sub.parent == nil {
				all[ev.q.find] = append(all[ev.q.find], sub.set.access)
			}
		}
	}
	return all
}
