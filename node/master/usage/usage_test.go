package usage

import (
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

func TestHistory(t *testing.T) {
	var h History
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
	var h History
	const days = 40 * 24 * time.Hour
	for at := time.Duration(0); at < days; at += 10 * time.Minute {
		h.Record("n", topology.Usage{At: time.Unix(1, 0).Add(at), CPUPercent: 5}, at)
	}
	samples := 0
	for _, r := range h.nodes["n"].rings {
		samples += len(r.samples)
	}
	if month := h.Since("n", 31*24*time.Hour, days-time.Second, time.Now()).Figures["cpu_percent"]; samples != 360+1440+744 || len(month) != 744 || *month[0] != 5 {
		t.Errorf("%d samples, a month has %d", samples, len(month))
	}
	if lost := h.Since("n", time.Hour, 2*days, time.Now()).Figures["cpu_percent"]; len(lost) != 360 || lost[0] != nil {
		t.Errorf("of a node that has been silent for long: %s", text(lost))
	}
}
