package cli

import (
	"encoding/json"
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/impossibledb/idb/client"
	"github.com/impossibledb/idb/client/api"
	"github.com/impossibledb/idb/client/audit"
	"github.com/impossibledb/idb/cmd/internal/display"
	"github.com/impossibledb/idb/cmd/internal/exit"
	"github.com/impossibledb/idb/txn/hlc"
)

var checkupDay = time.Date(2026, 5, 1, 0, 0, 0, 0, time.UTC)

func daysAgo(n int) time.Time { return checkupDay.AddDate(0, 0, -n) }

func expectWarnings(t *testing.T, k *checkup, want ...string) {
	t.Helper()
	var got []string
	for _, d := range k.found {
		if got = append(got, d.ID+": "+d.What); d.Do == "" || d.Level != levelWarning {
			t.Errorf("%+v is not a warning with a remedy", d)
		}
	}
	if fmt.Sprintf("%q", got) != fmt.Sprintf("%q", want) {
		t.Errorf("%q\nwant\n%q", got, want)
	}
}

func TestStaleAccounts(t *testing.T) {
	t.Parallel()
	var access api.AccessState
	for _, name := range []string{"active", "idle", "new", "silent"} {
		access.Users, access.Credentials = append(access.Users, api.User{Name: name}), append(access.Credentials, api.Credentials{})
	}
	for _, key := range []api.Key{{Name: "eternal"}, {Name: "expired", Expires: uint64(daysAgo(2).Unix())}, {Name: "good", Expires: uint64(daysAgo(-2).Unix())}} {
		_, u, c := key.Generate()
		access.Users, access.Credentials = append(access.Users, u), append(access.Credentials, c)
	}
	judge := func(logDays int) *checkup {
		h := &loginHistory{last: map[string]time.Time{}}
		add := func(days int, r audit.Record) {
			if r.Time = uint64(hlc.FromTime(daysAgo(days))); days <= logDays {
				h.add(&r)
			}
		}
		login := func(user string, code api.Code) audit.Record {
			return audit.Record{Kind: audit.Login, By: audit.NewBy(user, "", "idb"), Code: code}
		}
		add(80, login("active", 0))
		add(50, login("idle", 0))
		add(9, login("idle", api.CodeNotLoggedIn))
		add(5, audit.Record{Kind: audit.Admin, Action: "create user", Detail: "new, roles [reader]"})
		for _, user := range []string{"active", "key/eternal", "key/good"} {
			add(1, login(user, 0))
		}
		k := &checkup{now: checkupDay, unusedAfter: 45 * 24 * time.Hour}
		k.judgeAccounts(&access, h)
		return k
	}
	eternal, expired := "stale-key: API key eternal never expires", "stale-key: API key expired expired on 2026-04-29"
	expectWarnings(t, judge(90), "stale-user: user idle has not logged in since 2026-03-12", "stale-user: user silent has not logged in since 2026-02-10", eternal, expired)
	expectWarnings(t, judge(10), eternal, expired, "not-checked: the audit log has no login of 2 accounts, but it does not reach back to 2026-03-17")
}

func TestJudgeEncryption(t *testing.T) {
	t.Parallel()
	old, fresh := uint64(daysAgo(400).UnixMilli()), api.DataKey{Active: true, CreatedAt: uint64(daysAgo(1).UnixMilli())}
	k := &checkup{now: checkupDay, rotateAfter: 365 * 24 * time.Hour}
	for _, n := range []client.NodeEncryption{
		{Node: "n1", Enabled: true, Keys: []api.DataKey{{CreatedAt: old}, fresh}},
		{Node: "n2", Enabled: true, Keys: []api.DataKey{{CreatedAt: old, Bytes: 1}, fresh}},
		{Node: "n3", Enabled: true, PlainBytes: 100},
		{Node: "n4"},
		{Node: "n5", Error: "no response"},
	} {
		k.judgeEncryption(&n)
	}
	expectWarnings(t, k, "stale-key: node n2 uses an encryption key that was created on 2025-03-27", "unencrypted-node: node n3 still has "+display.Bytes(100)+" of unencrypted files",
		"unencrypted-node: node n4 does not encrypt its files", "not-checked: the encryption of node n5 was not checked: no response")
}

func TestOnlyStrictFailsOnWarnings(t *testing.T) {
	t.Parallel()
	k := new(checkup)
	k.add(rulePlainNode, finding{})
	if k.failed(false) || !k.failed(true) || new(checkup).failed(true) {
		t.Error("a warning must fail only a strict run")
	}
	if k.add(ruleTLS, finding{}); !k.failed(false) {
		t.Error("an error must fail every run")
	}
}

func TestDoctorWarnings(t *testing.T) {
	t.Parallel()
	c, ctx := newCompany(t), t.Context()
	for id, d := range map[string]client.D{"a": {"card": "4111 1111 1111 1111"}, "m": {"iban": "GB82WEST12345698765432"}, "z": {"login": client.D{"password": "letmein"}}} {
		c.done(c.root.Collection("people").Put(ctx, id, d))
	}
	c.done(c.root.CreateKey(ctx, "web", "reader", time.Time{}))
	c.done(c.root.ScheduleCopies(ctx, client.CopySchedule{Destination: filepath.Join(t.TempDir(), "backups"), EverySeconds: 3600}))

	text, _ := c.cli("root", exit.Fault, "doctor", "--sample", "2")
	for part, want := range map[string]bool{
		`warning: field "card" of people contains unencrypted payment card numbers (1 value in the sample)`: true,
		`warning: field "login.password" of people contains unencrypted passwords`:                          true,
		"warning: API key web never expires":                                                                true, "does not encrypt its files": true, "backups are not encrypted": true,
		"IBAN": false, "4111 1111": false, "letmein": false, "not checked": false,
	} {
		if strings.Contains(text, part) != want {
			t.Errorf("contains %q: %t\n%s", part, !want, text)
		}
	}
	out, _ := c.cli("root", exit.Fault, "doctor", "-o", "sarif")
	var log struct {
		Version string
		Runs    []struct {
			Tool struct {
				Driver struct{ Rules []struct{ ID string } }
			}
			Results []struct {
				RuleID, Level string
				RuleIndex     int
			}
		}
	}
	c.must(json.Unmarshal([]byte(out), &log))
	levels := map[string]int{}
	for _, r := range log.Runs[0].Results {
		if levels[r.RuleID+" "+r.Level]++; log.Runs[0].Tool.Driver.Rules[r.RuleIndex].ID != r.RuleID {
			t.Errorf("%+v refers to another rule", r)
		}
	}
	if log.Version != "2.1.0" || levels["personal-data warning"] != 2 || levels["tls error"] != 1 {
		t.Error(out)
	}
	c.must(c.root.CreateUser(ctx, "otto", "p", "auditor"))
	if out, _ := c.cli("otto", exit.Fault, "doctor", "-o", "json"); !strings.Contains(out, `"rule":"not-checked","level":"warning"`) || strings.Contains(out, "card") {
		t.Error(out)
	}
	c.cli("root", exit.Usage, "doctor", "--unused-after", "soon")
}
