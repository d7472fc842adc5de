package workload

import (
	"fmt"
	"slices"
	"strings"
	"testing"
)

// Each letter of a history is a revision with that value of the secret. An upper-case one has failed, and "-" does not
// use the secret. The last value is the cluster's.
func TestRollbackRestoresASecretOnlyIfItUndoesItsReplacement(t *testing.T) {
	for _, c := range []struct {
		name, history string
		from, to      int
		want          string
	}{
		{"no replacement", "aa", 2, 1, "a"},
		{"the replacement", "ab", 2, 1, "a restored"},
		{"two replacements", "abc", 3, 1, "a restored"},
		{"the replacement, after a failed one", "aBc", 3, 1, "a restored"},
		{"an edit before the replacement", "aab", 3, 1, "b kept"},
		{"the same again", "aabb", 4, 1, "b kept"},
		{"an edit after the replacement", "abb", 3, 2, "b"},
		{"that edit and the replacement", "abb", 3, 1, "b kept"},
		{"to a failed edit", "aAb", 3, 2, "b kept"},
		{"an edit, while the replacement is rolled back", "abbC", 3, 1, "b kept"},
		{"to a failed replacement", "aB", 1, 2, "b"},
		{"the removal of the secret", "ab-", 3, 1, "b kept"},
	} {
		for _, own := range []bool{false, true} {
			values := strings.ToLower(c.history)
			newest := strings.TrimRight(values, "-")
			newest = newest[len(newest)-1:]
			var revisions []App
			for i, value := range strings.Split(values, "") {
				a := App{Revision: i + 1, Failed: c.history[i] != values[i], Services: []Service{{Name: "web"}}}
				switch {
				case value == "-":
				case own:
					a.Services[0].Spec.Secrets = []SecretUse{{Name: "key-" + value}}
				default:
					a.Services[0].Spec.Secrets = []SecretUse{{Name: "key"}}
					if value != newest {
						a.FileVersions = map[string]string{"secret key": value}
					}
				}
				revisions = append(revisions, a)
			}
			from, to := revisions[c.from-1], revisions[c.to-1]
			slices.Reverse(revisions)
			back := from.RollBackTo(to, revisions, func(name string) string {
				if strings.HasPrefix(name, "key-") {
					return "key"
				}
				return ""
			})
			resolved, _ := back.App.WithFiles(func(FileKind, string) (string, bool) { return newest, true })
			use := resolved.Services[0].Spec.Secrets[0]
			got := use.Version
			if own {
				got = strings.TrimPrefix(use.Name, "key-")
			}
			got += strings.Repeat(" kept", len(back.Kept)) + strings.Repeat(" restored", len(back.Restored))
			if got != c.want {
				t.Errorf("%s (own secret: %t): got %q, want %q", c.name, own, got, c.want)
			}
		}
	}
}

func TestRollbackKeepsPasswordsButRestoresProjectFiles(t *testing.T) {
	revision := func(number int, version string) App {
		web := Service{Name: "web", Web: &Web{Access: WebAccess{BasicAuth: "users-" + version}}}
		web.Spec.Secrets = []SecretUse{{Name: "site-" + version, Directory: true}}
		return App{Revision: number, Services: []Service{web}, Broker: &Broker{Secret: "login-" + version}}
	}
	all := []App{revision(3, "new"), revision(2, "old"), revision(1, "old")}
	back := all[0].RollBackTo(all[2], all, func(name string) string {
		declared, _, _ := strings.Cut(name, "-")
		return declared
	})
	web := back.App.Services[0]
	got := fmt.Sprintln(web.Web.Access.BasicAuth, back.App.Broker.Secret, web.Spec.Secrets[0].Name, back.Kept)
	if want := "users-new login-new site-old [login users]\n"; got != want {
		t.Errorf("got %q, want %q", got, want)
	}
}
