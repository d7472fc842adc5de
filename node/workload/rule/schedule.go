package rule

import (
	"cmp"
	"errors"
	"fmt"
	"math/bits"
	"sort"
	"strconv"
	"strings"
	"time"

	"github.com/robfig/cron/v3"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// schedule is a cron schedule in a time zone. The cron library skips and repeats times when daylight saving time
// changes, so it only ever sees wall-clock times disguised as UTC.
type schedule struct {
	spec *cron.SpecSchedule
	zone *time.Location
}

// Bit masks of a cron.SpecSchedule.
const allMinutes, allHours uint64 = 1<<60 - 1, 1<<24 - 1

// loadZone loads an IANA time zone. The empty name means UTC.
func loadZone(name string) (*time.Location, error) {
	zone, err := time.LoadLocation(name)
	if err != nil || name == "Local" || name == "localtime" { // these differ between nodes
		return nil, fmt.Errorf(
			"unknown time zone %.70q: use a name such as Europe/Berlin, and check that tzdata is installed", name)
	}
	return zone, nil
}

// StandardSchedule rewrites macros such as @daily, and weekday ranges such as sat-sun and 1-7/2, in the form that nodes
// of every format parse. It returns any other text unchanged.
func StandardSchedule(text string) string {
	fields := strings.Fields(strings.ToLower(text))
	if _, err := parseSchedule(text, time.UTC); err == nil || len(fields) != 5 {
		return cmp.Or(map[string]string{
			"@hourly": "0 * * * *", "@daily": "0 0 * * *", "@midnight": "0 0 * * *", "@weekly": "0 0 * * 0",
			"@monthly": "0 0 1 * *", "@yearly": "0 0 1 1 *", "@annually": "0 0 1 1 *",
		}[strings.Join(fields, " ")], text)
	}
	numbers := strings.NewReplacer("-sun", "-7",
		"sun", "0", "mon", "1", "tue", "2", "wed", "3", "thu", "4", "fri", "5", "sat", "6")
	days := strings.Split(numbers.Replace(fields[4]), ",")
	for i, day := range days {
		if from, step, ok := strings.Cut(day, "-7/"); ok {
			first, _ := strconv.Atoi(from) // parseSchedule rejects invalid numbers
			n, _ := strconv.Atoi(step)
			days[i] = from + "-6/" + step
			if n > 0 && (7-first)%n == 0 {
				days[i] += ",0"
			}
		}
	}
	standard := strings.Join(append(fields[:4], strings.Join(days, ",")), " ")
	if _, err := parseSchedule(standard, time.UTC); err != nil {
		return text
	}
	return standard
}

func parseSchedule(text string, zone *time.Location) (*schedule, error) {
	fields := strings.Fields(text)
	switch {
	case strings.Contains(text, "TZ="): // can panic the parser
		return nil, errors.New("must not contain a time zone: set timezone in the top-level x-piccolo")
	case len(fields) != 5 || len(text) > maxText:
		return nil, fmt.Errorf(
			`invalid schedule %.70q: must be five fields (minute, hour, day, month, weekday), such as "30 2 * * *"`,
			text)
	}
	days := strings.Split(fields[4], ",")
	for i, day := range days { // cron also accepts 7 for Sunday, but the library does not
		if from, ok := strings.CutSuffix(day, "-7"); ok {
			days[i] = from + "-6,0"
		} else if day == "7" {
			days[i] = "0"
		}
	}
	fields[4] = strings.Join(days, ",")
	parser := cron.NewParser(cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow)
	parsed, err := parser.Parse(strings.Join(fields, " "))
	if err != nil {
		reason, _, _ := strings.Cut(err.Error(), ": strconv")
		return nil, fmt.Errorf("invalid schedule %.70q: %.200s", text, reason)
	}
	spec := parsed.(*cron.SpecSchedule)
	spec.Location = time.UTC
	if spec.Minute == 0 || spec.Hour == 0 || spec.Next(time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC)).IsZero() {
		return nil, fmt.Errorf("schedule %.70q never comes due", text)
	}
	return &schedule{spec, zone}, nil
}

