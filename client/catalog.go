package client

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/route"
)

// isGone says that a request was refused for good because there is no such
// collection.
func isGone(err error) bool {
	var f *route.Failure
	return errors.As(err, &f) && f.Final() && f.Refusal.Code == api.CodeCollectionNotFound
}

// decisive believes that a collection does not exist also after lost attempts.
// What a request to the catalog is told comes from its log, under its ID: every
// attempt is told the same.
func decisive(err error) error {
	var f *route.Failure
	if !errors.As(err, &f) || !f.Unknown || f.Ended != nil || f.Refusal == nil || f.Refusal.Code != api.CodeCollectionNotFound {
		return err
	}
	sure := *f
	sure.Unknown, sure.Err = false, nil
	return &sure
}

// during says what was done for a request when it failed.
func during(step string, err error) error {
	var f *route.Failure
	if !errors.As(err, &f) || f.Final() {
		return err
	}
	named := *f
	named.Step = step
	return &named
}

// expired says that a request was refused for good because its ID is older than
// what is remembered.
func expired(err error) bool {
	var f *route.Failure
	return errors.As(err, &f) && f.Final() && f.Refusal.Code == api.CodeOutcomeExpired
}

// doubtful is the failure of a call that repeats a write and could not: what an
// earlier call did is not known.
func doubtful(err error) error {
	var f *route.Failure
	if !errors.As(err, &f) {
		return err
	}
	unsure := *f
	unsure.Unknown = true
	return &unsure
}

// otherOptions is the refusal of a collection that exists with other options: it
// says which of them differ.
func otherOptions(refusal error, have CollectionInfo, want CollectionOptions) error {
	e, ok := asError(refusal)
	if !ok {
		return refusal
	}
	var differ []string
	compare := func(option, has, asked string) {
		if has != asked {
			differ = append(differ, fmt.Sprintf("%s is %s, not %s", option, has, asked))
		}
	}
	quoted := func(s string) string {
		if s == "" {
			return "none"
		}
		return fmt.Sprintf("%q", s)
	}
	o := have.Options
	compare("its separator", quoted(o.Separator), quoted(want.Separator))
	compare("its retention", retentionText(o.RetentionSeconds), retentionText(want.RetentionSeconds))
	compare("the number of versions it keeps", fmt.Sprint(o.RetentionVersions), fmt.Sprint(want.RetentionVersions))
	compare("what is unique in it", uniqueText(o.Unique), uniqueText(want.Unique))
	if want.Order != 0 {
		compare("its order", o.Exact().Order.String(), want.Order.String())
	}
	compare("its capped size", fmt.Sprint(o.CappedBytes), fmt.Sprint(want.CappedBytes))
	compare("its capped number of documents", fmt.Sprint(o.CappedDocuments), fmt.Sprint(want.CappedDocuments))
	if len(differ) == 0 {
		return refusal // it was made anew meanwhile
	}
	told := *e
	told.Message = fmt.Sprintf("collection %s exists with other options: %s (use it as it is, alter its retention, or choose another name)", have.Name, strings.Join(differ, "; "))
	return &told
}

func retentionText(seconds uint64) string {
	switch seconds {
	case 0:
		return "the cluster's"
	case RetainForever:
		return "forever"
	}
	s := (time.Duration(min(seconds, 1<<32)) * time.Second).String()
	if strings.HasSuffix(s, "m0s") {
		s = strings.TrimSuffix(s, "0s")
	}
	if strings.HasSuffix(s, "h0m") {
		s = strings.TrimSuffix(s, "0m")
	}
	return s
}

func uniqueText(all []Unique) string {
	if len(all) == 0 {
		return "nothing"
	}
	var names []string
	for _, u := range all {
		names = append(names, u.Name())
	}
	slices.Sort(names)
	return strings.Join(names, " and ")
}
