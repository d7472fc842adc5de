package rule

import (
	"fmt"
	"slices"
	"testing"
	"time"
	_ "time/tzdata"

	"pgregory.net/rapid"

	"piccolo.io/piccolo/node/workload"
	"piccolo.io/piccolo/topology"
)

// zones have changes at midnight, by 30 minutes or 2 hours, in either hemisphere, around Ramadan, or none.
var zones = []string{
	"UTC", "Europe/Berlin", "Europe/Dublin", "America/New_York", "America/Havana", "America/Santiago", "America/Nuuk",
	"America/St_Johns", "Africa/Cairo", "Africa/Casablanca", "Asia/Beirut", "Asia/Kathmandu", "Australia/Lord_Howe",
	"Pacific/Chatham", "Antarctica/Troll",
}

func at(text string) time.Time {
	t, err := time.Parse(time.RFC3339, text)
	if err != nil {
		panic(err)
	}
	return t
}

func scheduled(t interface{ Fatal(...any) }, cron, zone string) *Rule {
	r, err := Compile(workload.Rule{At: cron, Do: workload.DoRun}, workload.App{Timezone: zone})
	if err != nil {
		t.Fatal(err)
	}
	return r
}

// TestDailyRuleActsOnceADayForAYear checks that a daily rule acts once a day, when the local clock first reaches its
// time.
func TestDailyRuleActsOnceADayForAYear(t *testing.T) {
	if testing.Short() {
		t.Skip("simulates 60 years")
	}
	for _, zone := range zones {
		for _, minutes := range []int{0, 90, 150, 23*60 + 30} {
			r := scheduled(t, fmt.Sprintf("%d %d * * *", minutes%60, minutes/60), zone)
			wall := func(t time.Time) time.Time { return t.Add(r.schedule.offset(t)) }
			s, _, _ := r.Step(State{}, Facts{}, Clocks{Date: time.Date(2027, 12, 31, 23, 59, 0, 0, r.zone)})
			for day := range 366 {
				now, want := s.Next, time.Date(2028, 1, 1+day, 0, minutes, 0, 0, time.UTC)
				var act bool
				s, act, _ = r.Step(s, Facts{}, Clocks{Date: now})
				reachedEarlier := slices.ContainsFunc([]time.Duration{time.Second, 30 * time.Minute, time.Hour, 2 * time.Hour},
					func(d time.Duration) bool { return !wall(now.Add(-d)).Before(want) })
				if !act || wall(now).Before(want) || reachedEarlier {
					t.Fatalf("%s in %s: acts %v at %v, want %v", r.At, zone, act, now.In(r.zone), want)
				}
			}
		}
	}
}

func TestNextReturnsTheFollowingScheduledTime(t *testing.T) {
	for _, c := range [][4]string{
		{"30 2 * * *", "Europe/Berlin", "2027-03-28T01:00:00+01:00", "2027-03-28T03:00:00+02:00"},
		{"30 2 * * *", "Europe/Berlin", "2027-10-31T02:10:00+01:00", "2027-11-01T02:30:00+01:00"},
		{"30 * * * *", "Europe/Berlin", "2027-10-31T02:30:00+02:00", "2027-10-31T02:30:00+01:00"},
		{"30 * * * *", "Europe/Berlin", "2027-03-28T01:30:00+01:00", "2027-03-28T03:30:00+02:00"},
		{"0 * * * *", "Europe/Berlin", "2027-10-31T02:00:00+02:00", "2027-10-31T02:00:00+01:00"},
		{"0 * 1 7 *", "Europe/Berlin", "2040-12-31T12:00:00+01:00", "2041-07-01T00:00:00+02:00"},
		{"0 * * * *", "Asia/Kathmandu", "2027-01-01T00:00:00+05:45", "2027-01-01T01:00:00+05:45"},
		{"0 12 * * *", "Pacific/Apia", "2011-12-29T12:00:00-10:00", "2011-12-31T00:00:00+14:00"}, // skipped a day
		{"0 0 29 2 *", "", "2028-02-29T00:00:00Z", "2032-02-29T00:00:00Z"},
		{"0 0 13 * 5", "", "2027-01-09T00:00:00Z", "2027-01-13T00:00:00Z"},
		{"0 0 * * 7", "", "2027-01-01T00:00:00Z", "2027-01-03T00:00:00Z"},
		{"0 0 * * 6-7", "", "2027-01-02T00:00:00Z", "2027-01-03T00:00:00Z"},
	} {
		if got := scheduled(t, c[0], c[1]).schedule.next(at(c[2])); !got.Equal(at(c[3])) {
			t.Errorf("%v: next = %v, want %v", c, got, c[3])
		}
	}
}

