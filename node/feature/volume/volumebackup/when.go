package volumebackup

import (
	"strconv"
	"strings"
	"time"

	"piccolo.io/piccolo/node/api"
	"piccolo.io/piccolo/topology/lean"
)

// ParseTime parses the value of --at. A time without a zone is local, one without a date is today's, and a date alone
// means the end of that day. "yesterday" is a date, and "2h ago" counts back from now. The empty text is the zero time.
func ParseTime(text string, now time.Time) (time.Time, error) {
	if t, err := time.Parse(time.RFC3339, text); err == nil || text == "" {
		return t, nil
	}
	words := strings.ToLower(strings.Join(strings.Fields(text), " "))
	if span, isRelative := strings.CutSuffix(words, " ago"); isRelative {
		if t, valid := goBack(now, span); valid {
			return t, nil
		}
	}

	words = strings.Replace(words, "yesterday", now.AddDate(0, 0, -1).Format(time.DateOnly), 1)
	today := now.Format("2006-01-02 ")
	for _, full := range []string{words, words + ":00", words + " 23:59:59", today + words, today + words + ":00"} {
		full = strings.Replace(full, "t", " ", 1)
		if t, err := time.ParseInLocation(time.DateTime, full, now.Location()); err == nil {
			return t, nil
		}
	}
	return time.Time{}, api.Invalidf("invalid time %.40q: must be like yesterday, \"2h ago\", "+
		"14:03:20, 2026-05-17, \"2026-05-17 14:03\" or 2026-05-17T14:03:20Z", text)
}

// countAndUnit matches a span such as "3d" or "2 hours".
var countAndUnit = lean.Regexp(`^(\d{1,4}) ?(s|seconds?|m|min|minutes?|h|hours?|d|days?|w|weeks?)$`)

// goBack returns the time that is a span before now.
func goBack(now time.Time, span string) (_ time.Time, valid bool) {
	if m := countAndUnit.FindStringSubmatch(span); m != nil {
		count, _ := strconv.Atoi(m[1]) // at most four digits
		switch unit := m[2][:1]; unit {
		case "w":
			return now.AddDate(0, 0, -7*count), true
		case "d":
			return now.AddDate(0, 0, -count), true
		default:
			span = m[1] + unit
		}
	}
	d, err := time.ParseDuration(span)
	return now.Add(-d), err == nil && d >= 0
}
