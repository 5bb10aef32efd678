package api

import (
	"cmp"
	"fmt"
	"strings"
	"time"
)

// This file has the audit log's messages and settings. The records are package audit's.

// Audited is which uses of a collection are recorded, as a set of bits.
type Audited uint32

// Uses of a collection. Numbers are part of the protocol and on disk.
const (
	AuditReads  Audited = 1 << 0
	AuditWrites Audited = 1 << 1
)

// String lists the uses: "reads,writes".
func (a Audited) String() string {
	var names []string
	if a&AuditReads != 0 {
		names = append(names, "reads")
	}
	if a&AuditWrites != 0 {
		names = append(names, "writes")
	}
	return cmp.Or(strings.Join(names, ","), "nothing")
}

// AuditAll switches the auditing of all collections.
type AuditAll uint32

// Values of Settings.AuditAll.
const (
	AuditAllOn  AuditAll = 1
	AuditAllOff AuditAll = 2
)

func (a AuditAll) String() string {
	if a == AuditAllOn {
		return "on"
	}
	return "off"
}

// TrafficRecords is the collection in which the balancer stores its statistics.
const TrafficRecords = "system.traffic"

// IsBookkeeping reports whether nodes maintain a collection for themselves.
func IsBookkeeping(name string) bool {
	return name == SessionRecords || name == ConsumerRecords || name == TrafficRecords || name == IndexingRecords ||
		name == LinkRecords || name == LinkStates || name == PluginRecords
}

// Audits reports whether AuditAll is on and applies to a collection.
func (m *Settings) Audits(collection string) bool {
	return m.AuditAll == AuditAllOn && !IsBookkeeping(collection)
}

// OpenPorts says whether nodes may serve who did not log in, or does not encrypt.
type OpenPorts uint32

// What nodes do about open ports.
const (
	OpenPortsAllowed OpenPorts = 1
	OpenPortsRefused OpenPorts = 2
)

func (o OpenPorts) String() string {
	if o == OpenPortsRefused {
		return "refused"
	}
	return "allowed"
}

// At first.
const (
	defaultAuditSeconds = 90 * 24 * 3600
	defaultAuditBytes   = 1 << 30
)

// AuditLimits are how many bytes of records a group keeps, and for how long.
func (m *Settings) AuditLimits() (bytes uint64, age time.Duration) {
	seconds := min(cmp.Or(m.AuditSeconds, defaultAuditSeconds), uint64(100*365*24*3600))
	return cmp.Or(m.AuditBytes, defaultAuditBytes), time.Duration(seconds) * time.Second
}

// String lists the settings that a change names.
func (m *Settings) String() string {
	s := fmt.Sprintf("explicit collections %t", m.ExplicitCollections)
	for _, x := range []struct {
		name  string
		value uint64
	}{{"retention seconds", m.RetentionSeconds}, {"open ports", uint64(m.OpenPorts)}, {"audit seconds", m.AuditSeconds}, {"audit bytes", m.AuditBytes}} {
		if x.value != 0 {
			s += fmt.Sprintf(", %s %d", x.name, x.value)
		}
	}
	if m.Limits != (UserLimits{}) {
		s += fmt.Sprintf(", user limits %+v", m.Limits)
	}
	if m.AuditAll != 0 {
		s += ", audit all " + m.AuditAll.String()
	}
	if m.Order != 0 {
		s += ", order " + m.Order.String()
	}
	if m.Quotas != (UserQuotas{}) {
		s += ", quotas " + m.Quotas.String()
	}
	return s
}

// More says that there is a setting that the first releases did not have.
func (m *Settings) More() bool { return *m != m.First() }

// First has only the settings of the first releases.
func (m *Settings) First() Settings {
	return Settings{ExplicitCollections: m.ExplicitCollections, RetentionSeconds: m.RetentionSeconds}
}

// KeepUnsaid takes what a change leaves as it is from the settings before.
func (m *Settings) KeepUnsaid(before *Settings) {
	m.OpenPorts = cmp.Or(m.OpenPorts, before.OpenPorts)
	m.AuditSeconds = cmp.Or(m.AuditSeconds, before.AuditSeconds)
	m.AuditBytes = cmp.Or(m.AuditBytes, before.AuditBytes)
	if m.Limits = cmp.Or(m.Limits, before.Limits); m.Limits.None() {
		m.Limits = UserLimits{}
	}
	if m.AuditAll = cmp.Or(m.AuditAll, before.AuditAll); m.AuditAll == AuditAllOff {
		m.AuditAll = 0 // the same as a setting that was never on
	}
	if m.Order = cmp.Or(m.Order, before.Order); m.Order == OrderByID {
		m.Order = 0
	}
	m.Quotas.keepUnsaid(before.Quotas)
}

// AuditRequest asks for records of one group's chain.
type AuditRequest struct {
	Group    uint32 // 0: the placement group
	From     uint64 // number of the first record
	MaxBytes uint32 // of records, the last ones may pass it; 0: 1 MiB
	Direct   bool   // refuses with NotLeader where the server would forward
}

// AuditPage has records as package audit reads them, and where the chain begins and ends.
type AuditPage struct {
	Kept     uint64 // the record before the first that is kept
	KeptHash []byte
	Last     uint64
	LastHash []byte
	Bytes    uint64 // of all records
	Records  []byte
}

// SetAuditRequest says which uses of a collection are recorded from now on; under one RequestID,
// once. The answer comes when every shard group knows it.
type SetAuditRequest struct {
	Collection string
	Audited    Audited
	RequestID  RequestID
}
