package life

import (
	"fmt"
	"strings"
	"testing"

	"piccolo.io/piccolo/node/workload/loss"
)

func TestWrongForecastDiffersFromTheOutcome(t *testing.T) {
	lost, second, third := []string{"pi1"}, []string{"pi2"}, []string{"pi3"}
	followed := outcome{before: lost, after: second, works: true, hasRows: true}
	emptied := outcome{before: lost, after: second, works: true}
	elsewhere := outcome{before: lost, after: third, works: true, hasRows: true}
	down := outcome{before: lost}
	const none = "<nil>"
	for name, test := range map[string]struct {
		service, data loss.Fate
		outcome       outcome
		want          string
	}{
		"a failover":               {service: loss.Moves, data: loss.Follows, outcome: followed, want: none},
		"an outage":                {service: loss.Down, data: loss.Safe, outcome: down, want: none},
		"an empty start":           {service: loss.Moves, data: loss.Empty, outcome: emptied, want: none},
		"no failover":              {service: loss.Moves, data: loss.Follows, outcome: down, want: "does not work"},
		"an unexpected failover":   {service: loss.Down, data: loss.Safe, outcome: followed, want: "gloomy: it works"},
		"lost rows":                {service: loss.Moves, data: loss.Follows, outcome: emptied, want: "lacks acknowledged"},
		"rows that were given up":  {service: loss.Moves, data: loss.Empty, outcome: followed, want: "has all rows"},
		"a move to another board":  {service: loss.Moves, data: loss.Follows, outcome: elsewhere, want: "nodes [pi2]"},
		"a replica that never ran": {service: loss.Answers, data: loss.Follows, outcome: followed, want: "nodes [pi2]"},
		"an omitted service":       {service: unaffected, data: loss.Follows, outcome: followed, want: "omits it"},
		"omitted data":             {service: loss.Down, data: unaffected, outcome: down, want: "on the lost board"},
	} {
		forecast := loss.Loss{
			Name:     "pi1",
			Services: []loss.ServiceFate{{Fate: test.service, Nodes: second}},
			Data:     []loss.DataFate{{Name: "data", Fate: test.data}},
		}
		test.outcome.isDatabase = true
		got := fmt.Sprint(differences(forecast, []outcome{test.outcome}, true))
		if !strings.Contains(got, test.want) {
			t.Errorf("%s: differences = %q, want %q", name, got, test.want)
		}
	}
}
