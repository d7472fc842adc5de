package auth

import (
	"errors"
	"strings"
	"testing"

	"piccolo.io/piccolo/topology"
)

// law repeats the table by hand, in the order of Actions:
// a = allowed for everything, o = for one's own node, p = for one's apps, - = never.
var law = []struct {
	who  Principal
	line string
}{
	// health register nodes:rw containers,logs,exec apps:rw,configs alerts,alerting:rw users:rw audit events metrics tokens:rw admins:rw topology:rw
	// images:list,read,push,write backups:rw upgrades:read,write,trust masters self:rw
	{Principal{}, "a a -- --- --- --- -- - - - -- -- -- ---- -- --- - --"},
	{Anonymous(), "a a -- --- --- --- -- - - - -- -- -- ---- -- --- - --"},
	{Node("n-1", topology.RoleSub), "a a o- oo- --- --- -- - - - -- -- -- aa-- -- --- - oo"},
	{Node("n-1", topology.RoleMaster), "a a a- aa- a-a --- -- - a a -- -- a- aa-- -- --- a oo"},
	{Admin("admin"), "a a aa aaa aaa aaa aa a a a aa a- aa aaaa aa aa- - --"},
	{Holder("admin", Rights{Role: RoleAdmin}), "a a aa aaa aaa aaa aa a a a aa a- aa aaaa aa aa- - --"},
	{Holder("ben", Rights{Role: RoleOperator}), "a - a- aa- aaa a-- -- - a a -- -- a- a-a- a- a-- - --"},
	{Holder("ben", Rights{Role: RoleOperator, Exec: true, Apps: []string{"shop"}}), "a - a- ppp ppp p-- -- - p p -- -- a- p-p- p- a-- - --"},
	{Holder("anna", Rights{Role: RoleViewer}), "a - a- a-- a-- --- -- - a a -- -- a- a--- a- a-- - --"},
	{Holder("anna", Rights{Role: RoleViewer, Exec: true, Apps: []string{"shop"}}), "a - a- p-- p-- --- -- - p p -- -- a- p--- p- a-- - --"},
	{Holder("scraper", Rights{Role: RoleMetrics}), "a - -- --- --- --- -- - - a -- -- -- ---- -- --- - --"},
	{Holder("eve", Rights{Role: "boss"}), "- - -- --- --- --- -- - - - -- -- -- ---- -- --- - --"},
	{Principal{Kind: KindUser, ID: "eve"}, "- - -- --- --- --- -- - - - -- -- -- ---- -- --- - --"},
	{Parent("anna"), "a - aa aa- aaa aa- -- a a a -- -- aa aaaa a- aa- - --"},
	{Principal{Kind: KindParent, ID: "ben", Rights: &Rights{Role: RoleOperator, Exec: true, Apps: []string{"shop"}}}, "a - a- pp- ppp p-- -- - p p -- -- a- p-p- p- a-- - --"},
	{Local("n-1", topology.RoleMaster), "a a aa aaa aaa aaa aa a a a aa aa aa aaaa aa aaa - oo"},
	{Local("n-1", topology.RoleSub), "a - a- aao a-a --- -- - a a -- -- a- aa-- a- --- - oo"},
	{Node("n-1", ""), "- - -- --- --- --- -- - - - -- -- -- ---- -- --- - --"},
	{Node("n-1", "boss"), "- - -- --- --- --- -- - - - -- -- -- ---- -- --- - --"},
	{Principal{Kind: "root", ID: "n-1", Role: topology.RoleMaster}, "- - -- --- --- --- -- - - - -- -- -- ---- -- --- - --"},
	{Node("", topology.RoleSub), "a a o- oo- --- --- -- - - - -- -- -- aa-- -- --- - oo"},
}

func TestAuthorizeMatchesTheSpecification(t *testing.T) {
	for _, row := range law {
		cells := strings.ReplaceAll(row.line, " ", "")
		if len(cells) != len(Actions()) {
			t.Fatalf("%s: %d cells for %d actions", row.who, len(cells), len(Actions()))
		}
		t.Run(row.who.String(), func(t *testing.T) {
			for i, action := range Actions() {
				for _, r := range []Resource{Cluster(), OwnedBy("n-1"), OwnedBy("n-2"), OwnedBy("admin"), OfApp("shop"), OfApp("blog"), Filtered()} {
					want := cells[i] == 'a' || cells[i] == 'o' && row.who.ID != "" && r.Owner == row.who.ID || cells[i] == 'p' && (r.App == "shop" || r.Filtered)
					check(t, row.who, action, r, want)
				}
			}
		})
		for _, action := range []Action{"", "*", "nodes:*", "nodes:delete", "NODES:READ"} {
			if err := Authorize(row.who, action, Cluster()); !errors.Is(err, ErrDenied) {
				t.Errorf("%s, unknown action %q: %v, want ErrDenied", row.who, action, err)
			}
		}
	}
}

func check(t *testing.T, p Principal, action Action, r Resource, allowed bool) {
	t.Helper()
	err := Authorize(p, action, r)
	if allowed {
		if err != nil {
			t.Error(err)
		}
		return
	}
	want := ErrDenied
	if p.Kind == "" || p.Kind == KindAnonymous {
		want = ErrUnauthenticated
	}
	if !errors.Is(err, want) || !strings.Contains(err.Error(), string(action)) {
		t.Errorf("%s on %+v: got %v, want %v with what is missing", action, r, err, want)
	}
}

// Every column of the table is in the law above, and names only known actions.
func TestTableIsCovered(t *testing.T) {
	covered := map[column]bool{}
	for _, row := range law {
		covered[row.who.column()] = true
	}
	known := map[Action]bool{}
	for _, a := range Actions() {
		known[a] = true
	}
	for col, actions := range permissions {
		if !covered[col] {
			t.Errorf("%v has no row", col)
		}
		for a := range actions {
			if !known[a] {
				t.Errorf("%v: action %q is not in Actions", col, a)
			}
		}
	}
}
