package api

import (
	"cmp"
	"fmt"
	"math"
	"strings"
)

// QuotaZero is the value of a quota that allows nothing, because 0 stands for no value.
const QuotaZero = math.MaxUint32

// UserQuotas bound what each user can create. Administrators have no quotas. In a request, a field that is 0 is
// unchanged; in a response, it has its default. Quotas need cluster level 5.
type UserQuotas struct {
	Collections  uint32
	Views        uint32
	Users        uint32
	Roles        uint32
	Consumers    uint32 // consumer groups
	Jobs         uint32 // submitted jobs that have not ended
	CatalogBytes uint32 // of all the above, with indexes, schemas and policies
	Leases       uint32 // history leases in each shard group
	Transactions uint32 // that each node holds open
	Cursors      uint32 // open MongoDB cursors on each node
}

// Quota is one field of UserQuotas.
//
//wire:skip
type Quota struct {
	Name    string // as the command line has it
	Value   *uint32
	Default uint32
}

// List returns the fields in their order.
func (m *UserQuotas) List() []Quota {
	return []Quota{
		{"collections", &m.Collections, 5000},
		{"views", &m.Views, 5000},
		{"users", &m.Users, 5000},
		{"roles", &m.Roles, 500},
		{"consumers", &m.Consumers, 128},
		{"jobs", &m.Jobs, 32},
		{"catalog", &m.CatalogBytes, 8 << 20},
		{"leases", &m.Leases, 256},
		{"transactions", &m.Transactions, 5000},
		{"cursors", &m.Cursors, 50_000},
	}
}

// Effective returns the quotas that are enforced: with the defaults, and with 0 for QuotaZero.
func (m *UserQuotas) Effective() UserQuotas {
	effective := *m
	for _, q := range effective.List() {
		*q.Value = cmp.Or(*q.Value, q.Default)
		if *q.Value == QuotaZero {
			*q.Value = 0
		}
	}
	return effective
}

// keepUnsaid fills the fields that are 0 from the quotas before. A default value is stored as 0.
func (m *UserQuotas) keepUnsaid(before UserQuotas) {
	earlier := before.List()
	for i, q := range m.List() {
		*q.Value = cmp.Or(*q.Value, *earlier[i].Value)
		if *q.Value == q.Default {
			*q.Value = 0
		}
	}
}

// String lists the fields that are not 0.
func (m UserQuotas) String() string {
	var named []string
	effective := m.Effective()
	values := effective.List()
	for i, q := range m.List() {
		if *q.Value != 0 {
			named = append(named, fmt.Sprintf("%s=%d", q.Name, *values[i].Value))
		}
	}
	return cmp.Or(strings.Join(named, ","), "the default")
}

// ExceededQuota is the message for a user who would exceed the quota of a name.
func ExceededQuota(user, name string, quota uint32) string {
	unit := ""
	if name == "catalog" {
		unit = " bytes"
	}
	return fmt.Sprintf("user %s would exceed the quota %s=%d%s (remove some, or ask an operator for idb cluster settings --quota %s=N)",
		user, name, quota, unit, name)
}
