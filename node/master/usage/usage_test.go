package usage

import (
	"bytes"
	"fmt"
	"testing"
	"time"

	"piccolo.io/piccolo/topology"
)

func text(values []*float32) (out string) {
	for _, v := range values {
		if v == nil {
			out += " -"
		} else {
			out += fmt.Sprint(" ", *v)
		}
	}
	return out
}

func TestHistoryAveragesReadingsPerStep(t *testing.T) {
	h := New(time.Now())
	now := time.Unix(1_800_000_000, 0)
	beat := func(second int, cpu float64, sent, uptime uint64) {
		at := time.Duration(second) * time.Second
		h.Record("n", topology.Usage{At: now.Add(at), CPUPercent: cpu, NetworkSent: sent, UptimeSeconds: uptime}, at)
	}
	beat(1, 10, 1000, 1)
	beat(11, 20, 2000, 11)
	beat(11, 99, 2000, 11) // a duplicate from another master
	beat(41, 60, 8000, 41)
	beat(61, 8, 7000, 5) // after a reboot
	fine, coarse := h.Since("n", time.Hour, 75*time.Second, now), h.Since("n", 24*time.Hour, 75*time.Second, now)
	for got, want := range map[string]string{
		text(fine.Figures["cpu_percent"]):                                              " 10 20 - - 60 - 8 -",
		text(fine.Figures["network_sent"]):                                             " - 100 - - 200 - - -",
		text(fine.Figures["temperature"]):                                              " - - - - - - - -",
		text(coarse.Figures["cpu_percent"]):                                            " 30 8",
		text(coarse.Figures["network_sent"]):                                           " 150 -", // the first reading has no rate
		text(h.Since("n", 20*time.Second, 75*time.Second, now).Figures["cpu_percent"]): " 8 -",
		fmt.Sprint(now.Sub(fine.From), fine.StepSeconds, coarse.StepSeconds):           "1m15s 10 60",
	} {
		if got != want {
			t.Errorf("%q, want %q", got, want)
		}
	}
}

func TestHistoryIsBounded(t *testing.T) {
	h := New(time.Now())
	const days = 40 * 24 * time.Hour
	for at := time.Duration(0); at < days; at += 10 * time.Minute {
		h.Record("n", topology.Usage{At: time.Unix(1, 0).Add(at), CPUPercent: 5}, at)
	}
	samples := 0
	for _, r := range h.subjects["n"].figures["load1"] {
		samples += len(r.values)
	}
	if month := h.Since("n", 31*24*time.Hour, days-time.Second, time.Now()).Figures["cpu_percent"]; samples != 360+1440+744 || len(month) != 744 || *month[0] != 5 {
		t.Errorf("%d samples, a month has %d", samples, len(month))
	}
	if lost := h.Since("n", time.Hour, 2*days, time.Now()).Figures["cpu_percent"]; len(lost) != 360 || lost[0] != nil {
		t.Errorf("of a node that has been silent for long: %s", text(lost))
	}
}

// A restarted master gets its earlier history from its own snapshot and the gap from another master's.
func TestMergeFillsOnlyGaps(t *testing.T) {
	before, other, after := New(time.Now()), New(time.Now()), New(time.Now())
	for minute := range 6 {
		at := time.Duration(minute)*time.Minute + 30*time.Second
		if other.RecordService("shop/web", 20, 1, at); minute < 2 {
			before.RecordService("shop/web", 10, 1, at)
		}
	}
	after.RecordService("shop/web", 30, 1, 30*time.Second) // it starts five minutes after the others
	for _, from := range []struct {
		h  *History
		at time.Duration
	}{{before, 2 * time.Minute}, {other, 350 * time.Second}} {
		var b bytes.Buffer
		if err := from.h.Write(&b, from.at); err != nil {
			t.Fatal(err)
		}
		if err := after.Merge(&b, from.at-5*time.Minute); err != nil {
			t.Fatal(err)
		}
	}
	series := func() string {
		return text(after.Since("shop/web", time.Hour, 50*time.Second, time.Now()).Figures["cpu_percent"])
	}
	if got := series(); got != " 10 10 20 20 20 30" {
		t.Errorf("merged: %q", got)
	}
	if after.Merge(bytes.NewBufferString(`{"key": 1`), 0) == nil {
		t.Error("a damaged snapshot was accepted")
	}
	if after.Retain([]string{"shop/db"}); series() != "" {
		t.Errorf("a removed service still has %q", series())
	}
}

func TestSharesInUseAreNotEvicted(t *testing.T) {
	h := New(time.Now())
	want := func(node, services string) {
		t.Helper()
		if got := fmt.Sprint(h.Services(node)); got != services {
			t.Errorf("node %s has %s, want %s", node, got, services)
		}
	}
	for i := range maxShares {
		h.RecordService(Share("shop/web", fmt.Sprint(i)), 1, 1, 0)
	}
	h.RecordService(Share("shop/db", "0"), 1, 1, 0)
	want("0", "[shop/web]") // a share that is in use is not displaced
	for _, service := range []string{"shop/web", "shop/db"} {
		h.RecordService(Share(service, "0"), 1, 1, time.Hour)
	}
	want("0", "[shop/db shop/web]")
	for i := range maxSubjects + 1 {
		h.RecordService(fmt.Sprint("many/", i), 1, 1, time.Hour)
	}
	if got := len(h.subjects); got != maxShares+maxSubjects {
		t.Errorf("the history has %d subjects", got)
	}
	h.Retain([]string{"0", "shop/db"})
	want("0", "[shop/db]")
	h.Retain([]string{"shop/db"})
	want("0", "[]")
}