func TestInvalidSchedulesAreRefused(t *testing.T) {
	for _, text := range []string{"TZ=UTC", "CRON_TZ=UTC * * * *", "@daily", "* * * * * *", "0 0 31 4 *", ", * * * *", "* * , * ,", "*/0 * * * *"} {
		if _, err := parseSchedule(text, time.UTC); err == nil {
			t.Errorf("%q was accepted", text)
		}
	}
}

func TestIntervalIsTheShortestGapUpToAnHour(t *testing.T) {
	for cron, minutes := range map[string]time.Duration{
		"* * * * *": 1, "*/5 2 * * *": 5, "5,55 * * * *": 10, "5,55 3 * * *": 50, "5,55 0,23 * * *": 10, "7 * * * *": 60, "0 4 1 * *": 60,
	} {
		if r := scheduled(t, cron, ""); r.Interval() != minutes*time.Minute || r.Durable() != (minutes == 60) {
			t.Errorf("%s: interval %v, durable %v", cron, r.Interval(), r.Durable())
		}
	}
}

func TestScheduleSurvivesClockStepsAndDowntime(t *testing.T) {
	r, s := scheduled(t, "30 2 * * *", ""), State{}
	for _, c := range []struct {
		why, now      string
		restart, want bool
	}{
		{"a new rule begins with the next time", "2027-01-01T03:00:00Z", false, false},
		{"the first time is made up", "2027-01-02T09:00:00Z", true, true},
		{"not yet due", "2027-01-03T02:29:59Z", false, false},
		{"due", "2027-01-03T02:30:00Z", false, true},
		{"power cut right after the start", "2027-01-03T02:30:01Z", true, false},
		{"jump back", "2027-01-03T02:00:00Z", false, false},
		{"the same time again", "2027-01-03T02:30:00Z", false, false},
		{"boot in 1970", "", true, false},
		{"the clock is set, 400 days later", "2028-02-07T12:00:00Z", false, true},
		{"only one run is made up", "2028-02-07T12:00:01Z", false, false},
		{"a wrong clock", "2099-01-01T00:00:00Z", false, true},
		{"is corrected", "2028-02-07T13:00:00Z", true, false},
		{"and the schedule continues", "2028-02-08T02:30:00Z", false, true},
	} {
		var clocks Clocks
		if c.now != "" {
			clocks.Date = at(c.now)
		}
		if c.restart {
			s = State{Served: s.Served}
		}
		next, act, again := r.Step(s, Facts{}, clocks)
		if s = next; act != c.want || again <= 0 || again > time.Minute || (s.Problem != "") != (c.now == "") {
			t.Fatalf("%s: act %v, again %v, state %+v", c.why, act, again, s)
		}
	}
}

// It is skipped if it is too late.
func TestOnlyTheLatestDueTimeIsServedAfterDowntime(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		cron := rapid.SampledFrom([]string{"30 2 * * *", "0 */3 * * *", "15 * * * sun", "0 0 1,2 * *", "0 1-3 * * 0"}).Draw(t, "at")
		r := scheduled(t, cron, rapid.SampledFrom(zones).Draw(t, "zone"))
		r.Late = topology.Duration(rapid.SampledFrom([]time.Duration{0, time.Hour}).Draw(t, "late"))
		now := at(rapid.SampledFrom([]string{"2027-03-10T00:00:00Z", "2027-10-20T00:00:00Z"}).Draw(t, "start"))
		served := now
		for range 10 {
			now = now.Add(time.Duration(rapid.IntRange(0, 4*24*3600).Draw(t, "down")) * time.Second)
			want := served
			for due := r.schedule.next(want); !due.After(now); due = r.schedule.next(due) {
				want = due
			}
			s, act, _ := r.Step(State{Served: served}, Facts{}, Clocks{Date: now})
			if !s.Served.Equal(want) || act != (want.After(served) && (r.Late == 0 || now.Sub(want) <= time.Hour)) {
				t.Fatalf("at %v: act %v for %v, want %v", now, act, s.Served, want)
			}
			served = s.Served
		}
	})
}

func TestStandardScheduleRewritesMacrosAndSunday(t *testing.T) {
	for text, want := range map[string]string{
		"@daily": "0 0 * * *", "0 3 * * Sat-Sun": "0 3 * * 6-7", "0 3 * * 1-7/2": "0 3 * * 1-6/2,0", "0 3 * * tue-sun/2": "0 3 * * 2-6/2",
		"0 3 * * MON-FRI": "0 3 * * MON-FRI", "@reboot": "@reboot", "0 3 * * 1-7/0": "0 3 * * 1-7/0", "": "",
	} {
		if got := StandardSchedule(text); got != want {
			t.Errorf("%q: got %q, want %q", text, got, want)
		}
	}
}