// ForReboots returns a rule that acts at the times of s, or up to an hour later. It returns nil if s is empty.
func ForReboots(s topology.RebootSchedule) (r *Rule, err error) {
	if s == (topology.RebootSchedule{}) {
		return nil, nil
	}
	r = &Rule{Rule: workload.Rule{At: s.At, Late: topology.Duration(time.Hour)}}
	if r.zone, err = loadZone(s.Timezone); err != nil {
		return nil, fmt.Errorf("reboot.timezone: %w", err)
	}
	if strings.Contains(s.At, "TZ=") {
		return nil, errors.New("reboot.at must not contain a time zone: set reboot.timezone")
	}
	if r.schedule, err = parseSchedule(StandardSchedule(s.At), r.zone); err != nil {
		return nil, fmt.Errorf("reboot.at: %w", err)
	}
	return r, nil
}

// gap returns the shortest time between two due times, or an hour if that is longer.
func (s *schedule) gap() time.Duration {
	minutes := s.spec.Minute & allMinutes
	shortest := 60
	first := bits.TrailingZeros64(minutes)
	adjacentHours := s.spec.Hour&(s.spec.Hour<<1|s.spec.Hour>>23&1)&allHours != 0
	last := first
	for m := first + 1; m < 60; m++ {
		if minutes>>m&1 == 1 {
			shortest = min(shortest, m-last)
			last = m
		}
	}
	if adjacentHours {
		shortest = min(shortest, first+60-last)
	}
	return time.Duration(shortest) * time.Minute
}

func (s *schedule) offset(t time.Time) time.Duration {
	_, seconds := t.In(s.zone).Zone()
	return time.Duration(seconds) * time.Second
}

// next returns the first due time after t, or zero if there is none within five years. A wall-clock time that is
// skipped is due when the gap ends, and one that is repeated is due only the first time.
func (s *schedule) next(t time.Time) time.Time {
	if s.spec.Hour&allHours == allHours {
		return s.nextInRealTime(t)
	}
	for wall := s.spec.Next(t.UTC().Add(s.offset(t))); !wall.IsZero(); wall = s.spec.Next(wall) {
		if due := s.reached(wall); due.After(t) {
			return due
		}
	}
	return time.Time{}
}

// reached returns the first instant at which the zone's clock shows wall or a later time.
func (s *schedule) reached(wall time.Time) time.Time {
	before := s.offset(wall.Add(-24 * time.Hour))
	after := s.offset(wall.Add(24 * time.Hour))
	for _, offset := range []time.Duration{before, after} {
		if t := wall.Add(-offset); s.offset(t) == offset {
			return t
		}
	}
	gapEnd, _ := wall.Add(-before).In(s.zone).ZoneBounds()
	return gapEnd.UTC()
}

// nextInRealTime is next for a schedule that is due every hour. It is due whenever the zone's clock matches, so that it
// neither pauses during a repeated hour nor makes up a skipped one.
func (s *schedule) nextInRealTime(t time.Time) time.Time {
	for period := t; ; {
		offset := s.offset(period)
		wall := s.spec.Next(t.UTC().Add(offset))
		_, end := period.In(s.zone).ZoneBounds()
		switch {
		case wall.IsZero():
			return wall
		case end.IsZero(), wall.Add(-offset).Before(end):
			return wall.Add(-offset)
		case !end.After(period): // ZoneBounds does this on the last day of some leap years
			period = end.Add(24 * time.Hour)
		default:
			t = end.Add(-time.Second)
			period = end
		}
	}
}

// latest returns the last due time that is not after now, given the earlier due time first. It uses bisection, because
// any number of due times may have been missed.
func (s *schedule) latest(first, now time.Time) time.Time {
	const step = 30 * time.Second // shorter than any gap
	from := first.Add(-step)
	n := sort.Search(int(now.Sub(from)/step)+1, func(i int) bool {
		due := s.next(from.Add(time.Duration(i+1) * step))
		return due.IsZero() || due.After(now)
	})
	return s.next(from.Add(time.Duration(n) * step))
}
