package rule

import (
	"fmt"
	"runtime"
	"slices"
	"strings"
	"testing"
)

func query(text string) ([]any, error) {
	q, err := CompileQuery(text, "any", "")
	if err != nil {
		return nil, err
	}
	return q.Run(Cluster{
		Nodes:     slices.Repeat([]Node{{Name: "roof-1", CPU: 50, Labels: map[string]string{"site": "farm", "rack": "3"}}}, 10),
		Instances: slices.Repeat([]Instance{{App: "shop", Service: "web", Node: "roof-1", State: "Running", Restarts: 2}}, 1000),
	})
}

func TestExpensiveExpressionsAreBounded(t *testing.T) {
	doubled := `let a0 = "abcdefghijklmnop";`
	for i := range 24 {
		doubled += fmt.Sprintf("let a%d = [a%d, a%[2]d];", i+1, i)
	}
	const long = `let s = repeat("a", 50000);`
	for _, text := range []string{
		doubled + `string(a24) == ""`, doubled + `a24 == a24`, doubled + `len(flatten(a24)) > 0`, doubled + `nodes[0].labels[a24[0]] == ""`,
		doubled + `len({(a24): 1}) > 0`,
		`toJSON(reduce(instances, [#acc, #acc], 1)) == ""`,
		`"a"` + strings.Repeat(" | toJSON()", 40) + ` | hasPrefix("a")`,
		`len(map(instances, string(instances))) > 0`,
		`all(instances, all(instances, .restarts == 2))`,
		`repeat(repeat("a", 900), 900000) == ""`, long + `replace(s, "a", s) == ""`, long + `join(split(s[:20000], ""), s) == ""`,
		strings.Repeat(`date("2027-12-22").Format(`, 30) + `"2 2"` + strings.Repeat(")", 30) + ` == ""`,
		`"a" matches "(` + strings.Repeat("a", 900) + `){1000}"`, `"a" matches repeat("a{1000}", 3000)`,
		`"a" matches "(" + repeat("a", 900) + "){1000}"`, `all(instances, repeat("a", 50000) not matches "a{900}" + .app)`,
		`len(map(instances, "a" matches "a{900}" + string(#index))) > 0`, `"a" matches "(" + nodes[0].name`,
		strings.Repeat("(1 < ", 60) + "1" + strings.Repeat(" < 1)", 60),
	} {
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := query(text)
		runtime.ReadMemStats(&after)
		if used := (after.TotalAlloc - before.TotalAlloc) >> 20; err == nil || used > 48 {
			t.Errorf("…%s: allocated %d MiB, error %.100v", text[max(0, len(text)-60):], used, err)
		}
	}
}

func TestOrdinaryExpressionsFitTheBudget(t *testing.T) {
	for _, text := range []string{
		`any(nodes, let n = .name; count(instances, .node == n and .state == "Running") > 5)`,
		`mean(map(nodes, .cpu)) == 50 and sum(instances, .restarts) / len(instances) == 2`,
		`len(uniq(map(instances, .node))) == 1 and len(filter(instances, .restarts in [1, 2])) == 1000`,
		`all(instances, .node matches "^[a-z]+-[0-9]{1,3}$" and .app not matches "x")`,
		`all(instances, .node matches "^" + "roof" and .app not matches .service and .node matches "(?i)^" + upper(.node))`,
		`any(nodes, let n = .name; all(instances, .node matches n + "$")) and !(nodes[0].labels?.site matches nodes[0].name)`,
		`any(nodes, 40 < .cpu < 60 and "site" in .labels and int(.labels.rack) == 3 and (.labels?.site ?? "") != "")`,
		`any(nodes, .labels.none == "" and .labels[.name] == "" and upper(.name[:4]) + "!" == "ROOF!")`,
		`first(sortBy(nodes, .cpu, "desc")).name == nodes[-1].name and find(nodes, .lost) == nil`,
		`now().In(timezone("Europe/Berlin")).AddDate(0, 0, -1).Hour() < 24 and now().Add(duration("1h")) - now() > duration("1m")`,
		`len(groupBy(instances, .app)) == 1 and reduce(nodes, #acc + #.cpu, 0) == 500`,
	} {
		if found, err := query(text); err != nil || len(found) == 0 {
			t.Errorf("%s: %d matches, %v", text, len(found), err)
		}
	}
}
