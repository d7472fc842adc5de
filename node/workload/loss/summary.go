package loss

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
)

// namesShown limits the names in one part of a summary.
const namesShown = 3

// Viewer is a user, who may be limited to some apps.
type Viewer interface {
	Limited() bool
	Sees(app string) bool
}

// Visible returns what a user may see of the forecast. A limited one sees no other app, and no floating address.
func (f Forecast) Visible(to Viewer) Forecast {
	if !to.Limited() {
		return f
	}
	f.Nodes = slices.Clone(f.Nodes)
	f.Sites = slices.Clone(f.Sites)
	for _, losses := range [][]Loss{f.Nodes, f.Sites} {
		for i, l := range losses {
			losses[i] = l.only(to.Sees)
		}
	}
	f.summarize()
	return f
}

func (l Loss) only(sees func(app string) bool) Loss {
	all := l
	l.Services = []ServiceFate{}
	l.Data = []DataFate{}
	l.Endpoints = []EndpointFate{}
	for _, s := range all.Services {
		if sees(s.App) {
			s.setWhy(s.Why().WithoutOthers())
			l.Services = append(l.Services, s)
		}
	}
	for _, d := range all.Data {
		if sees(d.App) {
			d.setWhy(d.Why().WithoutOthers())
			l.Data = append(l.Data, d)
		}
	}
	for _, e := range all.Endpoints {
		if sees(e.App) {
			e.setWhy(e.Why().WithoutOthers())
			l.Endpoints = append(l.Endpoints, e)
		}
	}
	l.summarize()
	return l
}

// phrases collects the parts of a summary.
type phrases []string

// add adds a phrase about some names, unless there are none. The formats are for one name and for several.
func (p *phrases) add(names []string, one, several string) {
	slices.Sort(names)
	names = slices.Compact(names)
	switch {
	case len(names) == 1:
		*p = append(*p, fmt.Sprintf(one, names[0]))
	case len(names) > namesShown:
		shown := fmt.Sprintf("%s and %d more", strings.Join(names[:namesShown], ", "), len(names)-namesShown)
		*p = append(*p, fmt.Sprintf(several, shown))
	case len(names) > 1:
		*p = append(*p, fmt.Sprintf(several, strings.Join(names, ", ")))
	}
}

// count adds a number with its verb, unless it is 0.
func (p *phrases) count(n int, one, several string) {
	if n == 1 {
		*p = append(*p, "1 "+one)
	} else if n > 1 {
		*p = append(*p, fmt.Sprint(n, " ", several))
	}
}

// or joins the phrases, or returns empty if there are none.
func (p phrases) or(empty string) string { return cmp.Or(strings.Join(p, "; "), empty) }

// lostWithBackup is the key of byFate for data that is Lost although it has a backup target.
const lostWithBackup Fate = "lost with its backup"

// byFate returns the names of the services and data of some losses.
func byFate(losses ...Loss) map[Fate][]string {
	names := map[Fate][]string{}
	for _, l := range losses {
		for _, s := range l.Services {
			names[s.Fate] = append(names[s.Fate], s.Ref())
		}
		for _, d := range l.Data {
			fate := d.Fate
			if d.LostBackup != "" {
				fate = lostWithBackup
			}
			names[fate] = append(names[fate], d.Ref())
		}
	}
	return names
}

func (l *Loss) summarize() {
	names := byFate(*l)
	var services, data phrases
	services.count(len(names[Answers]), "has a replica", "have a replica")
	services.count(len(names[Moves]), "moves", "move")
	services.add(names[Down], "%s stays down", "%s stay down")
	services.add(names[Impaired], "%s lacks a dependency", "%s lack a dependency")
	l.ServicesSummary = services.or("none is affected")

	data.add(names[Lost], "%s: no copy, no backup", "%s: no copy, no backup")
	data.add(names[lostWithBackup], "%s: no copy, no backup elsewhere", "%s: no copy, no backup elsewhere")
	data.add(names[Behind], "the copy of %s is behind", "the copies of %s are behind")
	data.add(names[FromBackup], "%s needs its backup", "%s need their backups")
	data.add(names[Safe], "%s is safe on a copy", "%s are safe on copies")
	data.add(names[Empty], "%s starts empty", "%s start empty")
	l.DataSummary = data.or("nothing is lost")
}

func (f *Forecast) summarize() {
	if len(f.Nodes) == 0 {
		return
	}
	names := byFate(f.Nodes...)
	var critical []string
	for _, l := range f.Nodes {
		if !l.Quorum {
			critical = append(critical, l.Name)
		}
	}
	var p phrases
	if f.alone {
		p = phrases{"everything runs on one node"}
	} else {
		p.add(critical, "losing %s needs a person", "losing one of %s needs a person")
		p.add(names[Down], "%s cannot fail over", "%s cannot fail over")
	}
	p.add(names[Behind], "the copy of %s is behind", "the copies of %s are behind")
	p.add(names[Lost], "no copy and no backup: %s", "no copy and no backup: %s")
	p.add(names[lostWithBackup], "no copy and no backup elsewhere: %s", "no copy and no backup elsewhere: %s")
	f.allSurvive = len(p) == 0
	f.Summary = p.or("all services survive the loss of a node")
}

// SummaryWithOutages returns Summary for a cluster in which the given number of services is down. No further loss
// affects those services, but they must not count as survivors.
func (f Forecast) SummaryWithOutages(down int) string {
	if down == 0 || !f.allSurvive {
		return f.Summary
	}
	var p phrases
	p.count(down, "service is already down", "services are already down")
	return p[0] + "; all others survive the loss of a node"
}
