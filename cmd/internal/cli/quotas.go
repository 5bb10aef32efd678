package cli

import (
	"math"
	"slices"
	"strconv"
	"strings"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/cmd/internal/exit"
)

// parseQuotas reads the values of --quota. Each has one or more NAME=N, separated by commas.
func parseQuotas(values []string) (quotas client.UserQuotas, err error) {
	all := quotas.List()
	for _, value := range values {
		for pair := range strings.SplitSeq(value, ",") {
			name, text, _ := strings.Cut(strings.TrimSpace(pair), "=")
			i := slices.IndexFunc(all, func(q api.Quota) bool { return q.Name == name })
			if i < 0 {
				return quotas, exit.Usagef("idb cluster settings: --quota %q: choose one of %s", name, quotaNames())
			}
			if *all[i].Value, err = parseQuota(all[i], text); err != nil {
				return quotas, err
			}
		}
	}
	return quotas, nil
}

func parseQuota(q api.Quota, text string) (uint32, error) {
	if text == "default" {
		return q.Default, nil
	}
	n, err := strconv.ParseInt(text, 10, 64)
	if err != nil && q.Name == "catalog" {
		n, err = parseSize(text)
	}
	switch {
	case err != nil || n < 0 || n > math.MaxInt32:
		return 0, exit.Usagef("idb cluster settings: --quota %s=%q: expected a number from 0 to %d, or default", q.Name, text, math.MaxInt32)
	case n == 0:
		return api.QuotaZero, nil
	}
	return uint32(n), nil
}

func quotaNames() string {
	var names []string
	for _, q := range new(client.UserQuotas).List() {
		names = append(names, q.Name)
	}
	return strings.Join(names, ", ")
}

// quotasView has the effective quotas by name.
func quotasView(quotas client.UserQuotas) map[string]uint32 {
	effective, view := quotas.Effective(), map[string]uint32{}
	for _, q := range effective.List() {
		view[q.Name] = *q.Value
	}
	return view
}
