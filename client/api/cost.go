package api

// Add adds the cost of another request.
func (m *Cost) Add(more Cost) {
	m.Groups += more.Groups
	m.Keys += more.Keys
	m.Docs += more.Docs
	m.Bytes += more.Bytes
	m.WaitMicros += more.WaitMicros
	m.ReadVersion = max(m.ReadVersion, more.ReadVersion)
}
