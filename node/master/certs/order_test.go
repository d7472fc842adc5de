package certs

import (
	"maps"
	"slices"
	"testing"
	"time"
)

// TestFailedOrdersBackOff: with a check every hour, attempts slow down to one a day.
func TestFailedOrdersBackOff(t *testing.T) {
	failed, now := failedOrders{}, time.Unix(0, 0)
	var hours []int
	never := func(string) int { return 0 }
	for hour := range 100 {
		if now = now.Add(certificatesEvery); len(failed.due([]string{"shop"}, "staging", never, now)) > 0 {
			hours = append(hours, hour)
			failed.add("shop", "staging", 0, now.Add(orderTime))
		}
	}
	if want := []int{0, 1, 3, 7, 15, 31, 55, 79}; !slices.Equal(hours, want) {
		t.Errorf("attempts in hours %v, want %v", hours, want)
	}
	if len(maps.Clone(failed).due([]string{"shop"}, "production", never, now)) != 1 {
		t.Error("the pause holds for another directory too")
	}
	if failed.due(nil, "staging", never, now); len(failed) > 0 {
		t.Error("the pause outlives its host")
	}
}

// TestRestartsRetryAnOrder: a service that restarts every minute causes three more orders per pause.
func TestRestartsRetryAnOrder(t *testing.T) {
	failed := failedOrders{}
	var minutes []int
	for minute := range 150 {
		now := time.Unix(int64(minute)*60, 0)
		if len(failed.due([]string{"shop"}, "", func(string) int { return minute }, now)) > 0 {
			minutes = append(minutes, minute)
			failed.add("shop", "", minute, now)
		}
	}
	if want := []int{0, 1, 2, 3, 55, 56, 57, 58}; !slices.Equal(minutes, want) {
		t.Errorf("attempts in minutes %v, want %v", minutes, want)
	}
}
